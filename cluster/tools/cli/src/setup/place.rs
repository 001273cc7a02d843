//! A cluster or a witness on the command line. Its parts go into file names and configurations, so they are plain words.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use serde::{Deserialize, Serialize};

/// The record has it in the form of the command line.
#[derive(Clone, Debug, Deserialize, Serialize)]
#[serde(try_from = "String", into = "String")]
pub(super) struct Place {
    pub(super) name: String,
    /// An IPv6 address is in brackets.
    pub(super) host: String,
    pub(super) port: u16,
    pub(super) http_port: u16,
    pub(super) metrics_port: u16,
}

impl Place {
    /// Parses `NAME=HOST:PORT[,HTTP-PORT[,METRICS-PORT]]`.
    pub(super) fn parse(text: &str) -> Result<Self, String> {
        let (name, rest) = text.split_once('=').ok_or("expected NAME=HOST:PORT")?;
        let mut parts = rest.splitn(3, ',');
        let (host, port) = host_and_port(parts.next().unwrap_or_default())?;
        let mut next_port =
            |offset: u32| parts.next().map_or_else(|| parse_port(&(u32::from(port) + offset).to_string()), parse_port);
        let (http_port, metrics_port) = (next_port(10)?, next_port(20)?);
        Ok(Self { name: name.into(), host, port, http_port, metrics_port })
    }

    pub(super) fn address(&self) -> String {
        format!("{}:{}", self.host, self.port)
    }

    /// The host's address, if that needs no DNS.
    pub(super) fn ip(&self) -> Option<IpAddr> {
        if self.host == "localhost" {
            Some(Ipv4Addr::LOCALHOST.into())
        } else {
            self.host.trim_matches(['[', ']']).parse().ok()
        }
    }

    pub(super) fn shares_host_with(&self, other: &Self) -> bool {
        self.host == other.host || (self.ip().is_some() && self.ip() == other.ip())
    }

    /// The address to listen on. The host's own may belong to a load balancer.
    pub(super) fn bind_ip(&self) -> IpAddr {
        match self.ip() {
            Some(ip) if ip.is_loopback() => ip,
            Some(IpAddr::V6(_)) => Ipv6Addr::UNSPECIFIED.into(),
            _ => Ipv4Addr::UNSPECIFIED.into(),
        }
    }
}

impl TryFrom<String> for Place {
    type Error = String;

    fn try_from(text: String) -> Result<Self, String> {
        Self::parse(&text)
    }
}

impl From<Place> for String {
    fn from(Place { name, host, port, http_port, metrics_port }: Place) -> Self {
        format!("{name}={host}:{port},{http_port},{metrics_port}")
    }
}

pub(super) fn host_and_port(address: &str) -> Result<(String, u16), String> {
    let (host, port) = address.rsplit_once(':').ok_or_else(|| format!("{address:?} is not HOST:PORT"))?;
    let is_ipv6 =
        host.strip_prefix('[').and_then(|it| it.strip_suffix(']')).is_some_and(|it| it.parse::<Ipv6Addr>().is_ok());
    if !is_ipv6 && !host.split('.').all(is_label) {
        return Err(format!("{host:?} is neither a host name nor an IP address"));
    }
    Ok((host.into(), parse_port(port)?))
}

/// Whether a text can be a part of a DNS name.
pub(super) fn is_label(text: &str) -> bool {
    (1..64).contains(&text.len())
        && text.trim_matches('-') == text
        && text.chars().all(|it| it.is_ascii_alphanumeric() || "-_".contains(it))
}

fn parse_port(text: &str) -> Result<u16, String> {
    text.parse().ok().filter(|port| *port != 0).ok_or_else(|| format!("{text:?} is not a port from 1 to 65535"))
}
