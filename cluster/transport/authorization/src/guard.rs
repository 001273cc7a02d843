//! Authenticates callers by their tokens and certificates, and tracks the valid signing keys.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use config::{Authorization, Problem};

use crate::{
    claims::{Caller, Claims},
    keys::Keys,
    permissions::PermissionFormat,
    signatures,
    token::{Refusal, Rules, VerifiedToken},
};

/// Authenticates callers by their tokens and certificates. Clones share state.
#[derive(Clone, Debug)]
pub struct Guard {
    rules: Arc<Rules>,
    state: Arc<Mutex<State>>,
    sources: Arc<[String]>,
    refresh: Duration,
    /// The permissions of each certificate name.
    certificates: Arc<BTreeMap<String, Arc<Claims>>>,
}

#[derive(Debug, Default)]
struct State {
    /// The keys last fetched from each source, and when.
    fetched: Vec<(Keys, i64)>,
    keys: Arc<Keys>,
    /// Cache of verified tokens, with their expiry times.
    token_cache: BTreeMap<Box<str>, (Arc<Claims>, i64)>,
    /// When the keys were last requested from the sources.
    last_fetch: i64,
    /// Whether a token has named an unknown key.
    needs_refresh: bool,
}

/// A key source that is due to be fetched.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct KeyFetch {
    /// The index of the source.
    pub source: usize,
    /// A path, or a URL that begins with `file://`, `http://` or `https://`.
    pub address: String,
}

impl Guard {
    /// Creates a guard that has no keys yet.
    ///
    /// # Errors
    ///
    /// [`Problem`], if the permissions pattern or a permission of a certificate or a group is invalid.
    pub fn new(config: &Authorization) -> Result<Self, Problem> {
        signatures::install();
        let permission_format = PermissionFormat::new(&config.permissions_pattern);
        let permission_format =
            permission_format.map_err(|text| Problem::new("global.authorization.permissionsRegex", text))?;
        let certificates = claims_by_name("certificatePermissions", &config.certificates, &permission_format)?;
        let rules = Rules {
            audience: config.audience.clone(),
            issuer: config.issuer.clone(),
            permissions: config.permissions_claim.clone(),
            groups_claim: config.groups_claim.clone(),
            groups: claims_by_name("groupPermissions", &config.groups, &permission_format)?,
            keeps_claims: config.external_authorizer.is_some(),
            permission_format,
        };
        let state = State { fetched: vec![Default::default(); config.key_sources.len()], ..State::default() };
        Ok(Self {
            rules: Arc::new(rules),
            state: Arc::new(Mutex::new(state)),
            sources: config.key_sources.clone().into(),
            refresh: config.refresh,
            certificates: Arc::new(certificates),
        })
    }

    /// Authenticates a caller. `header` is the call's authorization header, `names` are the names in the caller's
    /// certificate, and `now` is in seconds since the Unix epoch.
    ///
    /// # Errors
    ///
    /// The token is invalid, whatever the certificate allows, or the caller presented neither.
    pub fn caller(&self, header: Option<&str>, names: &[String], now: i64) -> Result<Caller, Refusal> {
        let mut presented: Vec<_> = names.iter().filter_map(|name| self.certificates.get(name)).cloned().collect();
        match self.claims(header, now) {
            Ok(claims) => presented.insert(0, claims),
            Err(Refusal::Missing) if !presented.is_empty() => {}
            Err(refusal) => return Err(refusal),
        }
        Ok(Caller(presented))
    }

    /// Returns the claims of a bearer token.
    fn claims(&self, header: Option<&str>, now: i64) -> Result<Arc<Claims>, Refusal> {
        let token = bearer(header.unwrap_or_default()).ok_or(Refusal::Missing)?;
        let mut state = self.lock();
        if let Some((claims, expires_at)) = state.token_cache.get(token) {
            if now < *expires_at {
                return Ok(claims.clone());
            }
            state.token_cache.remove(token);
        }
        let keys = state.keys.clone();
        // Release the lock while the signature is verified.
        drop(state);
        self.verify_and_cache(token, &keys, now)
    }

    /// Verifies a token with `keys`, and caches it if they are still the current keys.
    fn verify_and_cache(&self, token: &str, keys: &Arc<Keys>, now: i64) -> Result<Arc<Claims>, Refusal> {
        match self.rules.verify(token, keys, now) {
            Ok(VerifiedToken { claims, expires_at }) => {
                let claims = Arc::new(claims);
                let mut state = self.lock();
                // A fetch may have withdrawn the token's key in the meantime.
                if Arc::ptr_eq(&state.keys, keys) {
                    state.cache_token(token, claims.clone(), expires_at, now);
                }
                Ok(claims)
            }
            Err(Refusal::UnknownKey) => Err(self.lock().request_refresh(now)),
            Err(refusal) => Err(refusal),
        }
    }

