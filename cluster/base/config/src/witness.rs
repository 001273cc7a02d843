//! The configuration of a witness: a quorum member that has no cluster.

use std::{collections::BTreeMap, net::SocketAddr, path::PathBuf};

use crate::{
    address,
    frontend::read_ip,
    global::Global,
    log::Log,
    report::{Notice, Problem, Report},
    section::Section,
    template,
    tls::Tls,
    yaml,
};

/// Everything a witness needs to know to start. Every value has been checked.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Witness {
    /// Logging settings.
    pub log: Log,
    /// The witness's name.
    pub name: String,
    /// The listen address.
    pub grpc: SocketAddr,
    /// The listen address for metrics and health checks, if there is one.
    pub metrics: Option<SocketAddr>,
    /// The address at which clusters reach the witness: `host:port`.
    pub rpc_address: String,
    /// The file that holds the witness's state.
    pub file: PathBuf,
    /// How connections are encrypted, if they are.
    pub tls: Tls,
    /// Files with the secrets shared with clusters, by cluster name.
    pub cluster_tokens: BTreeMap<String, PathBuf>,
    /// The names of the other members. If there are any, a caller needs a secret, or a certificate with exactly such a name.
    pub members: Vec<String>,
}

/// Parses the text of a witness's configuration file.
///
/// # Errors
///
/// Every problem in the text; never empty.
pub fn parse_witness(text: &str) -> Result<(Witness, Vec<Notice>), Vec<Problem>> {
    let mut report = Report::default();
    if template::is_marked(text) {
        report.problem(String::new(), template::MARKED);
        return report.into_result(None);
    }
    let root = yaml::parse(text, &mut report);
    let root = root.as_ref().and_then(|root| Section::root(root, &mut report));
    let witness = root.and_then(|root| Witness::read(root, &mut report));
    report.into_result(witness)
}

impl Witness {
    fn read(mut root: Section<'_>, report: &mut Report) -> Option<Self> {
        let log = root.section("log", report).and_then(|log| Log::read(log, report));
        let global = root.section("global", report).and_then(|mut global| {
            for key in ["authorization", "audit", "notifications", "temporalAPIKeys"] {
                global.refused(key, "a witness does not have this", report);
            }
            Global::read(global, None, report)
        });
        let witness = root.section("witness", report).and_then(|mut section| {
            let name = section.required_text("name", "the name of the witness", report);
            let (ip, port) = (read_ip(&mut section, report), section.required_port("grpcPort", report));
            let address = section.required_text("rpcAddress", "the address as clusters reach it", report);
            let file = section.required_text("file", "the path of the state file", report);
            let members = section.texts("members", report);
            let members = members.map(|members| Vec::from_iter(members.into_iter().map(|(_, name)| name)));
            let lacks_authorities =
                |it: &Global| it.tls.frontend.as_ref().is_none_or(|server| server.client_authorities.is_empty());
            if members.as_ref().is_some_and(|it| !it.is_empty()) && global.as_ref().is_some_and(lacks_authorities) {
                report.problem(section.path("members"), "needs global.tls.frontend.server.clientCaFiles");
            }
            if let Some(wrong) = address.as_ref().filter(|address| !address::can_be_dialled(address)) {
                report.problem(section.path("rpcAddress"), format!("is {wrong:?}; host:port is required"));
                return None;
            }
            section.finish(report);
            Some((name?, SocketAddr::new(ip?, port?), address?, PathBuf::from(file?), members?))
        });
        root.finish(report);
        let (log, Global { tls, cluster_tokens, metrics, .. }, (name, grpc, rpc_address, file, members)) =
            (log?, global?, witness?);
        if metrics.is_some_and(|metrics| address::collide(metrics, grpc)) {
            let path = "global.metrics.prometheus.listenAddress".to_owned();
            report.problem(path, "is the port of witness.grpcPort; each needs its own");
        }
        Some(Self { log, name, grpc, metrics, rpc_address, file, tls, cluster_tokens, members })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::report::without_lines;

    const MINIMAL: &str = "witness: {name: w, rpcAddress: 'w:7300', grpcPort: 7300, bindOnIP: 0.0.0.0, file: w.db}\n";

    #[test]
    fn minimal() {
        let (witness, notices) = parse_witness(MINIMAL).unwrap();
        assert_eq!((notices, witness.name.as_str(), witness.rpc_address.as_str()), (vec![], "w", "w:7300"));
        assert_eq!((witness.grpc.to_string(), witness.file), ("0.0.0.0:7300".into(), PathBuf::from("w.db")));
    }

    #[test]
    fn metrics_need_a_port_of_their_own() {
        let with = |address: &str| {
            parse_witness(&format!("{MINIMAL}global: {{metrics: {{prometheus: {{listenAddress: '{address}'}}}}}}"))
        };
        assert_eq!(parse_witness(MINIMAL).unwrap().0.metrics, None);
        assert_eq!(with("127.0.0.1:7320").unwrap().0.metrics, "127.0.0.1:7320".parse().ok());
        assert_eq!(
            without_lines(with("127.0.0.1:7300")),
            "! global.metrics.prometheus.listenAddress: is the port of witness.grpcPort; each needs its own"
        );
    }

    #[test]
    fn what_is_wrong_is_named() {
        let check = |text: &str, expected: &str| assert_eq!(without_lines(parse_witness(text)), expected, "{text}");
        check(
            "{}",
            "! witness.name: is missing; the name of the witness is required\n\
             ! witness.bindOnIP: is missing; the IP address to listen on is required, or bindOnLocalHost: true\n\
             ! witness.grpcPort: is missing; a whole number from 1 to 65535 is required\n\
             ! witness.rpcAddress: is missing; the address as clusters reach it is required\n\
             ! witness.file: is missing; the path of the state file is required",
        );
        check(&MINIMAL.replace("'w:7300'", "w"), "! witness.rpcAddress: is \"w\"; host:port is required");
        check(
            &MINIMAL.replace("file:", "members: [a, b], file:"),
            "! witness.members: needs global.tls.frontend.server.clientCaFiles",
        );
        check(&format!("{MINIMAL}persistence: {{}}"), "~ persistence: is not a known key and is ignored");
    }
}
