//! `services`: where a process listens. A process that is the whole cluster listens only with its frontend. In a
//! multi-process cluster it also listens for the other processes.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};

use crate::{
    report::Report,
    section::Section,
    service::{Service, Services},
};

/// Where the frontend listens.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Frontend {
    /// For gRPC: workers, clients, operators and the other clusters.
    pub grpc: SocketAddr,
    /// For HTTP, if enabled.
    pub http: Option<SocketAddr>,
    /// Additional HTTP request headers that are forwarded to the method. A trailing `*` matches by prefix.
    pub http_headers: Vec<String>,
    /// Origins whose pages may use the HTTP API.
    pub http_origins: Vec<String>,
    /// The URL of Temporal's Web UI, to which the console links.
    pub web_ui: Option<String>,
}

/// The result of reading `services`: where the frontend listens, and the internal ports of a process in a multi-process
/// cluster.
pub(crate) type Listening = (Frontend, Option<Ports>);

/// Read `services`.
pub(crate) fn read(mut sections: Section<'_>, services: Option<Services>, report: &mut Report) -> Option<Listening> {
    let own = services.map(Ports::service_of);
    let frontend = sections.section("frontend", report).and_then(|mut frontend| {
        let rpc = frontend.section("rpc", report).and_then(|rpc| read_frontend_rpc(rpc, own, report));
        frontend.finish(report);
        rpc
    });
    let gossip = frontend.as_ref().and_then(|(_, gossip)| *gossip);
    let mut ports = None;
    for name in ["history", "matching", "worker", INTERNAL_FRONTEND] {
        let Some(mut service) = sections.section(name, report) else { continue };
        if let Some(rpc) = service.section("rpc", report) {
            match services {
                Some(services) if own == Some(name) => ports = Ports::read(rpc, services, gossip, report),
                _ => read_inert_rpc(rpc, why_inert(name, services), report),
            }
        }
        service.finish(report);
    }
    sections.finish(report);
    let (frontend, _) = frontend?;
    match services {
        None => Some((frontend, None)),
        Some(_) => Some((frontend, Some(ports?))),
    }
}

/// Why the ports of a service have no effect; `None` if they belong to another process.
fn why_inert(name: &str, services: Option<Services>) -> Option<&'static str> {
    match services {
        None => Some(ONE_PROCESS),
        Some(services) => Service::from_name(name).filter(|service| services.contains(*service)).map(|_| ONE_PORT),
    }
}

/// Reads the frontend's settings, and its gossip port in case this process uses it.
fn read_frontend_rpc(mut rpc: Section<'_>, own: Option<&str>, report: &mut Report) -> Option<(Frontend, Option<u16>)> {
    let ip = read_ip(&mut rpc, report);
    let grpc = rpc.required_port("grpcPort", report);
    let http = rpc.port("httpPort", report);
    let gossip = match own {
        Some(INTERNAL_FRONTEND) => rpc.required_port("membershipPort", report),
        own => {
            let port = rpc.port("membershipPort", report).flatten();
            rpc.inert("membershipPort", if own.is_none() { ONE_PROCESS } else { ONE_PORT }, report);
            port
        }
    };
    let http_headers = read_headers(&mut rpc, report);
    let http_origins = read_origins(&mut rpc, report);
    let web_ui = read_web_ui(&mut rpc, report);
    for key in TUNING {
        rpc.inert(key, NO_TUNING, report);
    }
    rpc.finish(report);
    let (ip, grpc, http) = (ip?, grpc?, http?);
    let http = http.map(|port| SocketAddr::new(ip, port));
    let (http_headers, http_origins) = (http_headers?, http_origins?);
    Some((Frontend { grpc: SocketAddr::new(ip, grpc), http, http_headers, http_origins, web_ui: web_ui? }, gossip))
}

fn read_web_ui(rpc: &mut Section<'_>, report: &mut Report) -> Option<Option<String>> {
    let url = rpc.text(WEB_UI, report)?;
    let rest = ["https://", "http://"].iter().find_map(|scheme| url.strip_prefix(scheme));
    if !url.is_empty()
        && rest.is_none_or(|rest| rest.is_empty() || rest.contains(|c: char| c.is_whitespace() || "?#".contains(c)))
    {
        report.problem(rpc.path(WEB_UI), format!("is {url:?}; a URL such as https://ui.example is required"));
        return None;
    }
    Some((!url.is_empty()).then(|| url.trim_end_matches('/').to_owned()))
}

fn read_origins(rpc: &mut Section<'_>, report: &mut Report) -> Option<Vec<String>> {
    let origins = rpc.texts(ORIGINS, report)?;
    let is_origin = |origin: &str| {
        let host = ["https://", "http://"].iter().find_map(|scheme| origin.strip_prefix(scheme));
        host.is_some_and(|host| !host.is_empty() && !host.contains(|c: char| c.is_whitespace() || "/*?#@".contains(c)))
    };
    let wrong: Vec<_> = origins.iter().filter(|(_, origin)| !is_origin(origin)).collect();
    for (at, origin) in &wrong {
        let problem = format!("is {origin:?}; an origin such as https://ui.example is required, without a path");
        report.problem(format!("{}[{at}]", rpc.path(ORIGINS)), problem);
    }
    wrong.is_empty().then(|| origins.into_iter().map(|(_, origin)| origin).collect())
}

