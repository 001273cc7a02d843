//! The CAs trusted for a database server: those in a file given by the operator, or else the system's.

use base64::{Engine as _, engine::general_purpose::STANDARD};
use rustls::RootCertStore;

/// The system's CAs, in PEM. Unparsable ones are left out, because sqlx would reject the whole list.
pub(crate) fn system_roots() -> Vec<u8> {
    let all = rustls_native_certs::load_native_certs().certs.into_iter();
    let usable = all.filter(|certificate| RootCertStore::empty().add(certificate.clone()).is_ok());
    let pem = |der| format!("-----BEGIN CERTIFICATE-----\n{}\n-----END CERTIFICATE-----\n", STANDARD.encode(der));
    usable.map(pem).collect::<String>().into_bytes()
}

/// The value of one of these query parameters in a URL, not percent-decoded.
pub(crate) fn parameter<'a>(url: &'a str, names: &[&str]) -> Option<&'a str> {
    let mut all = url.split_once('?')?.1.split('&').filter_map(|pair| pair.split_once('='));
    all.rfind(|(name, _)| names.contains(name)).map(|(_, value)| value)
}
