//! An empty list of root certificates that replaces the crate `webpki-roots`.
//!
//! sqlx adds a `caFile` to that list and has no option to omit the list. The store supplies every trusted CA itself.

/// No trusted roots.
pub const TLS_SERVER_ROOTS: &[rustls_pki_types::TrustAnchor<'static>] = &[];
