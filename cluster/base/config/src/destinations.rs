//! The destinations that the dynamic configuration allows for callbacks and Nexus operation requests.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};

use replicator_types::namespace::workers::matches_pattern;

use crate::{report::Report, section::Section};

/// The destinations that the operator has allowed. By default no callbacks and no non-public addresses are allowed.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub struct Destinations {
    /// Allowed hosts per namespace. An empty namespace stands for all.
    hosts: Vec<(String, Vec<Host>)>,
    /// Allowed non-public addresses, each with one port or all ports.
    private: Vec<(IpAddr, Option<u16>)>,
    /// The template of the callback URL for external handlers.
    template: Option<String>,
}

#[derive(Clone, Debug, Eq, PartialEq)]
struct Host {
    pattern: String,
    allows_http: bool,
}

impl Destinations {
    /// The dynamic configuration keys of these settings.
    pub(crate) const KEYS: [&str; 4] = [HOSTS, "component.callbacks.allowedAddresses", PRIVATE, TEMPLATE];

    /// Reads an entry under one of the keys.
    pub(crate) fn read(&mut self, key: &str, entry: Section<'_>, report: &mut Report) -> Option<()> {
        let mut entry = entry.case_insensitive(report);
        let mut constraints = entry.section("constraints", report)?.case_insensitive(report);
        match key {
            PRIVATE => {
                for (_, text) in entry.texts("value", report)? {
                    let with_port = text.parse().map(|address: SocketAddr| (address.ip(), Some(address.port())));
                    match with_port.or_else(|_| text.parse().map(|ip| (ip, None))) {
                        Ok((ip, port)) => self.private.push((ip.to_canonical(), port)),
                        Err(_) => report.problem(
                            entry.path("value"),
                            format!("has {text:?}; an IP address is required, with or without a port"),
                        ),
                    }
                }
            }
            TEMPLATE => {
                let template = entry.text("value", report)?;
                self.template = self.template.take().or(Some(template).filter(|template| template.contains("://")));
            }
            _ => {
                let hosts = entry.sections("value", report)?.into_iter().map(|host| Host::read(host, report));
                let hosts = hosts.collect::<Option<_>>()?;
                self.hosts.push((constraints.text("namespace", report)?, hosts));
            }
        }
        constraints.finish_strictly(report);
        entry.finish_strictly(report);
        Some(())
    }

    /// The value under each key, for the log.
    pub(crate) fn log_values(&self) -> [(&'static str, Option<String>); 3] {
        [
            (HOSTS, (!self.hosts.is_empty()).then(|| format!("{:?}", self.hosts))),
            (PRIVATE, (!self.private.is_empty()).then(|| format!("{:?}", self.private))),
            (TEMPLATE, self.template.clone()),
        ]
    }

    /// Checks that a namespace's callbacks may be sent to a URL.
    ///
    /// # Errors
    ///
    /// Why the URL is not allowed.
    pub fn check_url(&self, namespace: &str, url: &str) -> Result<(), String> {
        let Some((scheme @ ("http" | "https"), rest)) = url.split_once("://") else {
            return Err("a URL that begins with http:// or https:// is required".into());
        };
        let host = rest.split(['/', '?', '#']).next().unwrap_or_default().to_ascii_lowercase();
        // With user info in the URL, a pattern could match while another host is dialled.
        if host.is_empty() || !host.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-._:[]".contains(&byte)) {
            return Err(format!("{host:?} is no host"));
        }
        let list = |name: &str| self.hosts.iter().find(|(known, _)| known == name).map(|(_, hosts)| hosts);
        match list(namespace)
            .or_else(|| list(""))
            .into_iter()
            .flatten()
            .find(|known| matches_pattern(&known.pattern, &host))
        {
            Some(known) if known.allows_http || scheme == "https" => Ok(()),
            Some(_) => Err(format!("{HOSTS} allows only https for {host}")),
            None => Err(format!("{host} is not in {HOSTS}")),
        }
    }

    /// Checks that an address may be dialled.
    ///
    /// # Errors
    ///
    /// Why the address is not allowed.
    pub fn check_address(&self, address: SocketAddr) -> Result<(), String> {
        let ip = address.ip().to_canonical();
        let is_named =
            |(known, port): &(IpAddr, Option<u16>)| *known == ip && port.is_none_or(|port| port == address.port());
        if is_public(ip) || self.private.iter().any(is_named) {
            return Ok(());
        }
        Err(format!("{address} is no public address, and is not in {PRIVATE}"))
    }

