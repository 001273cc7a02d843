//! Registering and removing the search attributes of a namespace.
//!
//! Both change the field aliases in the namespace's settings, as `UpdateNamespace` can, so they replicate with the
//! namespace.

use alloc::{collections::BTreeMap, format, string::String};

use proto::temporal::api::{
    enums::v1::IndexedValueType, namespace::v1::NamespaceConfig, workflowservice::v1::UpdateNamespaceRequest,
};

use super::{
    Change, Federation, Namespace,
    refusal::{Refusal, invalid},
    update::update,
};
use crate::{
    search::{Names, Type, builtin},
    time::Timestamp,
};

/// Registers search attributes, given by name and the API's type number. Existing attributes are unchanged. Returns
/// `None` if all already exist.
///
/// # Errors
///
/// The refusals of the API.
pub fn register(
    old: &Namespace,
    requested: &BTreeMap<String, i32>,
    now: Timestamp,
    federation: &Federation,
) -> Result<Option<Change>, Refusal> {
    let names = Names::new(&old.extra_config.search_attribute_aliases);
    let mut fields = BTreeMap::new();
    for (name, kind) in requested {
        let kind = check(name, *kind)?;
        if names.field(name).is_some() {
            continue;
        }
        let Some(field) = names.free_field(kind, &fields) else {
            return invalid(too_many(kind.max_count(), kind.name()));
        };
        fields.insert(field, name.clone());
    }
    change(old, fields, now, federation)
}

/// Removes search attributes. Runs keep their values, which are hidden until the name is registered again. Returns
/// `None` if none of the names exists.
///
/// # Errors
///
/// The refusals of the API.
pub fn remove(
    old: &Namespace,
    to_remove: &[String],
    now: Timestamp,
    federation: &Federation,
) -> Result<Option<Change>, Refusal> {
    let names = Names::new(&old.extra_config.search_attribute_aliases);
    let mut fields = BTreeMap::new();
    for name in to_remove {
        if let Some(field) = names.field(name) {
            fields.insert(field.into(), String::new());
        } else if builtin::find(name).is_some() {
            return invalid(format!("Unable to remove non-custom search attributes: {name}."));
        }
    }
    change(old, fields, now, federation)
}

/// Validates an attribute for registration, and returns its type.
fn check(name: &str, kind: i32) -> Result<Type, Refusal> {
    if builtin::is_reserved(name) {
        return invalid(format!("Search attribute {name} is reserved by system."));
    }
    if name.is_empty() || name.len() > Names::MAX_LENGTH {
        let bytes = name.len();
        return invalid(format!("Search attribute name has {bytes} bytes; it must have 1 to {}.", Names::MAX_LENGTH));
    }
    let Ok(asked) = IndexedValueType::try_from(kind) else {
        return invalid(format!("Unknown search attribute type: {kind}."));
    };
    match Type::ALL.into_iter().find(|kind| kind.to_wire() == asked) {
        Some(kind) => Ok(kind),
        None => invalid(too_many(0, "Unspecified")),
    }
}

fn too_many(max: usize, kind: &str) -> String {
    format!("Unable to create search attributes: cannot have more than {max} search attribute of type {kind}.")
}

fn change(
    old: &Namespace,
    fields: BTreeMap<String, String>,
    now: Timestamp,
    federation: &Federation,
) -> Result<Option<Change>, Refusal> {
    if fields.is_empty() {
        return Ok(None);
    }
    let config = NamespaceConfig { custom_search_attribute_aliases: fields, ..NamespaceConfig::default() };
    let request = UpdateNamespaceRequest { config: Some(config), ..UpdateNamespaceRequest::default() };
    update(old, &request, now, federation).map(Some)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::namespace::tests::{abc, at, global, summary};
    use alloc::{string::ToString, vec::Vec};

    #[test]
    fn names_get_fields_of_their_types() {
        let namespace = add(&global(&["a", "b"], 1), &[("Colour", 2), ("Shop", 2), ("Price", 4)]).unwrap().unwrap();
        let fields: Vec<_> = namespace.extra_config.search_attribute_aliases.iter().collect();
        let pairs = fields.iter().map(|(field, name)| format!("{field}={name}")).collect::<Vec<_>>().join(" ");
        assert_eq!(pairs, "Double01=Price Keyword01=Colour Keyword02=Shop");
        assert_eq!(add(&namespace, &[("Colour", 3)]), Ok(None), "it stays as it is");
        let removed = remove(&namespace, &["Colour".into(), "Nothing".into()], at(9), &abc()).unwrap().unwrap();
        assert_eq!(summary(&removed), "global, active a of a b, config 2, version 1, told");
        let again = add(&removed.namespace, &[("Size", 2)]).unwrap().unwrap();
        assert_eq!(again.extra_config.search_attribute_aliases["Keyword01"], "Size");
        assert_eq!(remove(&again, &["Colour".into()], at(9), &abc()), Ok(None));
    }

    #[test]
    fn what_is_refused() {
        let namespace = global(&["a"], 1);
        let long = "x".repeat(256);
        for (name, kind, text) in [
            ("WorkflowId", 2, "Search attribute WorkflowId is reserved by system."),
            ("TemporalThing", 2, "Search attribute TemporalThing is reserved by system."),
            ("Memo", 2, "Search attribute Memo is reserved by system."),
            ("Colour", 77, "Unknown search attribute type: 77."),
            (
                "Colour",
                0,
                "Unable to create search attributes: cannot have more than 0 search attribute of type Unspecified.",
            ),
            ("", 2, "Search attribute name has 0 bytes; it must have 1 to 255."),
            (&long, 2, "Search attribute name has 256 bytes; it must have 1 to 255."),
        ] {
            assert_eq!(add(&namespace, &[(name, kind)]), Err(Refusal::InvalidArgument(text.into())), "{name}");
        }
        let refused = remove(&namespace, &["StartTime".into()], at(9), &abc());
        let text = "Unable to remove non-custom search attributes: StartTime.";
        assert_eq!(refused, Err(Refusal::InvalidArgument(text.into())));
        let names: Vec<_> = (0..6).map(|number| number.to_string()).collect();
        let many: Vec<_> = names.iter().map(|name| (name.as_str(), 1)).collect();
        assert!(add(&namespace, &many[..5]).is_ok());
        let text = "Unable to create search attributes: cannot have more than 5 search attribute of type Text.";
        assert_eq!(add(&namespace, &many), Err(Refusal::InvalidArgument(text.into())));
    }

    fn add(namespace: &Namespace, names: &[(&str, i32)]) -> Result<Option<Namespace>, Refusal> {
        let requested = names.iter().map(|(name, kind)| (name.to_string(), *kind)).collect();
        register(namespace, &requested, at(9), &abc()).map(|change| change.map(|change| change.namespace))
    }
}
