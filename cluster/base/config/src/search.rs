//! `persistence.datastores.NAME.elasticsearch`: an index of OpenSearch or Elasticsearch.

use crate::{cassandra::Login, report::Report, section::Section, tls::TlsClient};

/// An index of a search engine.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct SearchIndex {
    /// The server's origin, as `https://host:port`.
    pub origin: String,
    /// The index name.
    pub name: String,
    /// The credentials.
    pub login: Option<Login>,
    /// The TLS settings for `https`.
    pub tls: TlsClient,
}

impl SearchIndex {
    /// Whether `name` names a single index, and needs no escaping in a URL.
    #[must_use]
    pub fn is_valid_name(name: &str) -> bool {
        let is_plain = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit();
        name.starts_with(is_plain) && name.chars().all(|c| is_plain(c) || "-_.".contains(c))
    }

    pub(crate) fn read(mut section: Section<'_>, report: &mut Report) -> Option<Self> {
        let origin = section.section("url", report).and_then(|mut url| {
            let scheme = url.choice("scheme", &[("http", "http"), ("https", "https")], report);
            let host = url.required_text("host", "host:port", report);
            if host.iter().flat_map(|host| host.chars()).any(|c| !c.is_ascii_alphanumeric() && !"-_.:[]".contains(c)) {
                report.problem(url.path("host"), "has more than a host and a port");
            }
            url.finish(report);
            Some(format!("{}://{}", scheme?, host?))
        });
        let name = section.section("indices", report).and_then(|mut indices| {
            let name = indices.required_text("visibility", "the name of an index", report);
            if name.as_deref().is_some_and(|name| !Self::is_valid_name(name)) {
                report.problem(
                    indices.path("visibility"),
                    "is not a valid index name; lowercase letters, digits and - _ . are allowed",
                );
            }
            indices.refused(
                "secondary_visibility",
                "is not read here; name another datastore in secondaryVisibilityStore",
                report,
            );
            indices.finish(report);
            name
        });
        let login = Login::read(&mut section, "username", report);
        let tls = TlsClient::read_for_datastore(&mut section, report);
        let is_secured = origin.as_ref().is_none_or(|origin| origin.starts_with("https"));
        if !is_secured && matches!(tls, Some(Some(_))) {
            report.problem(section.path("url.scheme"), "is http, and tls is enabled; write https");
        }
        let default_tls = TlsClient { verify_host: is_secured, ..TlsClient::with_system_roots(&section.path("tls")) };
        section.inert("version", "all versions get the same calls", report);
        for key in ["logLevel", "closeIdleConnectionsInterval", "enableSniff", "enableHealthcheck"] {
            section.inert(key, "the server chooses how it uses the index", report);
        }
        section.refused("urls", "does not exist yet; name one server or a load balancer in url", report);
        if let Some(mut signing) = section.section("aws-request-signing", report) {
            signing.refused("enabled", "does not exist yet; use username and password", report);
        }
        section.finish(report);
        Some(Self { origin: origin?, name: name?, login, tls: tls?.unwrap_or(default_tls) })
    }
}
