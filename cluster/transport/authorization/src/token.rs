//! Token validation: signature, issuer, audience and validity period.

use std::{collections::BTreeMap, sync::Arc};

use config::Audience;
use jsonwebtoken::{Validation, decode, decode_header};
use serde::Deserialize;
use serde_json::{Map, Number, Value};

use crate::{claims::Claims, keys::Keys, permissions::PermissionFormat};

/// Why a token is rejected.
#[derive(Clone, Copy, Debug, Eq, PartialEq, thiserror::Error)]
pub enum Refusal {
    /// The call has no token.
    #[error("the call has no token; send one in the header authorization, as \"Bearer TOKEN\"")]
    Missing,
    /// The token is not a JWT, or its signature algorithm is not accepted.
    #[error("the token is not a signed JWT")]
    Malformed,
    /// The token exceeds the maximum length.
    #[error("the token is too long")]
    TooLong,
    /// The token names no key.
    #[error("the token does not name its key (kid)")]
    NoKey,
    /// The token's key is unknown.
    #[error("the key of the token is not known, or not any more")]
    UnknownKey,
    /// The token's key is unknown, and the key sources are about to be fetched.
    #[error("the key of the token is not known yet; try again")]
    KeyIsAwaited,
    /// The token was not signed by the key, or not with an algorithm allowed for it.
    #[error("the signature of the token is wrong")]
    Signature,
    /// The token has expired.
    #[error("the token has expired")]
    Expired,
    /// The token is not valid yet.
    #[error("the token is not valid yet")]
    Early,
    /// The token is for another service.
    #[error("the token is for another audience")]
    Audience,
    /// The token is for some service, and this server does not know whether it is that service.
    #[error(
        "the token names an audience, and this server has none: set global.authorization.audience, or global.allowAnyAudience"
    )]
    NoOwnAudience,
    /// The token is from another issuer.
    #[error("the token is from another issuer")]
    Issuer,
    /// The token has no subject.
    #[error("the token has no subject (sub)")]
    NoSubject,
}

/// The requirements for a valid token.
#[derive(Clone, Debug)]
pub(crate) struct Rules {
    pub(crate) audience: Audience,
    /// The required issuer; empty accepts any holder of a signing key.
    pub(crate) issuer: String,
    /// The claim with the permissions.
    pub(crate) permissions: String,
    pub(crate) permission_format: PermissionFormat,
    /// The claim with the groups.
    pub(crate) groups_claim: String,
    /// The roles of each group.
    pub(crate) groups: BTreeMap<String, Arc<Claims>>,
    /// Whether an external authorizer needs all claims.
    pub(crate) keeps_claims: bool,
}

/// The claims of a verified token, and its expiry in seconds since the Unix epoch.
pub(crate) struct VerifiedToken {
    pub(crate) claims: Claims,
    pub(crate) expires_at: i64,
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
    /// Verifies a token at the time `now`.
    pub(crate) fn verify(&self, token: &str, keys: &Keys, now: i64) -> Result<VerifiedToken, Refusal> {
        if MAX_TOKEN_LEN < token.len() {
            return Err(Refusal::TooLong);
        }
        let header = decode_header(token).map_err(|_| Refusal::Malformed)?;
        let key = keys.get(&header.kid.ok_or(Refusal::NoKey)?).ok_or(Refusal::UnknownKey)?;
        if !key.algorithms.contains(&header.alg) {
            return Err(Refusal::Signature);
        }
        let mut signed = Validation::new(header.alg);
        // The library would read the system clock.
        (signed.validate_exp, signed.validate_nbf, signed.validate_aud) = (false, false, false);
        signed.required_spec_claims.clear();
        let all = decode::<Value>(token, &key.key, &signed).map_err(|_| Refusal::Signature)?.claims;
        let body = Body::deserialize(&all).map_err(|_| Refusal::Signature)?;
        let expires_at = self.check(&body, now)?;
        let Some(Value::String(subject)) = body.sub else { return Err(Refusal::NoSubject) };
        let mut claims = self.claims(subject, &body.rest);
        claims.json = self.keeps_claims.then(|| all.to_string().into());
        Ok(VerifiedToken { claims, expires_at })
    }

    /// Checks the token's validity period, issuer and audience. Returns its expiry.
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
        let named = body.aud.as_ref().map(one_or_many).unwrap_or_default();
        match &self.audience {
            Audience::Named(own) if !named.iter().any(|it| it.as_str() == Some(own)) => Err(Refusal::Audience),
            Audience::Unnamed if !named.is_empty() => Err(Refusal::NoOwnAudience),
            Audience::Named(_) | Audience::Unnamed | Audience::Any => Ok(until),
        }
    }

    fn claims(&self, subject: String, rest: &Map<String, Value>) -> Claims {
        let mut claims = Claims::new(subject);
        let permissions = rest.get(&self.permissions).and_then(Value::as_array);
        for permission in permissions.into_iter().flatten() {
            let is_read = permission.as_str().is_some_and(|text| self.permission_format.grant(text, &mut claims));
            if !is_read {
                tracing::debug!(subject = claims.subject, %permission, "ignoring a permission that cannot be parsed");
            }
        }
        let groups = rest.get(&self.groups_claim).map(one_or_many);
        for group in groups.into_iter().flatten().filter_map(|group| self.groups.get(group.as_str()?)) {
            claims.extend(group);
        }
        claims
    }
}

/// The values of a claim. Issuers may write a single value without a list.
fn one_or_many(claim: &Value) -> &[Value] {
    claim.as_array().map_or(std::slice::from_ref(claim), Vec::as_slice)
}

/// Converts a token's timestamp to whole seconds.
fn seconds(time: &Number) -> Result<i64, Refusal> {
    let whole = || time.to_string().split('.').next().and_then(|whole| whole.parse().ok());
    time.as_i64().or_else(whole).ok_or(Refusal::Malformed)
}

/// Allowed clock skew, in seconds.
const LEEWAY: i64 = 10;

/// Maximum length of a token, in bytes.
const MAX_TOKEN_LEN: usize = 32 << 10;
