//! The text of single fields of the conflict report.

use proto::meridian::divergence::v1 as wire;

use crate::text::Text;

/// An event with its version, as `7@12`.
pub fn item(item: &wire::VersionItem) -> String {
    format!("{}@{}", item.event_id, item.version)
}

pub(crate) fn branch(items: &[wire::VersionItem]) -> String {
    items.iter().map(item).collect::<Vec<_>>().join(" ")
}

pub(crate) fn text(text: String) -> Option<Text> {
    Some(text).filter(|text| !text.is_empty()).map(Text::from)
}
