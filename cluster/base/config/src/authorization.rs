//! `global.authorization`: token signing keys and permissions.

use std::{collections::BTreeMap, time::Duration};

use crate::{report::Report, section::Section};

/// How callers are authenticated and authorized.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Authorization {
    /// Files or URLs with the keys that sign tokens. Empty only if certificates have permissions.
    pub key_sources: Vec<String>,
    /// How often the key sources are fetched again.
    pub refresh: Duration,
    /// The claim of a token that lists permissions.
    pub permissions_claim: String,
    /// The format of a permission, as a regular expression; empty means `namespace:role`.
    pub permissions_pattern: String,
    /// Whom a token must be meant for.
    pub audience: Audience,
    /// The required token issuer; empty accepts any holder of a signing key.
    pub issuer: String,
    /// The permissions of callers, keyed by a name in their certificate.
    pub certificates: BTreeMap<String, Vec<String>>,
    /// The claim of a token that lists its groups.
    pub groups_claim: String,
    /// The permissions of the members of each group.
    pub groups: BTreeMap<String, Vec<String>>,
    /// An operator's external service that decides instead of the roles.
    pub external_authorizer: Option<ExternalAuthorizer>,
}

/// Whom a token must be meant for. An identity provider signs the tokens of all its services with the same keys.
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum Audience {
    /// The token names this audience.
    Named(String),
    /// This server has no name, so a token that names any audience is for another service (RFC 7519, 4.1.3).
    Unnamed,
    /// The operator accepts the tokens of every service.
    Any,
}

/// An external service that authorizes calls.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct ExternalAuthorizer {
    /// The URL to which requests are sent.
    pub url: String,
    /// The timeout of a request.
    pub timeout: Duration,
    /// How long a decision is cached.
    pub cache_ttl: Duration,
}

