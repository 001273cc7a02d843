//! What the bearer of a token may do.

use std::{collections::BTreeMap, fmt, sync::Arc};

/// A role that a call requires or a token grants. Multiple granted roles are combined.
#[derive(Clone, Copy, Debug, Default, Eq, Ord, PartialEq, PartialOrd)]
pub struct Role(u8);

impl Role {
    /// Temporal grants this to workers, but it allows nothing by itself: a worker needs [`Self::WRITER`].
    pub const WORKER: Self = Self(1);
    /// May read.
    pub const READER: Self = Self(2);
    /// May read, write and process tasks.
    pub const WRITER: Self = Self(4);
    /// May do everything.
    pub const ADMIN: Self = Self(8);

    /// May do what [`Self::WRITER`] may, but only through Temporal's API. It is not ordered among the others.
    const APPLICATION: Self = Self(16);

    const NAMES: [(&'static str, Self); 5] = [
        ("worker", Self::WORKER),
        ("read", Self::READER),
        ("write", Self::WRITER),
        ("admin", Self::ADMIN),
        ("application", Self::APPLICATION),
    ];

    /// Parses the role name of a permission. Returns `None` for an unknown role.
    pub(crate) fn from_name(name: &str) -> Option<Self> {
        Self::NAMES.into_iter().find(|(known, _)| known.eq_ignore_ascii_case(name)).map(|(_, role)| role)
    }

    fn union(self, other: Self) -> Self {
        Self(self.0 | other.0)
    }

    /// Whether these roles allow a method that needs another.
    fn allows(self, needed: Self, api: Api) -> bool {
        let ordered = Self(self.0 & !Self::APPLICATION.0);
        let is_application = self != ordered && api == Api::Temporal;
        needed <= ordered || is_application && needed <= Self::WRITER
    }
}

/// Whom a method is for.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Api {
    /// It is part of Temporal's public API, which applications use.
    Temporal,
    /// It is for operators and other clusters.
    Meridian,
}

impl fmt::Display for Role {
    /// Formats the role as in permissions. Multiple roles are joined with `+`.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let has: Vec<_> = Self::NAMES.iter().filter(|(_, role)| self.0 & role.0 != 0).map(|(name, _)| *name).collect();
        f.write_str(&has.join("+"))
    }
}

/// A caller that presented a token, a certificate, or both. It may do whatever any of them allows.
#[derive(Clone, Debug, Default)]
pub struct Caller(pub(crate) Vec<Arc<Claims>>);

impl Caller {
    /// The subject of the caller's token, or else of its certificate.
    #[must_use]
    pub fn subject(&self) -> &str {
        self.0.first().map_or("", |claims| &claims.subject)
    }

    /// Whether the caller has the required role, in a namespace or cluster-wide.
    #[must_use]
    pub fn may(&self, needed: Role, namespace: Option<&str>) -> bool {
        self.may_call(Api::Meridian, needed, namespace)
    }

    /// Like [`Self::may`], for a method of this API.
    #[must_use]
    pub fn may_call(&self, api: Api, needed: Role, namespace: Option<&str>) -> bool {
        self.0.iter().any(|claims| claims.roles_in(namespace).allows(needed, api))
    }

    /// Whether `application` is the only role that the caller has anywhere.
    #[must_use]
    pub fn is_only_application(&self) -> bool {
        let roles = self.0.iter().flat_map(|claims| claims.namespaces.values().chain([&claims.cluster]));
        roles.fold(Role::default(), |all, role| all.union(*role)) == Role::APPLICATION
    }

    /// All claims of the caller's verified token, as JSON; `None` without a token, or if they are not kept.
    #[must_use]
    pub fn token_claims(&self) -> Option<Arc<str>> {
        self.0.first()?.json.clone()
    }
}

/// A caller's identity and roles.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub struct Claims {
    /// The token's subject.
    pub subject: String,
    /// The cluster-wide role, which applies in every namespace.
    cluster: Role,
    namespaces: BTreeMap<String, Role>,
    /// The body of the token, for an external authorizer.
    pub(crate) json: Option<Arc<str>>,
}

impl Claims {
    /// Creates claims without any role.
    pub(crate) fn new(subject: String) -> Self {
        Self { subject, ..Self::default() }
    }

    /// Grants a role in a namespace, or cluster-wide if the namespace is [`CLUSTER`].
    pub(crate) fn grant(&mut self, namespace: &str, role: Role) {
        let has = if namespace == CLUSTER {
            &mut self.cluster
        } else {
            self.namespaces.entry(namespace.to_owned()).or_default()
        };
        *has = has.union(role);
    }

    /// Whether the caller has the required role, in a namespace or cluster-wide.
    #[must_use]
    pub fn may(&self, needed: Role, namespace: Option<&str>) -> bool {
        self.roles_in(namespace).allows(needed, Api::Meridian)
    }

    /// Adds the roles of a group.
    pub(crate) fn extend(&mut self, group: &Self) {
        self.cluster = self.cluster.union(group.cluster);
        group.namespaces.iter().for_each(|(namespace, role)| self.grant(namespace, *role));
    }

    fn roles_in(&self, namespace: Option<&str>) -> Role {
        self.cluster.union(namespace.and_then(|namespace| self.namespaces.get(namespace)).copied().unwrap_or_default())
    }
}

/// Stands for the whole cluster in permissions. Temporal reserves the name.
const CLUSTER: &str = "temporal-system";

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn roles_apply_only_where_granted() {
        let mut claims = Claims::new("somebody".into());
        claims.grant("orders", Role::WRITER);
        claims.grant("bills", Role::WORKER);
        claims.grant("bills", Role::READER);
        let check = |needed, namespace, expected| assert_eq!(claims.may(needed, namespace), expected, "{namespace:?}");
        check(Role::READER, Some("orders"), true);
        check(Role::WRITER, Some("orders"), true);
        check(Role::ADMIN, Some("orders"), false);
        check(Role::READER, Some("bills"), true);
        check(Role::WRITER, Some("bills"), false);
        check(Role::READER, Some("other"), false);
        check(Role::READER, None, false);
    }

    #[test]
    fn a_cluster_role_applies_in_every_namespace() {
        let mut claims = Claims::new("somebody".into());
        claims.grant(CLUSTER, Role::READER);
        claims.grant("orders", Role::WRITER);
        assert!(claims.may(Role::READER, None) && claims.may(Role::READER, Some("bills")));
        assert!(claims.may(Role::WRITER, Some("orders")) && !claims.may(Role::WRITER, Some("bills")));
    }

    #[test]
    fn an_application_writes_through_temporals_api_only() {
        let mut claims = Claims::new("somebody".into());
        claims.grant("orders", Role::APPLICATION);
        let caller = Caller(vec![Arc::new(claims)]);
        assert!(caller.may_call(Api::Temporal, Role::WRITER, Some("orders")) && caller.is_only_application());
        assert!(!caller.may_call(Api::Temporal, Role::ADMIN, Some("orders")));
        assert!(!caller.may_call(Api::Temporal, Role::READER, Some("bills")));
        assert!(!caller.may_call(Api::Meridian, Role::READER, Some("orders")));
    }

    #[test]
    fn the_worker_role_alone_allows_nothing() {
        let mut claims = Claims::new("somebody".into());
        claims.grant("orders", Role::WORKER);
        assert!(!claims.may(Role::READER, Some("orders")));
    }
}
