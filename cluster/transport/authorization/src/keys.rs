//! The keys that may sign tokens, as their source publishes them (a JWKS).

use std::collections::BTreeMap;

use jsonwebtoken::{
    Algorithm, DecodingKey,
    jwk::{AlgorithmParameters, EllipticCurve, Jwk},
};
use serde::Deserialize;

/// Keys by their ids.
#[derive(Clone, Debug, Default)]
pub(crate) struct Keys(BTreeMap<String, Key>);

/// A verification key.
#[derive(Clone, Debug)]
pub(crate) struct Key {
    pub(crate) key: DecodingKey,
    /// The signature algorithms allowed with this key.
    pub(crate) algorithms: Vec<Algorithm>,
}

impl Keys {
    /// Parses a source's response. Unsupported kinds of keys are skipped.
    ///
    /// # Errors
    ///
    /// What is wrong with the response.
    pub(crate) fn parse(text: &[u8]) -> Result<Self, String> {
        /// Keys are parsed individually, so that a malformed one does not invalidate the others.
        #[derive(Deserialize)]
        struct Set {
            keys: Vec<serde_json::Value>,
        }
        let set: Set = serde_json::from_slice(text).map_err(|error| format!("is not a key set (JWKS): {error}"))?;
        Ok(Self(set.keys.into_iter().filter_map(signing_key).collect()))
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// The key with this id.
    pub(crate) fn get(&self, id: &str) -> Option<&Key> {
        self.0.get(id)
    }

    /// Merges the keys of several sources. If two have the same id, the first wins.
    pub(crate) fn merged<'a>(sources: impl IntoIterator<Item = &'a Self>) -> Self {
        let mut all = BTreeMap::new();
        for (id, key) in sources.into_iter().flat_map(|keys| &keys.0) {
            all.entry(id.clone()).or_insert_with(|| key.clone());
        }
        Self(all)
    }
}

/// Parses a key and its id. Returns `None` for a key that is not meant for signatures.
fn signing_key(value: serde_json::Value) -> Option<(String, Key)> {
    let verifies = |operations: &Vec<serde_json::Value>| operations.iter().any(|operation| operation == "verify");
    if value["use"].as_str().is_some_and(|used| used != "sig") || !value["key_ops"].as_array().is_none_or(verifies) {
        return None;
    }
    let only: Option<Algorithm> = value["alg"].as_str().map(str::parse).transpose().ok()?;
    let jwk: Jwk = serde_json::from_value(value).ok()?;
    let mut algorithms = algorithms(&jwk.algorithm)?.to_vec();
    algorithms.retain(|algorithm| only.is_none_or(|only| only == *algorithm));
    let key = Key { key: DecodingKey::from_jwk(&jwk).ok()?, algorithms };
    Some((jwk.common.key_id?, key)).filter(|(_, key)| !key.algorithms.is_empty())
}

/// The algorithms for this kind of key. Symmetric keys, which the signer shares with every verifier, are not accepted.
fn algorithms(parameters: &AlgorithmParameters) -> Option<&'static [Algorithm]> {
    use Algorithm::{ES256, ES384, EdDSA, PS256, PS384, PS512, RS256, RS384, RS512};
    match parameters {
        AlgorithmParameters::RSA(_) => Some(&[RS256, RS384, RS512, PS256, PS384, PS512]),
        AlgorithmParameters::EllipticCurve(key) if key.curve == EllipticCurve::P256 => Some(&[ES256]),
        AlgorithmParameters::EllipticCurve(key) if key.curve == EllipticCurve::P384 => Some(&[ES384]),
        AlgorithmParameters::OctetKeyPair(key) if key.curve == EllipticCurve::Ed25519 => Some(&[EdDSA]),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn usable_keys_are_found_among_others() {
        let set = br#"{"keys": [
            {"kty": "OKP", "crv": "Ed25519", "kid": "ed", "x": "11qYAYKxCrfVS_7TyWQHOg7hcvPapiMlrwIaaPcHURo"},
            {"kty": "oct", "kid": "secret", "k": "c2VjcmV0"},
            {"kty": "OKP", "crv": "Ed25519", "x": "11qYAYKxCrfVS_7TyWQHOg7hcvPapiMlrwIaaPcHURo"},
            {"kty": "new", "kid": "later"}, 7]}"#;
        let keys = Keys::parse(set).unwrap();
        assert_eq!(keys.0.keys().collect::<Vec<_>>(), ["ed"]);
    }

    #[test]
    fn invalid_input_is_reported() {
        assert!(Keys::parse(b"<html>").unwrap_err().starts_with("is not a key set (JWKS): "));
    }
}
