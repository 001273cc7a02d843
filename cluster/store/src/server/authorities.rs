//! Who vouches for a database server: the authorities in a file that the operator names, or else those of the system.

use base64::{Engine as _, engine::general_purpose::STANDARD};
use rustls::RootCertStore;

/// The system's, in PEM. sqlx refuses all of them if it cannot read one, so those are left out.
pub(crate) fn of_system() -> Vec<u8> {
    let all = rustls_native_certs::load_native_certs().certs.into_iter();
    let usable = all.filter(|certificate| RootCertStore::empty().add(certificate.clone()).is_ok());
    let pem = |der| format!("-----BEGIN CERTIFICATE-----\n{}\n-----END CERTIFICATE-----\n", STANDARD.encode(der));
    usable.map(pem).collect::<String>().into_bytes()
}

/// The value that a URL gives to one of these parameters, not decoded.
pub(crate) fn parameter<'a>(url: &'a str, names: &[&str]) -> Option<&'a str> {
    let mut all = url.split_once('?')?.1.split('&').filter_map(|pair| pair.split_once('='));
    all.rfind(|(name, _)| names.contains(name)).map(|(_, value)| value)
}
