//! The configuration of a HAProxy beside an application.

use std::net::SocketAddr;

use askama::Template;
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use serde::{Deserialize, Serialize};

use super::place::Place;

/// The options of the proxy itself.
#[derive(Clone, Debug, Deserialize, Serialize, clap::Args)]
pub(super) struct ProxyOptions {
    /// The address that applications connect to.
    #[arg(long, value_name = "IP:PORT", default_value = "127.0.0.1:7200")]
    pub(super) listen: SocketAddr,
    /// Have the proxy resolve host names only at its start. Otherwise it follows changes, and keeps the last address of a name that DNS does not know.
    #[arg(long)]
    pub(super) resolve_once: bool,
}

#[derive(Template)]
#[template(path = "haproxy.cfg", escape = "none")]
struct Configuration {
    listen: SocketAddr,
    follows_dns: bool,
    routable_path: String,
    servers: Vec<Server>,
}

/// A cluster, in the words of a `server` line.
struct Server {
    name: String,
    address: String,
    /// The options for the health check, and `dns`.
    check: String,
    dns: &'static str,
}

impl ProxyOptions {
    /// `clusters` are in the order of preference. With a namespace, only its health decides.
    pub(super) fn render(&self, clusters: &[&Place], namespace: Option<&str>) -> String {
        let follows_dns = |place: &Place| place.ip().is_none() && !self.resolve_once;
        let server = |place: &Place, suffix: &str, dns: &'static str| {
            let name = place.name.replace(|it: char| !it.is_ascii_alphanumeric() && it != '-', "_") + suffix;
            let address = place.ip().map_or_else(|| place.address(), |ip| SocketAddr::new(ip, place.port).to_string());
            Server { name, address, check: format!("port {}{dns}", place.http_port), dns }
        };
        let usual = clusters.iter().map(|place| server(place, "", if follows_dns(place) { FOLLOW_DNS } else { "" }));
        // HAProxy drops a server whose name DNS has not known for 24 days, even if /etc/hosts has the name. The last resort is the
        // address that the name had at the start.
        let named = clusters.iter().filter(|place| follows_dns(place));
        let last_resorts = named.map(|place| server(place, ".as-at-start", " init-addr libc,none"));
        let prefix = namespace.map(|name| format!("/namespaces/{}", utf8_percent_encode(name, NON_ALPHANUMERIC)));
        let configuration = Configuration {
            listen: self.listen,
            follows_dns: clusters.iter().any(|it| follows_dns(it)),
            routable_path: prefix.unwrap_or_default() + "/routable",
            servers: usual.chain(last_resorts).collect(),
        };
        configuration.render().expect("the template renders plain data")
    }
}

const FOLLOW_DNS: &str = " resolvers system resolve-prefer ipv4 resolve-opts allow-dup-ip init-addr libc,none";
