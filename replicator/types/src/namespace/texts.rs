//! The limit on a namespace's free text. Every process holds the record, every change rewrites it, and every list returns it.

use alloc::format;

use super::{
    Namespace,
    refusal::{Refusal, invalid},
};

impl Namespace {
    /// The bytes of its description, its owner, its data, its bad binaries and the names of its search attributes.
    #[must_use]
    pub fn text_bytes(&self) -> usize {
        let data = self.data.iter().map(|(key, value)| key.len() + value.len() + ENTRY_OVERHEAD);
        let binaries = self.extra_config.bad_binaries.iter();
        let binaries = binaries.map(|(checksum, info)| checksum.len() + info.reason.len() + info.operator.len());
        let aliases = self.extra_config.search_attribute_aliases.iter().map(|(field, name)| field.len() + name.len());
        self.description.len() + self.owner_email.len() + data.chain(binaries).chain(aliases).sum::<usize>()
    }
}

/// A record that an earlier release let grow beyond the limit may still change, as long as it does not grow.
pub(super) fn check(old: Option<&Namespace>, new: &Namespace) -> Result<(), Refusal> {
    let bytes = new.text_bytes();
    if bytes <= MAX_BYTES.max(old.map_or(0, Namespace::text_bytes)) {
        return Ok(());
    }
    invalid(format!(
        "description, owner_email, data, bad_binaries and search attributes of a namespace would have {bytes} bytes; the limit is {MAX_BYTES}"
    ))
}

const MAX_BYTES: usize = 256 << 10;
/// An entry of the data also has a stamp.
const ENTRY_OVERHEAD: usize = 32;
