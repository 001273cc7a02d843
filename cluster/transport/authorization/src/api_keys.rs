//! The API keys that this cluster presents to Temporal clusters.

use std::{
    collections::BTreeMap,
    fmt,
    sync::{Arc, PoisonError, RwLock},
};

/// API keys by the address that they are sent to. Temporal asks for a key before it tells its name. Clones share state.
#[derive(Clone, Default)]
pub struct ApiKeys(Arc<RwLock<BTreeMap<String, String>>>);

impl ApiKeys {
    /// Replaces the key for an address.
    ///
    /// # Errors
    ///
    /// What is wrong with the text. The previous key stays in effect.
    pub fn set(&self, address: &str, text: &str) -> Result<(), String> {
        let key = text.trim();
        if key.is_empty() || !key.bytes().all(|byte| byte.is_ascii_graphic()) {
            return Err("has to hold one API key of visible characters, without spaces or a \"Bearer\" prefix".into());
        }
        self.0.write().unwrap_or_else(PoisonError::into_inner).insert(address.to_owned(), key.to_owned());
        Ok(())
    }

    /// The value of the `authorization` header for calls to an address.
    #[must_use]
    pub fn header_value(&self, address: &str) -> Option<String> {
        Some(format!("Bearer {}", self.0.read().unwrap_or_else(PoisonError::into_inner).get(address)?))
    }
}

impl fmt::Debug for ApiKeys {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_set().entries(self.0.read().unwrap_or_else(PoisonError::into_inner).keys()).finish()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_key_is_for_one_address_and_survives_an_invalid_replacement() {
        let keys = ApiKeys::default();
        keys.set("temporal:7233", "a.b.c\r\n").unwrap();
        for invalid in ["\n", "Bearer d.e.f", "one\ntwo", "schlüssel"] {
            assert!(keys.set("temporal:7233", invalid).is_err(), "{invalid:?}");
        }
        assert_eq!(keys.header_value("temporal:7233").unwrap(), "Bearer a.b.c");
        assert_eq!(keys.header_value("temporal:7234"), None);
        assert_eq!(format!("{keys:?}"), r#"{"temporal:7233"}"#);
    }
}
