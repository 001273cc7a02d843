//! Generates the table by which `src/limits.rs` walks encoded messages.

use std::collections::BTreeMap;

use prost_types::{
    DescriptorProto, FieldDescriptorProto, FileDescriptorSet,
    field_descriptor_proto::{Label, Type},
};

/// Messages by their full names.
type Messages<'a> = BTreeMap<String, &'a DescriptorProto>;

/// An expression of the type `&[Shape]`, sorted by name.
pub(crate) fn table(files: &FileDescriptorSet) -> String {
    let mut messages = Messages::new();
    for file in &files.file {
        collect(file.package(), &file.message_type, &mut messages);
    }
    let names = Vec::from_iter(messages.keys().map(String::as_str));
    let rows = messages.iter().map(|(name, message)| {
        let fields = String::from_iter(message.field.iter().filter_map(|it| field(it, &names)));
        format!("Shape {{ name: {name:?}, fields: &[{fields}] }},\n")
    });
    format!("&[{}]", String::from_iter(rows))
}

fn collect<'a>(scope: &str, messages: &'a [DescriptorProto], into: &mut Messages<'a>) {
    for message in messages {
        let name = format!("{scope}.{}", message.name());
        collect(&name, &message.nested_type, into);
        into.insert(name, message);
    }
}

/// `None` for a single number, or a single field of bytes.
fn field(field: &FieldDescriptorProto, messages: &[&str]) -> Option<String> {
    let is_repeated = field.label() == Label::Repeated;
    let content = match field.r#type() {
        Type::Message => format!("Message({})", messages.binary_search(&&field.type_name()[1..]).ok()?),
        Type::String => "Text".into(),
        _ if !is_repeated => return None,
        Type::Bytes => "Bytes".into(),
        Type::Fixed32 | Type::Sfixed32 | Type::Float => "Fixed(4)".into(),
        Type::Fixed64 | Type::Sfixed64 | Type::Double => "Fixed(8)".into(),
        _ => "Varint".into(),
    };
    let (number, name) = (field.number(), field.name());
    Some(format!(
        "Field {{ number: {number}, name: {name:?}, is_repeated: {is_repeated}, content: Content::{content} }},"
    ))
}