fn read_headers(rpc: &mut Section<'_>, report: &mut Report) -> Option<Vec<String>> {
    let headers = rpc.texts(HEADERS, report)?;
    let is_name = |header: &str| {
        let name = header.strip_suffix('*').unwrap_or(header);
        name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte))
    };
    let wrong: Vec<_> = headers.iter().filter(|(_, header)| !is_name(header)).collect();
    for (at, header) in &wrong {
        let problem = format!("is {header:?}; a header name is required, or a prefix followed by *");
        report.problem(format!("{}[{at}]", rpc.path(HEADERS)), problem);
    }
    wrong.is_empty().then(|| headers.into_iter().map(|(_, header)| header).collect())
}

pub(crate) fn read_ip(rpc: &mut Section<'_>, report: &mut Report) -> Option<IpAddr> {
    let (local, text) = (rpc.boolean("bindOnLocalHost", report), rpc.text("bindOnIP", report));
    let (local, text) = (local?, text?);
    let problem = match (local, text.as_str()) {
        (true, "") => return Some(IpAddr::V4(Ipv4Addr::LOCALHOST)),
        (true, _) => "is given together with bindOnLocalHost: true; keep one of the two".to_owned(),
        (false, "") => "is missing; the IP address to listen on is required, or bindOnLocalHost: true".to_owned(),
        (false, text) => match text.parse() {
            Ok(ip) => return Some(ip),
            Err(_) => {
                format!("is {text:?}; an IP address such as 192.0.2.7, or 0.0.0.0 for every interface, is required")
            }
        },
    };
    report.problem(rpc.path("bindOnIP"), problem);
    None
}

/// Validates the ports of a service on which this process does not listen. Adds a notice if an operator might expect it
/// to.
fn read_inert_rpc(mut rpc: Section<'_>, why: Option<&str>, report: &mut Report) {
    const PORTS: [&str; 3] = ["grpcPort", "membershipPort", "httpPort"];
    const IPS: [&str; 2] = ["bindOnLocalHost", "bindOnIP"];
    for key in PORTS {
        rpc.port(key, report);
    }
    rpc.boolean("bindOnLocalHost", report);
    rpc.text("bindOnIP", report);
    for key in PORTS.into_iter().chain(IPS).chain(TUNING).chain([HEADERS, ORIGINS]) {
        match why {
            Some(why) => rpc.inert(key, why, report),
            None => _ = rpc.is_set(key),
        }
    }
    rpc.finish(report);
}

pub(crate) const TUNING: [&str; 2] = ["keepAliveServerConfig", "clientConnectionConfig"];

pub(crate) const HEADERS: &str = "httpAdditionalForwardedHeaders";

pub(crate) const ORIGINS: &str = "httpCorsOrigins";
const WEB_UI: &str = "webUIURL";

const NO_TUNING: &str = "connections are not tuned from the file";

const ONE_PROCESS: &str = "all services share one process, and only the frontend listens";

const ONE_PORT: &str = "a process listens for its peers at the ports of the first of its services";

/// The service whose port a frontend uses to listen for its peers.
pub(crate) const INTERNAL_FRONTEND: &str = "internal-frontend";

#[cfg(test)]
mod tests {
    use super::*;
    use crate::section::tests::read;

    #[test]
    fn addresses() {
        let check = |rpc: &str, grpc: &str, http: Option<&str>| {
            let http = http.map(|http| http.parse().unwrap());
            let expected = Frontend {
                grpc: grpc.parse().unwrap(),
                http,
                http_headers: Vec::new(),
                http_origins: Vec::new(),
                web_ui: None,
            };
            let text = format!("frontend: {{rpc: {{{rpc}}}}}");
            assert_eq!(read("services", &text, read_single_process), (Some((expected, None)), vec![]), "{text}");
        };
        check("grpcPort: 7233, bindOnLocalHost: true", "127.0.0.1:7233", None);
        check("grpcPort: 7233, bindOnLocalHost: true, bindOnIP: ''", "127.0.0.1:7233", None);
        check("grpcPort: 7233, bindOnIP: 0.0.0.0, httpPort: 7243", "0.0.0.0:7233", Some("0.0.0.0:7243"));
        check("grpcPort: 1, bindOnIP: '::1', httpPort: 0, membershipPort: ", "[::1]:1", None);
    }

    #[test]
    fn headers() {
        let rpc = "grpcPort: 1, bindOnLocalHost: true, httpAdditionalForwardedHeaders";
        let (read, lines) =
            read("services", &format!("frontend: {{rpc: {{{rpc}: [X-Own, 'x-team-*']}}}}"), read_single_process);
        let headers = read.map(|(frontend, _)| frontend.http_headers);
        assert_eq!((headers, lines), (Some(vec!["X-Own".to_owned(), "x-team-*".to_owned()]), vec![]));
        check_frontend(
            &format!("{rpc}: ['x-*-own']"),
            "! services.frontend.rpc.httpAdditionalForwardedHeaders[0]: is \"x-*-own\"; a header name is required, or \
             a prefix followed by *",
        );
    }