impl Authorization {
    /// Without an authorizer and a claim mapper, every call is allowed. Temporal configures the two separately, but
    /// either one alone protects nothing there. `fallback` applies if the section has no audience.
    pub(crate) fn read(mut section: Section<'_>, fallback: Audience, report: &mut Report) -> Option<Option<Self>> {
        let parts = ["authorizer", "claimMapper"];
        let choices = [
            ("", AuthorizerKind::Disabled),
            ("default", AuthorizerKind::Roles),
            ("external", AuthorizerKind::ExternalAuthorizer),
        ];
        let authorizer = section.choice_ignoring_case("authorizer", &choices, report);
        let mapper = section.choice_ignoring_case("claimMapper", &[("", false), ("default", true)], report);
        let mut provider = section.section("jwtKeyProvider", report)?;
        let sources = provider.texts("keySourceURIs", report);
        let refresh = provider.duration("refreshInterval", report);
        let path = provider.path("keySourceURIs");
        provider.finish_strictly(report);
        let claim = section.text("permissionsClaimName", report);
        let pattern = section.text("permissionsRegex", report);
        let audience = section.text("audience", report);
        let issuer = section.text("issuer", report);
        for (key, only) in HEADERS {
            if section.text(key, report).is_some_and(|name| !name.is_empty() && !name.eq_ignore_ascii_case(only)) {
                report.problem(section.path(key), format!("can only be {only}"));
            }
        }
        let certificates = section.section("certificatePermissions", report);
        let certificates = certificates.and_then(|section| read_permissions(section, report));
        let groups_claim = section.text("groupsClaimName", report);
        let groups = section.section("groupPermissions", report).and_then(|section| read_permissions(section, report));
        let authorizer = authorizer?;
        let external_authorizer = match authorizer {
            AuthorizerKind::ExternalAuthorizer => {
                let section = section.section("external", report);
                section.and_then(|section| ExternalAuthorizer::read(section, report)).map(Some)
            }
            AuthorizerKind::Disabled | AuthorizerKind::Roles => {
                section.refused("external", "would have no effect; set authorizer: external, or remove it", report);
                Some(None)
            }
        };
        let is_enabled = match (authorizer != AuthorizerKind::Disabled, mapper?) {
            (true, true) => true,
            (false, false) => {
                let refusal =
                    format!("would have no effect: {AUTHORIZATION_DISABLED}; set both to default, or remove this key");
                for key in [
                    "permissionsRegex",
                    "audience",
                    "issuer",
                    "certificatePermissions",
                    "groupsClaimName",
                    "groupPermissions",
                ] {
                    section.refused(key, &refusal, report);
                }
                // Temporal's container writes a refresh interval and the usual claim even if nobody asks for authorization.
                match sources.as_ref().is_some_and(|sources| !sources.is_empty()) {
                    true => report.problem(path.clone(), &refusal),
                    false => section.inert("jwtKeyProvider", AUTHORIZATION_DISABLED, report),
                }
                match claim.as_deref() {
                    Some("permissions") => section.inert("permissionsClaimName", AUTHORIZATION_DISABLED, report),
                    _ => section.refused("permissionsClaimName", &refusal, report),
                }
                false
            }
            (has_authorizer, _) => {
                let lacks = parts[usize::from(has_authorizer)];
                report.problem(section.path(lacks), HALF_CONFIGURED);
                section.finish_strictly(report);
                return None;
            }
        };
        let [audience_path, issuer_path] = ["audience", "issuer"].map(|key| section.path(key));
        section.finish_strictly(report);
        if !is_enabled {
            return Some(None);
        }
        let key_sources: Vec<String> = sources?.into_iter().map(|(_, source)| source).collect();
        let certificates = certificates?;
        if key_sources.is_empty() && certificates.is_empty() {
            report.problem(path, "is missing; a file or URL with the keys that sign tokens (a JWKS) is required");
            return None;
        }
        let (issuer, groups) = (issuer?, groups?);
        let audience = Some(audience?).filter(|name| !name.is_empty()).map_or(fallback, Audience::Named);
        if audience == Audience::Unnamed && !groups.is_empty() {
            report.problem(audience_path, GROUPS_NEED_AUDIENCE);
        } else if audience == Audience::Unnamed && !key_sources.is_empty() {
            report.notice(audience_path, "is not set: every token that names an audience (aud) is refused");
        }
        if issuer.is_empty() && !groups.is_empty() {
            report.problem(
                issuer_path,
                "is missing; groupPermissions needs it, because a group of that name may exist at any issuer",
            );
        }
        let or = |given: String, default: &str| if given.is_empty() { default.to_owned() } else { given };
        Some(Some(Self {
            key_sources,
            refresh: refresh.map(|time| if time.is_zero() { DEFAULT_REFRESH_INTERVAL } else { time })?,
            permissions_claim: or(claim?, "permissions"),
            permissions_pattern: pattern?,
            audience,
            issuer,
            certificates,
            groups_claim: or(groups_claim?, "groups"),
            groups,
            external_authorizer: external_authorizer?,
        }))
    }
}

/// The value of the `authorizer` key.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
enum AuthorizerKind {
    Disabled,
    Roles,
    ExternalAuthorizer,
}

/// Reads the permissions of each name: that of a certificate, or of a group.
fn read_permissions(mut section: Section<'_>, report: &mut Report) -> Option<BTreeMap<String, Vec<String>>> {
    let (names, mut all) = (section.names().collect::<Vec<_>>(), Some(BTreeMap::new()));
    for name in names {
        let permissions = section.texts(name, report);
        let permissions: Option<Vec<_>> =
            permissions.map(|texts| texts.into_iter().map(|(_, permission)| permission).collect());
        match (permissions, &mut all) {
            (Some(permissions), Some(all)) => _ = all.insert(name.to_owned(), permissions),
            _ => all = None,
        }
    }
    all
}

