//! Whether a valid configuration lets strangers in. One that is open by accident does not start.

use std::net::SocketAddr;

use crate::{Config, DefaultHosts, Problem, Service, TlsServer, Witness, frontend::Ports};

/// What a process does about callers that show no credentials, if they can reach it from other machines.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Strangers {
    /// The process does not start.
    Refused,
    /// The operator has allowed them, with `--allow-no-auth`.
    Allowed,
}

impl Config {
    /// The listeners through which anybody on the network would get full access, unless the operator has allowed that.
    #[must_use]
    pub fn exposures(&self, strangers: Strangers) -> Vec<Problem> {
        let is_secured = self.authorization.is_some() || self.tls.frontend.as_ref().is_some_and(requires_certificates);
        // Closed internal ports would protect nothing behind an open frontend.
        if !is_secured && strangers == Strangers::Allowed {
            return Vec::new();
        }
        let mut problems = Vec::new();
        let runs_frontend = self.host.is_none_or(|host| host.services.contains(Service::Frontend));
        if runs_frontend && !is_secured && is_reachable(self.frontend.grpc) {
            problems.push(Problem::new(
                "services.frontend.rpc.bindOnIP",
                format!(
                    "anyone who reaches {} would have full access; set global.tls.frontend.server.requireClientAuth (also in each \
                     of hostOverrides) or global.authorization, or {ALLOW_NO_AUTH}",
                    self.frontend.grpc
                ),
            ));
        }
        if let Some(host) = self.host.filter(|host| is_reachable(host.internal) && !host.allows_open_internode)
            && let Some((who, remedy)) = self.intruders_at_internal_port()
        {
            let opt_out = if is_secured { "accept that with global.allowOpenInternode: true" } else { ALLOW_NO_AUTH };
            problems.push(Problem::new(
                format!("services.{}.rpc.bindOnIP", Ports::service_of(host.services)),
                format!(
                    "{who} who reaches the internal port {} would bypass the frontend, and have full access; {remedy}, or {opt_out}",
                    host.internal
                ),
            ));
        }
        problems
    }

    /// Who would count as a process of the cluster without being one, and what prevents that.
    fn intruders_at_internal_port(&self) -> Option<(&'static str, &'static str)> {
        let Some(internode) = self.tls.internode.as_ref().map(|it| &it.server).filter(|it| it.require_client) else {
            return Some(("anyone", "set global.tls.internode with requireClientAuth"));
        };
        let mut of_applications = self.tls.frontend.iter().flat_map(|it| &it.client_authorities);
        let shares_authority =
            of_applications.any(|ca| internode.client_authorities.iter().any(|it| it.source == ca.source));
        (self.authorization.is_some() && shares_authority)
            .then_some(("any holder of a client certificate", "give global.tls.internode a CA of its own"))
    }

    /// The host names under which the HTTP API and the console may be called by default.
    #[must_use]
    pub fn default_hosts(&self) -> DefaultHosts {
        if self.authorization.is_some() || self.tls.frontend.is_some() {
            return DefaultHosts::Any;
        }
        DefaultHosts::Own(self.cluster.http_address.iter().chain([&self.cluster.rpc_address]).cloned().collect())
    }
}

impl Witness {
    /// Why callers that are no members could vote and change the quorum, unless the operator has allowed that.
    #[must_use]
    pub fn exposures(&self, strangers: Strangers) -> Vec<Problem> {
        let knows_members = !self.members.is_empty() || !self.cluster_tokens.is_empty();
        let problem = match &self.tls.frontend {
            _ if knows_members || strangers == Strangers::Allowed => None,
            Some(server) if server.require_client => Some(Problem::new(
                "witness.members",
                format!(
                    "is missing, so every certificate of the CA would count as a member of the quorum; list the other members, or \
                     {ALLOW_NO_AUTH}"
                ),
            )),
            _ if is_reachable(self.grpc) => Some(Problem::new(
                "witness.bindOnIP",
                format!(
                    "anyone who reaches {} would count as a member of the quorum; set witness.members with mTLS, or \
                     global.clusterTokens, or {ALLOW_NO_AUTH}",
                    self.grpc
                ),
            )),
            _ => None,
        };
        problem.into_iter().collect()
    }
}

/// A caller chooses among the overrides by the server name that it asks for.
fn requires_certificates(server: &TlsServer) -> bool {
    server.require_client && server.host_overrides.values().all(|it| it.require_client)
}

/// Whether other machines can connect.
fn is_reachable(listener: SocketAddr) -> bool {
    !listener.ip().to_canonical().is_loopback()
}

const ALLOW_NO_AUTH: &str = "accept that with --allow-no-auth (TEMPORAL_ALLOW_NO_AUTH=true)";

#[cfg(test)]
mod tests {
    use super::{Strangers::*, *};
    use crate::{parse, parse_witness};

