//! Each field of a request is read, refused, or ignored for a reason. Decoding drops nothing without a decision: after an update of the
//! API's definitions, this fails until `request_fields.txt` says what becomes of each new field.

use std::collections::{BTreeMap, BTreeSet};

use prost_reflect::{Kind, MessageDescriptor};
use tests::raw;

use crate::unbuilt::UNBUILT;

/// The file's sections, by the names of their entries: `message.field`, or a message that is kept whole.
fn decisions() -> BTreeMap<String, &'static str> {
    let (mut decisions, mut section, mut message) = (BTreeMap::new(), "", "");
    for line in include_str!("request_fields.txt").lines().filter(|line| !line.is_empty() && !line.starts_with('#')) {
        if let Some(title) = line.strip_prefix('[') {
            section = title.trim_end_matches(']');
            continue;
        }
        let names = match line.split_once(": ") {
            Some((name, fields)) => {
                message = name;
                Vec::from_iter(fields.split_whitespace().map(|field| format!("{message}.{field}")))
            }
            None if line.starts_with(' ') => {
                line.split_whitespace().map(|field| format!("{message}.{field}")).collect()
            }
            None => vec![line.to_owned()],
        };
        for name in names {
            assert_eq!(decisions.insert(name.clone(), section), None, "{name} is listed twice");
        }
    }
    decisions
}

/// Adds the entries that a message needs, and those of the messages in its fields that are read.
fn collect(message: &MessageDescriptor, decisions: &BTreeMap<String, &str>, needed: &mut BTreeSet<String>) {
    let Some(name) = message.full_name().strip_prefix("temporal.api.").map(|name| name.replace(".v1.", ".")) else {
        return;
    };
    if decisions.get(&name) == Some(&"kept whole") {
        needed.insert(name);
        return;
    }
    for field in message.fields() {
        let entry = format!("{name}.{}", field.name());
        let is_read = decisions.get(&entry) == Some(&"read");
        if (message.is_map_entry() || needed.insert(entry) && is_read)
            && let Kind::Message(inner) = field.kind()
        {
            collect(&inner, decisions, needed);
        }
    }
}

#[test]
fn every_field_is_read_refused_or_ignored_for_a_reason() {
    let (decisions, mut needed) = (decisions(), BTreeSet::new());
    let is_public = |service: &str| service.starts_with("temporal.api.");
    for method in
        raw::every_rpc().filter(|it| is_public(it.parent_service().full_name()) && !UNBUILT.contains(&it.name()))
    {
        collect(&method.input(), &decisions, &mut needed);
    }
    let undecided = Vec::from_iter(needed.iter().filter(|entry| !decisions.contains_key(*entry)));
    assert!(
        undecided.is_empty(),
        "implement or refuse these fields, and list them in request_fields.txt: {undecided:?}"
    );
    let stale = Vec::from_iter(decisions.keys().filter(|entry| !needed.contains(*entry)));
    assert!(stale.is_empty(), "no request has these entries of request_fields.txt: {stale:?}");
    for section in decisions.values() {
        assert!(["read", "refused", "kept whole"].contains(section) || section.starts_with("ignored: "), "{section}");
    }
}