impl ExternalAuthorizer {
    fn read(mut section: Section<'_>, report: &mut Report) -> Option<Self> {
        let url = section.required_text("url", "the URL of the external authorizer", report);
        let timeout = section.duration("timeout", report);
        let cache_ttl = section.duration("remember", report);
        let path = section.path("url");
        section.finish_strictly(report);
        let url = url?;
        if !["http://", "https://"].iter().any(|scheme| url.len() > scheme.len() && url.starts_with(scheme)) {
            report.problem(path, format!("is {url:?}; a URL that begins with http:// or https:// is required"));
            return None;
        }
        let or = |time: Duration, default| if time.is_zero() { default } else { time };
        Some(Self { url, timeout: or(timeout?, DEFAULT_TIMEOUT), cache_ttl: or(cache_ttl?, DEFAULT_CACHE_TTL) })
    }
}

const AUTHORIZATION_DISABLED: &str = "without authorizer and claimMapper every caller is allowed everything";

const GROUPS_NEED_AUDIENCE: &str = "is missing; with groupPermissions, every service that a member of a group logs in to would hold a \
     token with the group's permissions; set the audience of this server's tokens, or accept that with global.allowAnyAudience: true";

const HALF_CONFIGURED: &str = "is missing; with only one of authorizer and claimMapper every caller would be allowed everything, so \
                    set both to default, or none";

/// Header names that Temporal lets operators change.
const HEADERS: [(&str, &str); 2] =
    [("authHeaderName", "authorization"), ("authExtraHeaderName", "authorization-extras")];

/// Default interval between key refreshes.
const DEFAULT_REFRESH_INTERVAL: Duration = Duration::from_secs(60);

/// Default timeout of the external authorizer.
const DEFAULT_TIMEOUT: Duration = Duration::from_secs(1);

/// Default time for which the external authorizer's decisions are cached.
const DEFAULT_CACHE_TTL: Duration = Duration::from_secs(5);

#[cfg(test)]
mod tests {
    use super::*;
    use crate::section::tests::read;

    #[test]
    fn tokens_and_their_keys() {
        let text = "{authorizer: default, claimMapper: default, audience: meridian, permissionsClaimName: may, \
                    jwtKeyProvider: {keySourceURIs: ['https://id.example/keys', ''], refreshInterval: 5m}}";
        let expected = Authorization {
            issuer: String::new(),
            key_sources: vec!["https://id.example/keys".into()],
            refresh: Duration::from_secs(300),
            permissions_claim: "may".into(),
            permissions_pattern: String::new(),
            audience: Audience::Named("meridian".into()),
            certificates: BTreeMap::new(),
            groups_claim: "groups".into(),
            groups: Default::default(),
            external_authorizer: None,
        };
        assert_eq!(read("global.authorization", text, unnamed), (Some(Some(expected)), vec![]));
    }

    #[test]
    fn certificates_and_an_external_authorizer() {
        let text = "{authorizer: external, claimMapper: default, external: {url: 'https://opa.example/allow', timeout: \
                    300ms}, certificatePermissions: {billing.example: ['orders:write', 'bills:read'], ops: \
                    ['temporal-system:admin']}}";
        let (authorization, lines) = read("global.authorization", text, unnamed);
        assert_eq!(lines, Vec::<String>::new());
        let authorization = authorization.flatten().unwrap();
        assert_eq!(authorization.certificates["billing.example"], ["orders:write", "bills:read"]);
        let external_authorizer = ExternalAuthorizer {
            url: "https://opa.example/allow".into(),
            timeout: Duration::from_millis(300),
            cache_ttl: Duration::from_secs(5),
        };
        assert_eq!(authorization.external_authorizer, Some(external_authorizer));
    }