    /// The callback URL that external handlers get for a namespace. `own` is the URL of this cluster's HTTP port.
    ///
    /// # Errors
    ///
    /// Neither a template nor `own` is available.
    pub fn callback_url(&self, own: Option<&str>, name: &str, id: &str) -> Result<String, String> {
        match (&self.template, own) {
            (Some(template), _) => Ok(template.replace("{{.NamespaceName}}", name).replace("{{.NamespaceID}}", id)),
            (None, Some(own)) => Ok(format!("{own}/nexus/callback")),
            (None, None) => Err(format!("the handler could not call back: set {TEMPLATE}")),
        }
    }
}

impl Host {
    fn read(section: Section<'_>, report: &mut Report) -> Option<Self> {
        let mut section = section.case_insensitive(report);
        let (pattern, allows_http) = (section.text("Pattern", report), section.boolean("AllowInsecure", report));
        section.finish(report);
        Some(Self { pattern: pattern?.to_ascii_lowercase(), allows_http: allows_http? })
    }
}

/// Whether an address is reachable from the public internet.
fn is_public(ip: IpAddr) -> bool {
    match ip {
        IpAddr::V4(ip) => {
            // "This network", carrier-grade NAT, protocol assignments, benchmarking, multicast and reserved ranges.
            let is_special =
                matches!(ip.octets(), [0 | 224.., ..] | [100, 64..128, ..] | [192, 0, 0, _] | [198, 18 | 19, ..]);
            !(is_special || ip.is_private() || ip.is_loopback() || ip.is_link_local())
        }
        IpAddr::V6(ip) => match ip.segments() {
            // NAT64 and 6to4 lead to the IPv4 address that they contain.
            [0x64, 0xff9b, 0, 0, 0, 0, high, low] | [0x2002, high, low, ..] => {
                is_public(Ipv4Addr::from(u32::from(high) << 16 | u32::from(low)).into())
            }
            // So does Teredo, to an obfuscated one.
            [0x2001, 0, ..] => false,
            [first, ..] => (0x2000..0x4000).contains(&first),
        },
    }
}

const HOSTS: &str = "callback.allowedAddresses";
const PRIVATE: &str = "nexus.allowedPrivateAddresses";
const TEMPLATE: &str = "component.nexusoperations.callback.endpoint.template";

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;
    use crate::Dynamic;

    fn read(text: &str) -> Arc<Destinations> {
        Dynamic::parse(text).unwrap().0.destinations()
    }

    #[test]
    fn a_url_has_to_fit_the_list_of_its_namespace() {
        let allowed = read(
            "callback.allowedAddresses:\n- value: [{Pattern: '*.shop.test'}, {Pattern: 'plain.test:*', AllowInsecure: true}]\n\
             - {constraints: {namespace: closed}, value: []}",
        );
        for url in ["https://a.Shop.test/x", "http://plain.test:80"] {
            assert_eq!(allowed.check_url("shop", url), Ok(()));
            assert!(allowed.check_url("closed", url).is_err());
        }
        for url in [
            "http://a.shop.test",
            "https://b.test/.shop.test",
            "https://b.test#.shop.test",
            "http://plain.test:1@b.test",
            "ftp://a.shop.test",
        ] {
            assert!(allowed.check_url("shop", url).is_err(), "{url}");
        }
    }

    #[test]
    fn addresses_that_are_not_public_are_named_one_by_one() {
        let allowed = read("nexus.allowedPrivateAddresses: [{value: ['10.0.0.1', '127.0.0.1:80']}]");
        let check = |address: &str| allowed.check_address(address.parse().unwrap());
        for address in "10.0.0.1:9 127.0.0.1:80 [::ffff:10.0.0.1]:9 203.0.113.1:9 [2001:db8::1]:9".split(' ') {
            assert_eq!(check(address), Ok(()));
        }
        let four = "10.0.0.2:9 127.0.0.1:81 169.254.0.1:9 0.0.0.0:9 100.64.0.1:9";
        let six = "[::1]:9 [::]:9 [fe80::1]:9 [fd00::1]:9 [::ffff:127.0.0.2]:9 [64:ff9b::a00:2]:9";
        for address in four.split(' ').chain(six.split(' ')) {
            assert!(check(address).is_err(), "{address}");
        }
        assert!(Dynamic::parse("nexus.allowedPrivateAddresses: [{value: ['10.0.0.0/8']}]").is_err());
    }
}
