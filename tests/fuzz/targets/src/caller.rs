//! Caller credentials: tokens, and the responses of the key sources and authorization services that the operator
//! trusts.

use std::{sync::LazyLock, time::Duration};

use authorization::{Decision, Guard, Role};
use aws_lc_rs::signature::{Ed25519KeyPair, KeyPair as _};
use base64::prelude::{BASE64_URL_SAFE_NO_PAD, Engine as _};
use config::Authorization;

use crate::chunks::Chunks;

/// Signs tokens as an issuer that the guard trusts. Random mutation would not find a valid signature.
static SIGNER: LazyLock<Ed25519KeyPair> =
    LazyLock::new(|| Ed25519KeyPair::from_seed_unchecked(&[7; 32]).expect("any seed is one"));

/// Chunks by tag: 0 a header, 1 a token body to be signed, 2 the keys of a key source, 3 the response of an
/// authorization service.
pub fn caller(data: &[u8]) {
    let guard = guard();
    for (tag, chunk) in Chunks(data) {
        let text = String::from_utf8_lossy(&chunk);
        match tag {
            0 => authorize(&guard, &text),
            1 => authorize(&guard, &format!("Bearer {}", signed(&chunk))),
            2 => drop(guard.on_fetched(1, Ok(chunk.into()), NOW)),
            _ => drop(Decision::parse(&chunk)),
        }
    }
}

fn authorize(guard: &Guard, header: &str) {
    if let Ok(caller) = guard.caller(Some(header), &[], NOW) {
        let _ = caller.may(Role::READER, Some("orders")) || caller.may(Role::ADMIN, None);
    }
}

fn guard() -> Guard {
    let config = Authorization {
        issuer: String::new(),
        key_sources: vec!["keys.json".into(), "more.json".into()],
        refresh: Duration::from_secs(60),
        permissions_claim: "permissions".into(),
        permissions_pattern: String::new(),
        audience: config::Audience::Any,
        certificates: Default::default(),
        groups_claim: "groups".into(),
        groups: Default::default(),
        external_authorizer: None,
    };
    let guard = Guard::new(&config).expect("a proper configuration");
    let x = BASE64_URL_SAFE_NO_PAD.encode(SIGNER.public_key());
    let keys = format!(r#"{{"keys": [{{"kty": "OKP", "crv": "Ed25519", "kid": "one", "x": "{x}"}}]}}"#);
    guard.on_fetched(0, Ok(keys.into_bytes()), NOW).expect("a key");
    guard
}

fn signed(body: &[u8]) -> String {
    let [header, body] = [br#"{"alg":"EdDSA","kid":"one"}"#, body].map(|part| BASE64_URL_SAFE_NO_PAD.encode(part));
    let message = format!("{header}.{body}");
    let signature = BASE64_URL_SAFE_NO_PAD.encode(SIGNER.sign(message.as_bytes()));
    format!("{message}.{signature}")
}

const NOW: i64 = 1_800_000_000;