    const MTLS: &str = "{certFile: c, keyFile: k, clientCaFiles: [a], requireClientAuth: true}";
    const TLS: &str = "{certFile: c, keyFile: k}";
    const AUTHORIZATION: &str =
        "authorization: {authorizer: default, claimMapper: default, certificatePermissions: {ops: ['a:read']}}";
    const NOTHING: [&str; 0] = [];

    /// The keys that are refused.
    fn refused(ip: &str, global: &str, service: Option<Service>, strangers: Strangers) -> Vec<String> {
        let text = format!(
            "persistence: {{numHistoryShards: 1, defaultStore: d, datastores: {{d: {{sql: {{pluginName: postgres12, \
               databaseName: m, connectAddr: 'db:5432', user: m}}}}}}}}\n\
             clusterMetadata: {{failoverVersionIncrement: 10, masterClusterName: a, currentClusterName: a, \
               clusterInformation: {{a: {{initialFailoverVersion: 1, rpcAddress: 'a:7233'}}}}}}\n\
             services: {{frontend: {{rpc: {{grpcPort: 1, bindOnIP: '{ip}'}}}}, \
               history: {{rpc: {{grpcPort: 2, membershipPort: 3, bindOnIP: '{ip}'}}}}}}\n\
             global: {{membership: {{gossipKeyFile: g}}, {global}}}"
        );
        let (config, _) = parse(&text, service.map(|it| [it].into_iter().collect())).unwrap();
        config.exposures(strangers).into_iter().map(|it| it.path).collect()
    }

    #[test]
    fn a_frontend_beyond_loopback_needs_certificates_or_authorization() {
        let open = [
            String::new(),
            format!("tls: {{frontend: {{server: {TLS}}}}}"),
            format!("tls: {{frontend: {{server: {MTLS}, hostOverrides: {{other: {TLS}}}}}}}"),
            "clusterTokens: {b: file}".into(),
        ];
        for global in open {
            for ip in ["0.0.0.0", "::", "10.0.0.1"] {
                assert_eq!(refused(ip, &global, None, Refused), ["services.frontend.rpc.bindOnIP"], "{global}");
                assert_eq!(refused(ip, &global, None, Allowed), NOTHING);
            }
            for ip in ["127.0.0.1", "127.0.0.2", "::1"] {
                assert_eq!(refused(ip, &global, None, Refused), NOTHING);
            }
        }
        for global in [&format!("tls: {{frontend: {{server: {MTLS}}}}}"), AUTHORIZATION] {
            assert_eq!(refused("0.0.0.0", global, None, Refused), NOTHING);
        }
    }

    #[test]
    fn internal_ports_do_not_bypass_a_secured_frontend() {
        let history = |ip, global: &str, strangers| refused(ip, global, Some(Service::History), strangers);
        let with = |more: &str| format!("{AUTHORIZATION}, {more}");
        for open in [with(""), with(&format!("tls: {{internode: {{server: {TLS}}}}}"))] {
            for strangers in [Refused, Allowed] {
                assert_eq!(history("10.0.0.1", &open, strangers), ["services.history.rpc.bindOnIP"]);
            }
            assert_eq!(history("127.0.0.1", &open, Refused), NOTHING);
        }
        assert_eq!(history("10.0.0.1", &with(&format!("tls: {{internode: {{server: {MTLS}}}}}")), Refused), NOTHING);
        let one_authority = format!("tls: {{frontend: {{server: {MTLS}}}, internode: {{server: {MTLS}}}}}");
        assert_eq!(history("10.0.0.1", &with(&one_authority), Refused), ["services.history.rpc.bindOnIP"]);
        assert_eq!(history("10.0.0.1", &one_authority, Refused), NOTHING, "every certificate may do everything anyway");
        assert_eq!(history("10.0.0.1", &with("allowOpenInternode: true"), Refused), NOTHING);
        assert_eq!(history("10.0.0.1", "", Refused), ["services.history.rpc.bindOnIP"]);
        assert_eq!(history("10.0.0.1", "", Allowed), NOTHING);
    }

    #[test]
    fn a_witness_knows_its_members() {
        let refused = |ip: &str, members: &str, global: &str, strangers| {
            let text = format!(
                "witness: {{name: w, rpcAddress: 'w:1', grpcPort: 1, bindOnIP: {ip}, file: w, members: [{members}]}}\nglobal: {{{global}}}"
            );
            Vec::from_iter(parse_witness(&text).unwrap().0.exposures(strangers).into_iter().map(|it| it.path))
        };
        let mtls = format!("tls: {{frontend: {{server: {MTLS}}}}}");
        assert_eq!(refused("0.0.0.0", "", "", Refused), ["witness.bindOnIP"]);
        assert_eq!(refused("127.0.0.1", "", &mtls, Refused), ["witness.members"]);
        assert_eq!(refused("127.0.0.1", "", "", Refused), NOTHING);
        assert_eq!(refused("0.0.0.0", "", "", Allowed), NOTHING);
        assert_eq!(refused("0.0.0.0", "a", &mtls, Refused), NOTHING);
        assert_eq!(refused("0.0.0.0", "", "clusterTokens: {a: file}", Refused), NOTHING);
    }
}
