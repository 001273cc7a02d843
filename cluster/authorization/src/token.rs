//! A token: who signed it, for whom, and when it counts.

use jsonwebtoken::{Validation, decode, decode_header};
use serde::Deserialize;
use serde_json::{Map, Number, Value};

use crate::{claims::Claims, keys::Keys, permissions::Form};

/// Why a token does not count.
#[derive(Clone, Copy, Debug, Eq, PartialEq, thiserror::Error)]
pub enum Refusal {
    /// There is none.
    #[error("the call has no token; send one in the header authorization, as \"Bearer TOKEN\"")]
    Missing,
    /// It is no token, or not signed in a way that is accepted.
    #[error("the token is not a signed JWT")]
    Malformed,
    /// It is longer than any useful one.
    #[error("the token is too long")]
    TooLong,
    /// It names no key.
    #[error("the token does not name its key (kid)")]
    NoKey,
    /// Its key is not known.
    #[error("the key of the token is not known, or not any more")]
    UnknownKey,
    /// Its key is not known, and the sources are about to be asked.
    #[error("the key of the token is not known yet; try again")]
    KeyIsAwaited,
    /// The key did not sign it, or not in this way.
    #[error("the signature of the token is wrong")]
    Signature,
    /// Its time is over.
    #[error("the token has expired")]
    Expired,
    /// Its time has not begun.
    #[error("the token does not count yet")]
    Early,
    /// It is for another service.
    #[error("the token is for another audience")]
    Audience,
    /// It is from another issuer.
    #[error("the token is from another issuer")]
    Issuer,
    /// It does not say who its bearer is.
    #[error("the token does not say who its bearer is (sub)")]
    NoSubject,
}

/// What tokens have to be like.
#[derive(Clone, Debug)]
pub(crate) struct Rules {
    /// For whom they are; empty: for anybody.
    pub(crate) audience: String,
    /// From whom they are; empty: from whoever has a key.
    pub(crate) issuer: String,
    /// The claim with the permissions.
    pub(crate) permissions: String,
    pub(crate) form: Form,
}

/// What a token says, and until when, in seconds since 1970.
pub(crate) struct Read {
    pub(crate) claims: Claims,
    pub(crate) until: i64,
}

#[derive(Deserialize)]
struct Body {
    sub: Option<Value>,
    iss: Option<Value>,
    aud: Option<Value>,
    exp: Option<Number>,
    nbf: Option<Number>,
    iat: Option<Number>,
    #[serde(flatten)]
    rest: Map<String, Value>,
}

impl Rules {
    /// Read a token at a time.
    pub(crate) fn read(&self, token: &str, keys: &Keys, now: i64) -> Result<Read, Refusal> {
        if LONGEST < token.len() {
            return Err(Refusal::TooLong);
        }
        let header = decode_header(token).map_err(|_| Refusal::Malformed)?;
        let key = keys.get(&header.kid.ok_or(Refusal::NoKey)?).ok_or(Refusal::UnknownKey)?;
        if !key.algorithms.contains(&header.alg) {
            return Err(Refusal::Signature);
        }
        let mut signed = Validation::new(header.alg);
        // The library would ask the system for the time.
        (signed.validate_exp, signed.validate_nbf, signed.validate_aud) = (false, false, false);
        signed.required_spec_claims.clear();
        let body = decode::<Body>(token, &key.key, &signed).map_err(|_| Refusal::Signature)?.claims;
        let until = self.check(&body, now)?;
        let Some(Value::String(subject)) = body.sub else { return Err(Refusal::NoSubject) };
        Ok(Read { claims: self.claims(subject, &body.rest), until })
    }

    /// Whether the token counts now and here. Answers until when.
    fn check(&self, body: &Body, now: i64) -> Result<i64, Refusal> {
        let until = body.exp.as_ref().map_or(Ok(i64::MAX), seconds)?;
        if until.saturating_add(LEEWAY) <= now {
            return Err(Refusal::Expired);
        }
        for begin in [&body.nbf, &body.iat].into_iter().flatten() {
            if now + LEEWAY < seconds(begin)? {
                return Err(Refusal::Early);
            }
        }
        if !self.issuer.is_empty() && body.iss.as_ref().and_then(Value::as_str) != Some(&self.issuer) {
            return Err(Refusal::Issuer);
        }
        let is_for_us = |audience: &Value| audience.as_str() == Some(&self.audience);
        let is_meant = match &body.aud {
            _ if self.audience.is_empty() => true,
            Some(Value::Array(all)) => all.iter().any(is_for_us),
            one => one.as_ref().is_some_and(is_for_us),
        };
        if is_meant { Ok(until) } else { Err(Refusal::Audience) }
    }

    fn claims(&self, subject: String, rest: &Map<String, Value>) -> Claims {
        let mut claims = Claims::of(subject);
        let permissions = rest.get(&self.permissions).and_then(Value::as_array);
        for permission in permissions.into_iter().flatten() {
            let is_read = permission.as_str().is_some_and(|text| self.form.grant(text, &mut claims));
            if !is_read {
                tracing::debug!(subject = claims.subject, %permission, "a permission is not understood, and gives nothing");
            }
        }
        claims
    }
}

/// A time in a token, without fractions of a second.
fn seconds(time: &Number) -> Result<i64, Refusal> {
    let whole = || time.to_string().split('.').next().and_then(|whole| whole.parse().ok());
    time.as_i64().or_else(whole).ok_or(Refusal::Malformed)
}

/// Clocks may differ by so many seconds.
const LEEWAY: i64 = 10;

/// Bytes of the longest token.
const LONGEST: usize = 32 << 10;
