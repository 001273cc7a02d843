//! Groups: namespaces that call each other, and so fail over together and in order.
//!
//! Membership is an entry of the namespace's data, so it is replicated like any other setting.

use alloc::{collections::BTreeMap, format, string::String};

/// A namespace's place in a group.
#[derive(Clone, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub struct GroupMembership {
    /// The group's name.
    pub group: String,
    /// Lower positions move first.
    pub position: u32,
}

impl GroupMembership {
    /// The entry of a namespace's data. Its value is `NAME/POSITION`, or empty.
    pub const KEY: &str = "meridian.group";

    /// The membership that a namespace's data has. A value without a position is the name alone.
    #[must_use]
    pub fn of(data: &BTreeMap<String, String>) -> Option<Self> {
        let value = data.get(Self::KEY).filter(|value| !value.is_empty())?;
        let parts = value.rsplit_once('/').and_then(|(group, position)| Some((group, position.parse().ok()?)));
        let (group, position) = parts.filter(|(group, _)| !group.is_empty()).unwrap_or((value, 0));
        Some(Self { group: group.into(), position })
    }

    /// The value of the entry.
    #[must_use]
    pub fn value(&self) -> String {
        format!("{}/{}", self.group, self.position)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn any_value_but_the_empty_one_names_a_group() {
        let of = |value: &str| {
            GroupMembership::of(&[(GroupMembership::KEY.into(), value.into())].into()).map(|it| it.value())
        };
        assert_eq!(of(""), None);
        for (value, read) in
            [("pay/2", "pay/2"), ("pay", "pay/0"), ("a/b/1", "a/b/1"), ("a/b", "a/b/0"), ("/1", "/1/0")]
        {
            assert_eq!(of(value).as_deref(), Some(read));
        }
    }
}