    #[test]
    fn an_external_authorizer_needs_its_url() {
        let check = |external: &str, expected: &str| {
            let text = format!(
                "{{authorizer: external, claimMapper: default, external: {external}, jwtKeyProvider: {{keySourceURIs: [k]}}, audience: m}}"
            );
            check(&text, expected);
        };
        check("", "! global.authorization.external.url: is missing; the URL of the external authorizer is required");
        check(
            "{url: opa}",
            "! global.authorization.external.url: is \"opa\"; a URL that begins with http:// or https:// is required",
        );
        super::tests::check(
            "{external: {url: 'http://a'}}",
            "! global.authorization.external: would have no effect; set authorizer: external, or remove it",
        );
    }

    #[test]
    fn authorization_is_disabled_by_default() {
        check("{}", "");
        check("{jwtKeyProvider: {keySourceURIs: }, authorizer: '', claimMapper: ''}", "");
        // Temporal's container writes this when no environment variable is set.
        check(
            "{jwtKeyProvider: {keySourceURIs: , refreshInterval: 1m}, permissionsClaimName: permissions, \
             authorizer: , claimMapper: }",
            &format!(
                "~ global.authorization.jwtKeyProvider: has no effect: {AUTHORIZATION_DISABLED}\n\
                 ~ global.authorization.permissionsClaimName: has no effect: {AUTHORIZATION_DISABLED}"
            ),
        );
    }

    #[test]
    fn what_would_protect_nothing_is_refused() {
        check("{authorizer: default}", &format!("! global.authorization.claimMapper: {HALF_CONFIGURED}"));
        check("{claimMapper: default}", &format!("! global.authorization.authorizer: {HALF_CONFIGURED}"));
        check(
            "{authorizer: default, claimMapper: default}",
            "! global.authorization.jwtKeyProvider.keySourceURIs: is missing; a file or URL with the keys that sign \
             tokens (a JWKS) is required",
        );
        check("{authorizr: default}", "! global.authorization.authorizr: is not a known key; is authorizer meant?");
        check("{authHeaderName: x-token}", "! global.authorization.authHeaderName: can only be authorization");
    }

    #[test]
    fn a_key_of_authorization_that_is_off_is_refused() {
        let keys = [
            "jwtKeyProvider: {keySourceURIs: [k]}",
            "permissionsClaimName: may",
            "audience: a",
            "issuer: i",
            "certificatePermissions: {ops: ['a:read']}",
            "groupPermissions: {ops: ['a:read']}",
        ];
        for key in keys {
            let (_, lines) = read("global.authorization", &format!("{{{key}}}"), unnamed);
            assert!(matches!(&lines[..], [line] if line.starts_with('!') && line.contains("no effect")), "{lines:?}");
        }
    }

    #[test]
    fn groups_need_an_audience_and_an_issuer() {
        let refused = |keys: &str, fallback: Audience| {
            let text = format!(
                "{{authorizer: default, claimMapper: default, jwtKeyProvider: {{keySourceURIs: [k]}}, groupPermissions: {{g: ['a:read']}}, {keys}}}"
            );
            let (_, lines) = read("a", &text, |section, report| Authorization::read(section, fallback, report));
            Vec::from_iter(lines.iter().filter_map(|line| Some(line.split_once(':')?.0.to_owned())))
        };
        assert_eq!(refused("", Audience::Unnamed), ["! a.audience", "! a.issuer"]);
        assert_eq!(refused("issuer: i", Audience::Unnamed), ["! a.audience"]);
        assert_eq!(refused("audience: m", Audience::Unnamed), ["! a.issuer"]);
        assert_eq!(refused("audience: m, issuer: i", Audience::Unnamed), [""; 0]);
        assert_eq!(refused("issuer: i", Audience::Any), [""; 0]);
    }

    fn unnamed(section: Section<'_>, report: &mut Report) -> Option<Option<Authorization>> {
        Authorization::read(section, Audience::Unnamed, report)
    }

    #[track_caller]
    fn check(text: &str, expected: &str) {
        assert_eq!(read("global.authorization", text, unnamed).1.join("\n"), expected, "{text}");
    }
}
