//! The permissions in a token, as text: `orders:write`, or whatever the operator's pattern describes.

use regex::Regex;

use crate::claims::{Claims, Role};

/// The format of a permission string.
#[derive(Clone, Debug, Default)]
pub(crate) struct PermissionFormat(Option<Regex>);

impl PermissionFormat {
    /// Creates a format from a regular expression with the groups `namespace` and `role`. An empty pattern means
    /// `namespace:role`.
    ///
    /// # Errors
    ///
    /// What is wrong with the pattern.
    pub(crate) fn new(pattern: &str) -> Result<Self, String> {
        if pattern.is_empty() {
            return Ok(Self::default());
        }
        let pattern = Regex::new(pattern).map_err(|error| error.to_string())?;
        let has = |group: &str| pattern.capture_names().flatten().any(|name| name == group);
        match GROUPS.into_iter().find(|group| !has(group)) {
            Some(group) => Err(format!("has no group (?P<{group}>...)")),
            None => Ok(Self(Some(pattern))),
        }
    }

    /// Adds a permission to `claims`. Returns whether it could be parsed.
    pub(crate) fn grant(&self, permission: &str, claims: &mut Claims) -> bool {
        let parts = match &self.0 {
            Some(pattern) => pattern.captures(permission).and_then(|found| {
                let [namespace, role] = GROUPS.map(|group| found.name(group).map(|part| part.as_str()));
                namespace.zip(role)
            }),
            // A role has no colon, but the name of a namespace may.
            None => permission.rsplit_once(':'),
        };
        let Some((namespace, role)) = parts else { return false };
        let Some(role) = Role::from_name(role) else { return false };
        claims.grant(namespace, role);
        true
    }
}

const GROUPS: [&str; 2] = ["namespace", "role"];

#[cfg(test)]
mod tests {
    use super::*;

    fn granted(pattern: &str, permission: &str) -> Option<Claims> {
        let mut claims = Claims::default();
        PermissionFormat::new(pattern).unwrap().grant(permission, &mut claims).then_some(claims)
    }

    #[test]
    fn a_namespace_and_a_role() {
        let claims = granted("", "orders:Write").unwrap();
        assert!(claims.may(Role::WRITER, Some("orders")) && !claims.may(Role::READER, Some("bills")));
        assert!(granted("", "temporal-system:admin").unwrap().may(Role::ADMIN, None));
        for nonsense in ["", "orders", "orders:", "orders:owner"] {
            assert_eq!(granted("", nonsense), None, "{nonsense}");
        }
    }

    #[test]
    fn as_the_operator_writes_it() {
        let pattern = r"^acme/(?P<role>\w+)/(?P<namespace>[\w-]+)$";
        assert!(granted(pattern, "acme/read/orders-eu").unwrap().may(Role::READER, Some("orders-eu")));
        assert_eq!(granted(pattern, "orders-eu:read"), None);
    }

    #[test]
    fn patterns_that_cannot_work() {
        assert_eq!(PermissionFormat::new(r"(?P<role>\w+)").unwrap_err(), "has no group (?P<namespace>...)");
        assert!(PermissionFormat::new("(").unwrap_err().contains("unclosed group"));
    }
}