    #[test]
    fn problems() {
        check_frontend(
            "",
            "! services.frontend.rpc.bindOnIP: is missing; the IP address to listen on is required, or \
             bindOnLocalHost: true\n\
             ! services.frontend.rpc.grpcPort: is missing; a whole number from 1 to 65535 is required",
        );
        check_frontend(
            "grpcPort: 1, bindOnLocalHost: true, bindOnIP: 0.0.0.0",
            "! services.frontend.rpc.bindOnIP: is given together with bindOnLocalHost: true; keep one of the two",
        );
        check_frontend(
            "grpcPort: 1, bindOnIP: localhost",
            "! services.frontend.rpc.bindOnIP: is \"localhost\"; an IP address such as 192.0.2.7, or 0.0.0.0 for every \
             interface, is required",
        );
        check_frontend(
            "grpcPort: 65536, httpPort: -1, membershipPort: x, bindOnLocalHost: true",
            "! services.frontend.rpc.grpcPort: is 65536; a whole number from 1 to 65535 is required\n\
             ! services.frontend.rpc.httpPort: is -1; a whole number from 1 to 65535 is required\n\
             ! services.frontend.rpc.membershipPort: is text; a whole number from 1 to 65535 is required\n\
             ~ services.frontend.rpc.membershipPort: has no effect: all services share one process, and only the \
             frontend listens",
        );
    }

    #[test]
    fn other_services() {
        let frontend = "frontend: {rpc: {grpcPort: 1, bindOnLocalHost: true}}";
        let check = |other: &str, expected: &str| {
            let (_, lines) = read("services", &format!("{{{frontend}, {other}}}"), read_single_process);
            assert_eq!(lines.join("\n"), expected);
        };
        let why = "has no effect: all services share one process, and only the frontend listens";
        check("history: {rpc: {grpcPort: 7234}}", &format!("~ services.history.rpc.grpcPort: {why}"));
        check("worker: {rpc: {bindOnIP: 0.0.0.0}}", &format!("~ services.worker.rpc.bindOnIP: {why}"));
        check("history: , matching: {}, worker: {rpc: }", "");
        check("archiver: {rpc: {grpcPort: 1}}", "~ services.archiver: is not a known key and is ignored");
        check("matching: {rpc: 1}", "! services.matching.rpc: is a whole number; a section of keys is required");
    }

    /// Reads the section as a single-process cluster does.
    fn read_single_process(section: Section<'_>, report: &mut Report) -> Option<Listening> {
        super::read(section, None, report)
    }

    #[track_caller]
    fn check_frontend(rpc: &str, expected: &str) {
        let (_, lines) = read("services", &format!("frontend: {{rpc: {{{rpc}}}}}"), read_single_process);
        assert_eq!(lines.join("\n"), expected);
    }
}
/// Where a process listens for its peers.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) struct Ports {
    /// The service that the ports belong to.
    pub(crate) service: &'static str,
    pub(crate) internal: SocketAddr,
    pub(crate) gossip: SocketAddr,
    pub(crate) http: Option<SocketAddr>,
}

impl Ports {
    /// The service on whose ports a process with `services` listens for its peers.
    pub(crate) fn service_of(services: Services) -> &'static str {
        let own = [Service::History, Service::Matching, Service::Worker];
        own.into_iter().find(|service| services.contains(*service)).map_or(INTERNAL_FRONTEND, Service::as_str)
    }

    /// Reads the `rpc` section of that service. `frontend_gossip` is the frontend's gossip port, which a frontend-only
    /// process uses.
    pub(crate) fn read(
        mut rpc: Section<'_>,
        services: Services,
        frontend_gossip: Option<u16>,
        report: &mut Report,
    ) -> Option<Self> {
        let service = Self::service_of(services);
        let ip = read_ip(&mut rpc, report);
        let grpc = rpc.required_port("grpcPort", report);
        let http = rpc.port("httpPort", report);
        let gossip = if service == INTERNAL_FRONTEND {
            rpc.port("membershipPort", report);
            rpc.inert("membershipPort", "gossip uses services.frontend.rpc.membershipPort", report);
            frontend_gossip
        } else {
            rpc.required_port("membershipPort", report)
        };
        if services.contains(Service::Frontend) {
            rpc.inert("httpPort", "HTTP is at services.frontend.rpc.httpPort", report);
        }
        for key in TUNING {
            rpc.inert(key, "connections are not tuned from the file", report);
        }
        rpc.inert(HEADERS, "only a frontend serves the HTTP API", report);
        rpc.finish(report);
        let (ip, grpc, http, gossip) = (ip?, grpc?, http?, gossip?);
        Some(Self {
            service,
            internal: SocketAddr::new(ip, grpc),
            gossip: SocketAddr::new(ip, gossip),
            http: http.filter(|_| !services.contains(Service::Frontend)).map(|port| SocketAddr::new(ip, port)),
        })
    }
}
