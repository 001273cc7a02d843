//! An empty list of authorities, in place of the crate `webpki-roots`.
//!
//! sqlx adds a `caFile` to that list and has no option to leave the list out. The store names every authority itself.

/// Nobody.
pub const TLS_SERVER_ROOTS: &[rustls_pki_types::TrustAnchor<'static>] = &[];
