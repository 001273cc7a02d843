//! Signs caller tokens, as an identity provider does.

use std::{fs, path::PathBuf, time::SystemTime};

use aws_lc_rs::{
    rand::SystemRandom,
    signature::{Ed25519KeyPair, KeyPair as _},
};
use base64::prelude::{BASE64_URL_SAFE_NO_PAD, Engine as _};
use serde_json::json;

use crate::provision;

/// A token issuer, and the file with the trusted keys.
#[derive(Debug)]
pub struct Issuer {
    id: &'static str,
    key: Ed25519KeyPair,
    file: PathBuf,
}

impl Issuer {
    /// Creates an issuer with a new key, and publishes the key in its file.
    ///
    /// # Panics
    ///
    /// When the file cannot be written.
    #[must_use]
    pub fn new(name: &str) -> Self {
        let issuer = Self::with_key("one", provision::scratch(name).join("keys.json"));
        issuer.publish(&[&issuer]);
        issuer
    }

    /// Creates an issuer with another key in the same file. The old key stays trusted until the new one is published
    /// alone.
    ///
    /// # Panics
    ///
    /// When the file cannot be written.
    #[must_use]
    pub fn successor(&self) -> Self {
        let next = Self::with_key("two", self.file.clone());
        self.publish(&[self, &next]);
        next
    }

    fn with_key(id: &'static str, file: PathBuf) -> Self {
        let made = Ed25519KeyPair::generate_pkcs8(&SystemRandom::new()).expect("a key");
        Self { id, key: Ed25519KeyPair::from_pkcs8(made.as_ref()).expect("the key that was made"), file }
    }

    /// The lines for a configuration's `global` section that make it accept these tokens.
    #[must_use]
    pub fn configuration(&self) -> String {
        format!(
            "authorization: {{authorizer: default, claimMapper: default, jwtKeyProvider: {{keySourceURIs: [\"{}\"], \
             refreshInterval: 1s}}}}",
            self.file.display()
        )
    }

    /// A token that is valid for an hour, with permissions such as `orders:write`.
    ///
    /// # Panics
    ///
    /// When the system clock is before 1970.
    #[must_use]
    pub fn token(&self, permissions: &[&str]) -> String {
        let now = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).expect("after 1970").as_secs();
        let header = json!({"alg": "EdDSA", "kid": self.id});
        let body = json!({"sub": "somebody", "exp": now + 3600, "permissions": permissions});
        let [header, body] = [header, body].map(|part| BASE64_URL_SAFE_NO_PAD.encode(part.to_string()));
        let message = format!("{header}.{body}");
        let signature = BASE64_URL_SAFE_NO_PAD.encode(self.key.sign(message.as_bytes()));
        format!("{message}.{signature}")
    }

    /// Replaces the trusted keys with those of `issuers`, plus one unrelated key.
    ///
    /// # Panics
    ///
    /// When the file cannot be written.
    pub fn publish(&self, issuers: &[&Self]) {
        let keys = issuers.iter().map(|issuer| {
            let x = BASE64_URL_SAFE_NO_PAD.encode(issuer.key.public_key());
            json!({"kty": "OKP", "crv": "Ed25519", "kid": issuer.id, "x": x})
        });
        let other = json!({"kty": "OKP", "crv": "Ed25519", "kid": "other", "x": OTHER});
        let keys: Vec<_> = keys.chain([other]).collect();
        fs::write(&self.file, json!({ "keys": keys }).to_string()).expect("write the keys");
    }
}

/// A key that signs nothing here.
const OTHER: &str = "11qYAYKxCrfVS_7TyWQHOg7hcvPapiMlrwIaaPcHURo";
