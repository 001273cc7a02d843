//! The names and the expiry time of a certificate.

use std::sync::Arc;

use rustls::pki_types::CertificateDer;
use x509_parser::{extensions::GeneralName, parse_x509_certificate};

/// The names in a trusted certificate: DNS names, and the common name.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub struct Names(Arc<[String]>);

impl Names {
    /// Extracts the names of a certificate; empty if it cannot be parsed.
    #[must_use]
    pub fn from_certificate(certificate: &CertificateDer<'_>) -> Self {
        let Ok((_, certificate)) = parse_x509_certificate(certificate) else { return Self::default() };
        let mut names = Vec::new();
        if let Ok(Some(others)) = certificate.subject_alternative_name() {
            for name in &others.value.general_names {
                if let GeneralName::DNSName(name) = name {
                    names.push((*name).to_owned());
                }
            }
        }
        let common = certificate.subject().iter_common_name().filter_map(|name| name.as_str().ok());
        names.extend(common.map(str::to_owned));
        Self(names.into())
    }

    /// Wraps names that were extracted elsewhere.
    #[must_use]
    pub fn new(names: impl IntoIterator<Item = String>) -> Self {
        Self(names.into_iter().collect())
    }

    /// Whether the certificate has exactly this name.
    #[must_use]
    pub fn has(&self, name: &str) -> bool {
        self.0.iter().any(|own| own == name)
    }

    /// Whether the certificate belongs to a cluster or a witness that is registered with this address: it has the member's name, or
    /// the address's host. The host counts only if the member's name is its first label. Other hosts, such as `localhost` or that of a
    /// load balancer, may be in the certificates of others too.
    #[must_use]
    pub fn are_of_member(&self, name: &str, address: &str) -> bool {
        let host = address.rsplit_once(':').map_or(address, |(host, _)| host);
        let is_own_host = host.strip_prefix(name).is_some_and(|domain| domain.starts_with('.'));
        self.has(name) || is_own_host && self.has(host)
    }

    /// All names.
    #[must_use]
    pub fn all(&self) -> &Arc<[String]> {
        &self.0
    }

    /// All names, formatted for display.
    #[must_use]
    pub fn list(&self) -> String {
        if self.0.is_empty() { "no name".to_owned() } else { self.0.join(", ") }
    }
}

/// When a certificate expires, in seconds since the Unix epoch; `None` if it cannot be parsed.
pub(crate) fn not_after(certificate: &CertificateDer<'_>) -> Option<i64> {
    parse_x509_certificate(certificate).ok().map(|(_, certificate)| certificate.validity().not_after.timestamp())
}

/// Whether `certificate` names the subject of `authority` as its issuer.
pub(crate) fn is_issued_by(certificate: &CertificateDer<'_>, authority: &CertificateDer<'_>) -> bool {
    match (parse_x509_certificate(certificate), parse_x509_certificate(authority)) {
        (Ok((_, certificate)), Ok((_, authority))) => certificate.issuer().as_raw() == authority.subject().as_raw(),
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn members_by_their_exact_names() {
        let check = |names: &[&str], address, expected| {
            let names = Names::new(names.iter().map(|name| (*name).to_owned()));
            assert_eq!(names.are_of_member("east", address), expected, "{names:?} {address}");
        };
        check(&["x", "east"], "10.0.0.1:7233", true);
        check(&["east.example"], "east.example:7233", true);
        check(&["east.billing.example"], "east.example:7233", false);
        check(&["east.example"], "10.0.0.1:7233", false);
        check(&["localhost"], "localhost:7233", false);
        check(&["eastern.example"], "eastern.example:7233", false);
        check(&["eastern", "b.east", "EAST"], "east:7233", false);
        check(&[], "", false);
    }

    #[test]
    fn names_and_expiry() {
        let mut params = rcgen::CertificateParams::new(["a.example".to_owned()]).expect("names");
        params.distinguished_name.push(rcgen::DnType::CommonName, "a");
        params.not_after = rcgen::date_time_ymd(2030, 1, 1);
        let made = params.self_signed(&rcgen::KeyPair::generate().expect("a key")).expect("a certificate");
        assert_eq!(Names::from_certificate(made.der()), Names::new(["a.example", "a"].map(str::to_owned)));
        assert_eq!(not_after(made.der()), Some(1_893_456_000));
        let none = CertificateDer::from_slice(b"none");
        assert_eq!((Names::from_certificate(&none), not_after(&none)), (Names::default(), None));
    }
}
