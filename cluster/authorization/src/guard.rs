//! Tells callers by their tokens and certificates, and knows which keys count.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use config::{Authorization, Problem};

use crate::{
    claims::{Caller, Claims},
    keys::Keys,
    permissions::Form,
    signatures,
    token::{Read, Refusal, Rules},
};

/// Tells callers by their tokens and certificates. Clones share everything.
#[derive(Clone, Debug)]
pub struct Guard {
    rules: Arc<Rules>,
    state: Arc<Mutex<State>>,
    sources: Arc<[String]>,
    refresh: Duration,
    /// What names in certificates allow.
    certificates: Arc<BTreeMap<String, Arc<Claims>>>,
}

#[derive(Debug, Default)]
struct State {
    /// What each source answered last, and when.
    answers: Vec<(Keys, i64)>,
    keys: Arc<Keys>,
    /// Tokens that were read, and until when they count.
    known: BTreeMap<Box<str>, (Arc<Claims>, i64)>,
    /// When the sources were asked last.
    asked: i64,
    /// Whether a token has named a key that is not known.
    wants_keys: bool,
}

/// A source of keys that is to be asked.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Wanted {
    /// Its place among the sources.
    pub source: usize,
    /// Where it is: a path, or a URL that begins with `file://`, `http://` or `https://`.
    pub address: String,
}

impl Guard {
    /// A guard that knows no keys yet.
    ///
    /// # Errors
    ///
    /// [`Problem`], if the pattern of permissions or the permission of a certificate cannot be used.
    pub fn new(config: &Authorization) -> Result<Self, Problem> {
        signatures::install();
        let form = Form::new(&config.permissions_pattern);
        let form = form.map_err(|text| Problem::new("global.authorization.permissionsRegex", text))?;
        let mut certificates = BTreeMap::new();
        for (name, permissions) in &config.certificates {
            let mut claims = Claims::of(name.clone());
            if let Some(wrong) = permissions.iter().find(|permission| !form.grant(permission, &mut claims)) {
                let path = format!("global.authorization.certificatePermissions.{name}");
                return Err(Problem::new(&path, format!("{wrong:?} is no permission; write one as orders:read")));
            }
            certificates.insert(name.clone(), Arc::new(claims));
        }
        let rules = Rules {
            audience: config.audience.clone(),
            issuer: config.issuer.clone(),
            permissions: config.permissions_claim.clone(),
            form,
        };
        let state = State { answers: vec![Default::default(); config.key_sources.len()], ..State::default() };
        Ok(Self {
            rules: Arc::new(rules),
            state: Arc::new(Mutex::new(state)),
            sources: config.key_sources.clone().into(),
            refresh: config.refresh,
            certificates: Arc::new(certificates),
        })
    }

    /// What a caller may do. `header` is that of its call, and `names` are those in its certificate; `now` is in seconds
    /// since 1970.
    ///
    /// # Errors
    ///
    /// Why its token does not count, whatever its certificate allows, or that it showed neither.
    pub fn caller(&self, header: Option<&str>, names: &[String], now: i64) -> Result<Caller, Refusal> {
        let mut shown: Vec<_> = names.iter().filter_map(|name| self.certificates.get(name)).cloned().collect();
        match self.claims(header, now) {
            Ok(claims) => shown.insert(0, claims),
            Err(Refusal::Missing) if !shown.is_empty() => {}
            Err(refusal) => return Err(refusal),
        }
        Ok(Caller(shown))
    }

    /// What the bearer of a token may do.
    fn claims(&self, header: Option<&str>, now: i64) -> Result<Arc<Claims>, Refusal> {
        let token = bearer(header.unwrap_or_default()).ok_or(Refusal::Missing)?;
        let mut state = self.lock();
        if let Some((claims, until)) = state.known.get(token) {
            if now < *until {
                return Ok(claims.clone());
            }
            state.known.remove(token);
        }
        let keys = state.keys.clone();
        // Others need not wait until the signature is checked.
        drop(state);
        match self.rules.read(token, &keys, now) {
            Ok(Read { claims, until }) => {
                let claims = Arc::new(claims);
                self.lock().remember(token, claims.clone(), until, now);
                Ok(claims)
            }
            Err(Refusal::UnknownKey) => Err(self.lock().want_keys(now)),
            Err(refusal) => Err(refusal),
        }
    }

    /// The sources that are to be asked now.
    #[must_use]
    pub fn wanted(&self, now: i64) -> Vec<Wanted> {
        let mut state = self.lock();
        if !state.wants_keys && now < state.asked.saturating_add(seconds(self.refresh)) {
            return Vec::new();
        }
        (state.asked, state.wants_keys) = (now, false);
        let wanted = |(source, address): (usize, &String)| Wanted { source, address: address.clone() };
        self.sources.iter().enumerate().map(wanted).collect()
    }

    /// A source has answered, or could not be asked. Its last good answer counts for [`KEPT`] after that.
    ///
    /// # Errors
    ///
    /// What is wrong.
    pub fn on_answer(&self, source: usize, answer: Result<Vec<u8>, String>, now: i64) -> Result<(), String> {
        let read = answer.and_then(|text| Keys::parse(&text));
        let mut state = self.lock();
        let (result, news) = match read {
            // Its keys were withdrawn. That counts, and is worth a warning.
            Ok(keys) if keys.is_empty() => (Err(NO_KEYS.to_owned()), Some((keys, now))),
            Ok(keys) => (Ok(()), Some((keys, now))),
            Err(problem) => (Err(problem), None),
        };
        if let Some(last) = state.answers.get_mut(source) {
            match news {
                Some(news) => *last = news,
                None if last.1 + seconds(KEPT) <= now => *last = (Keys::default(), last.1),
                None => {}
            }
        }
        state.keys = Arc::new(Keys::joined(state.answers.iter().map(|(keys, _)| keys)));
        // A token may be signed by a key that does not count any more.
        state.known.clear();
        result
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

const NO_KEYS: &str = "has no RSA, EC or Ed25519 key with a kid for signatures, so none of its earlier keys counts";

impl State {
    fn remember(&mut self, token: &str, claims: Arc<Claims>, until: i64, now: i64) {
        if MOST_KNOWN <= self.known.len() {
            self.known.retain(|_, (_, until)| now < *until);
        }
        if MOST_KNOWN <= self.known.len() {
            self.known.clear();
        }
        self.known.insert(token.into(), (claims, until));
    }

    /// A token names a key that is not known: perhaps it is new. Whoever makes up ids of keys does not have the sources
    /// asked all the time.
    fn want_keys(&mut self, now: i64) -> Refusal {
        if now < self.asked + seconds(PAUSE) {
            return Refusal::UnknownKey;
        }
        self.wants_keys = true;
        Refusal::KeyIsAwaited
    }
}

/// The token in a header `Bearer TOKEN`.
fn bearer(header: &str) -> Option<&str> {
    let (scheme, token) = header.trim().split_once(' ')?;
    scheme.eq_ignore_ascii_case("bearer").then(|| token.trim_start())
}

fn seconds(time: Duration) -> i64 {
    i64::try_from(time.as_secs()).unwrap_or(i64::MAX)
}

/// For how long the keys of a source count that does not answer.
const KEPT: Duration = Duration::from_secs(24 * 3600);

/// The sources are asked at most this often because of keys that are not known.
const PAUSE: Duration = Duration::from_secs(10);

/// Tokens that are remembered.
const MOST_KNOWN: usize = 10_000;

#[cfg(test)]
#[path = "guard_tests.rs"]
mod tests;
