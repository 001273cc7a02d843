//! Search attributes with their types, as the API numbers them.

use std::collections::BTreeMap;

use replicator_types::{
    namespace::Namespace,
    search::{Names, Type, builtin, names},
};

/// Every system and predefined search attribute.
pub(super) fn system_search_attributes() -> BTreeMap<String, i32> {
    builtin::ALL.iter().map(|(name, kind, _)| ((*name).to_owned(), kind.to_wire().into())).collect()
}

/// Every search attribute that runs can have in any namespace; registered ones under the names of their fields.
#[must_use]
pub fn all_search_attributes() -> BTreeMap<String, i32> {
    let fields = Type::ALL.into_iter().flat_map(|kind| names::fields(kind).map(move |field| (field, kind)));
    system_search_attributes().into_iter().chain(fields.map(|(field, kind)| (field, kind.to_wire().into()))).collect()
}

/// The custom search attributes that a namespace has registered.
pub(super) fn registered(namespace: &Namespace) -> BTreeMap<String, i32> {
    let names = Names::new(&namespace.extra_config.search_attribute_aliases);
    names.registered().map(|(name, kind)| (name.to_owned(), kind.to_wire().into())).collect()
}

/// Every attribute that is listed works in filters.
#[cfg(test)]
#[test]
fn every_attribute_works_in_filters() {
    let registered = BTreeMap::new();
    for (name, ..) in builtin::ALL {
        let query = format!("{name} IS NULL");
        assert!(store::visibility::filter::parse(&query, Names::new(&registered)).is_ok(), "{name}");
    }
}
