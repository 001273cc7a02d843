//! `frontend.httpAllowedHosts` of the dynamic configuration: the host names under which the HTTP API may be called.

use std::{fmt, net::IpAddr};

use replicator_types::namespace::workers::matches_pattern;

use crate::{address, report::Report, section::Section, text_list};

/// The host names that are accepted if the dynamic configuration lists none.
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum DefaultHosts {
    /// A page under a foreign name gets nowhere: TLS fails for it, or it has no token.
    Any,
    /// The hosts of these addresses, and the names that no stranger can own. The owner of any other name can point it at this server,
    /// and a browser then lets the owner's pages call the server (DNS rebinding).
    Own(Vec<String>),
}

impl DefaultHosts {
    /// Whether a `Host` header is accepted.
    pub(crate) fn allow(&self, host: &str) -> bool {
        let Self::Own(addresses) = self else { return true };
        let name = without_port(host).trim_matches(['[', ']']).to_ascii_lowercase();
        let is_private = !name.contains('.') || PRIVATE_DOMAINS.iter().any(|domain| name.ends_with(domain));
        let mut own = addresses.iter().filter_map(|it| address::host_and_port(it));
        is_private || name.parse::<IpAddr>().is_ok() || own.any(|(own, _)| own.eq_ignore_ascii_case(&name))
    }
}

/// The names of this machine, and those of Kubernetes's Services.
const PRIVATE_DOMAINS: [&str; 3] = [".localhost", ".svc", ".svc.cluster.local"];

fn without_port(host: &str) -> &str {
    let parts = host.rsplit_once(':').filter(|(_, port)| port.bytes().all(|byte| byte.is_ascii_digit()));
    parts.map_or(host, |(name, _)| name)
}

/// Host name patterns, in which `*` matches anything.
#[derive(Clone, Debug, Eq, PartialEq)]
pub(crate) struct AllowedHosts(Vec<String>);

impl AllowedHosts {
    /// Reads one entry. The inner `None` means that its constraints never apply here.
    pub(crate) fn read(entry: Section<'_>, report: &mut Report) -> Option<Option<Self>> {
        Some(text_list::read(entry, report)?.map(Self))
    }

    /// Whether a `Host` header matches one of the patterns, with or without its port.
    pub(crate) fn allow(&self, host: &str) -> bool {
        self.0.iter().any(|pattern| matches_pattern(pattern, host) || matches_pattern(pattern, without_port(host)))
    }
}

impl fmt::Display for AllowedHosts {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "[{}]", self.0.join(", "))
    }
}

/// The dynamic configuration key.
pub(crate) const HOSTS: &str = "frontend.httpAllowedHosts";

#[cfg(test)]
mod tests {
    use super::DefaultHosts;
    use crate::{Dynamic, report::without_lines};

    #[test]
    fn an_open_server_accepts_no_name_that_a_stranger_can_own() {
        let own = DefaultHosts::Own(vec!["a.example:7233".into()]);
        let accepted =
            ["", "localhost:7243", "meridian", "10.0.0.1:80", "[::1]:7243", "A.example:7243", "m.ns.svc:7243"];
        for host in accepted {
            assert!(Dynamic::default().allows_host(host, &own), "{host}");
        }
        for host in ["page.example", "a.example.page.example:7243", "10.0.0.1.page.example", "m.svc.example", "page."] {
            assert!(!Dynamic::default().allows_host(host, &own), "{host}");
        }
    }

    #[test]
    fn names_and_patterns() {
        let text = "Frontend.httpAllowedHosts: [{value: ['a.example:7243', '*.b.example', 'c*d*e']}]";
        let (dynamic, notices) = Dynamic::parse(text).expect("it reads");
        assert_eq!(notices, []);
        for host in ["a.example:7243", "x.b.example", "x.b.example:80", ".b.example", "cde", "c-d-d-e"] {
            assert!(dynamic.allows_host(host, &DefaultHosts::Own(Vec::new())), "{host}");
        }
        for host in ["", "a.example", "a.example:80", "b.example", "x.b.example.c", "ce", "ced", "de"] {
            assert!(!dynamic.allows_host(host, &DefaultHosts::Any), "{host}");
        }
        assert!(Dynamic::default().allows_host("any.thing", &DefaultHosts::Any));
        let nobody = Dynamic::parse("frontend.httpAllowedHosts: [{value: []}]").expect("it reads").0;
        assert!(!nobody.allows_host("a.example", &DefaultHosts::Any));
        let change = &dynamic.changes(&nobody)[0];
        assert_eq!(change.before.as_deref(), Some("[a.example:7243, *.b.example, c*d*e]"));
    }

    #[test]
    fn what_is_wrong() {
        let check = |entry: &str, expected: &str| {
            let text = format!("frontend.httpAllowedHosts: [{{{entry}}}]");
            assert_eq!(without_lines(Dynamic::parse(&text)), expected, "{text}");
        };
        check("value: a", "! frontend.httpAllowedHosts[0].value: is text; a list of texts is required");
        check("", "! frontend.httpAllowedHosts[0].value: is missing; a list of texts is required");
        check(
            "value: [a], constraints: {namespace: a}",
            "~ frontend.httpAllowedHosts[0].constraints: has no effect: the setting is looked up without constraints",
        );
    }
}