    /// Returns the key sources to fetch now.
    #[must_use]
    pub fn due_fetches(&self, now: i64) -> Vec<KeyFetch> {
        let mut state = self.lock();
        if !state.needs_refresh && now < state.last_fetch.saturating_add(seconds(self.refresh)) {
            return Vec::new();
        }
        (state.last_fetch, state.needs_refresh) = (now, false);
        let to_fetch = |(source, address): (usize, &String)| KeyFetch { source, address: address.clone() };
        self.sources.iter().enumerate().map(to_fetch).collect()
    }

    /// Handles the result of fetching a source. If fetches fail, its last good keys stay valid for [`MAX_KEY_STALENESS`].
    ///
    /// # Errors
    ///
    /// What is wrong with the source or its response.
    pub fn on_fetched(&self, source: usize, response: Result<Vec<u8>, String>, now: i64) -> Result<(), String> {
        let read = response.and_then(|text| Keys::parse(&text));
        let mut state = self.lock();
        let (result, update) = match read {
            // The source's keys were withdrawn. That takes effect, and deserves a warning.
            Ok(keys) if keys.is_empty() => (Err(NO_KEYS.to_owned()), Some((keys, now))),
            Ok(keys) => (Ok(()), Some((keys, now))),
            Err(problem) => (Err(problem), None),
        };
        if let Some(last) = state.fetched.get_mut(source) {
            match update {
                Some(update) => *last = update,
                None if last.1 + seconds(MAX_KEY_STALENESS) <= now => *last = (Keys::default(), last.1),
                None => {}
            }
        }
        state.keys = Arc::new(Keys::merged(state.fetched.iter().map(|(keys, _)| keys)));
        // A cached token may be signed by a key that was withdrawn.
        state.token_cache.clear();
        result
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Parses the permissions of each name in a key of the configuration.
fn claims_by_name(
    key: &str,
    configured: &BTreeMap<String, Vec<String>>,
    format: &PermissionFormat,
) -> Result<BTreeMap<String, Arc<Claims>>, Problem> {
    let mut all = BTreeMap::new();
    for (name, permissions) in configured {
        let mut claims = Claims::new(name.clone());
        if let Some(wrong) = permissions.iter().find(|permission| !format.grant(permission, &mut claims)) {
            let path = format!("global.authorization.{key}.{name}");
            return Err(Problem::new(&path, format!("{wrong:?} is not a permission; write one as orders:read")));
        }
        all.insert(name.clone(), Arc::new(claims));
    }
    Ok(all)
}

const NO_KEYS: &str = "has no RSA, EC or Ed25519 signing key with a kid, so all of its earlier keys are withdrawn";

impl State {
    fn cache_token(&mut self, token: &str, claims: Arc<Claims>, until: i64, now: i64) {
        if MAX_CACHED_TOKENS <= self.token_cache.len() {
            self.token_cache.retain(|_, (_, until)| now < *until);
        }
        if MAX_CACHED_TOKENS <= self.token_cache.len() {
            self.token_cache.clear();
        }
        self.token_cache.insert(token.into(), (claims, until));
    }

    /// Requests a refresh because a token names an unknown key, which may be new. Rate-limited, so that made-up key ids
    /// cannot cause constant fetching.
    fn request_refresh(&mut self, now: i64) -> Refusal {
        if now < self.last_fetch + seconds(MIN_REFRESH_INTERVAL) {
            return Refusal::UnknownKey;
        }
        self.needs_refresh = true;
        Refusal::KeyIsAwaited
    }
}

/// Extracts the token from a `Bearer TOKEN` header.
fn bearer(header: &str) -> Option<&str> {
    let (scheme, token) = header.trim().split_once(' ')?;
    scheme.eq_ignore_ascii_case("bearer").then(|| token.trim_start())
}

fn seconds(time: Duration) -> i64 {
    i64::try_from(time.as_secs()).unwrap_or(i64::MAX)
}

/// How long the keys of an unavailable source stay valid.
const MAX_KEY_STALENESS: Duration = Duration::from_secs(24 * 3600);

/// Minimum interval between fetches caused by unknown keys.
const MIN_REFRESH_INTERVAL: Duration = Duration::from_secs(10);

/// Maximum number of cached tokens.
const MAX_CACHED_TOKENS: usize = 10_000;

#[cfg(test)]
#[path = "guard_tests.rs"]
mod tests;
