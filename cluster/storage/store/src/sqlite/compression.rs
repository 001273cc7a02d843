//! Compresses the large values that hold payloads and never change: history batches and the starts of runs.
//!
//! A compressed value is a zstd frame. Any other value is stored as it is. No message of ours begins like a frame, so
//! values of earlier releases need no conversion.

use std::cell::RefCell;

use bytes::Bytes;
use zstd::{
    bulk::{Compressor, Decompressor},
    zstd_safe,
};

thread_local! {
    static CONTEXTS: RefCell<(Compressor<'static>, Decompressor<'static>)> = RefCell::default();
}

/// The form in which a value is stored.
pub(super) fn pack(value: Bytes) -> Bytes {
    let is_ambiguous = value.starts_with(&MAGIC);
    if !(MIN_BYTES..=MAX_BYTES).contains(&value.len()) && !is_ambiguous {
        return value;
    }
    let frame = CONTEXTS.with_borrow_mut(|(compressor, _)| {
        compressor.set_compression_level(LEVEL)?;
        compressor.compress(&value)
    });
    match frame {
        Ok(frame) if is_ambiguous || frame.len() < value.len() - value.len() / 8 => frame.into(),
        _ => value,
    }
}

/// The value that was stored in this form. A damaged frame is returned as it is, and then fails the value's checksum.
pub(super) fn unpack(stored: Bytes) -> Bytes {
    if !stored.starts_with(&MAGIC) {
        return stored;
    }
    let length = zstd_safe::get_frame_content_size(&stored).ok().flatten().and_then(|it| usize::try_from(it).ok());
    let value = length
        .filter(|length| *length <= MAX_BYTES)
        .and_then(|length| CONTEXTS.with_borrow_mut(|(_, decompressor)| decompressor.decompress(&stored, length)).ok());
    value.map_or(stored, Bytes::from)
}

const MAGIC: [u8; 4] = zstd_safe::MAGICNUMBER.to_le_bytes();
/// The fastest of the ordinary levels.
const LEVEL: i32 = 1;
/// A smaller value fits into a page anyway.
const MIN_BYTES: usize = 2048;
/// Far above any history batch. It bounds what a corrupt frame can make the reader allocate.
const MAX_BYTES: usize = 256 << 20;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_large_values_that_shrink_are_compressed_and_all_are_read_back() {
        let noise =
            Vec::from_iter((0..1000_u32).flat_map(|at| farmhash::fingerprint64(&at.to_le_bytes()).to_le_bytes()));
        for (value, is_changed) in
            [(vec![7; MIN_BYTES - 1], false), (vec![7; MIN_BYTES], true), (noise, false), (MAGIC.into(), true)]
        {
            let stored = pack(value.clone().into());
            assert_eq!(stored != value, is_changed, "{} bytes", value.len());
            assert_eq!(unpack(stored), value);
        }
    }

    #[test]
    fn a_damaged_frame_is_left_to_the_checksum() {
        let stored = pack(vec![7; MIN_BYTES].into());
        for length in [MAGIC.len(), stored.len() - 1] {
            assert_eq!(unpack(stored.slice(..length)), stored.slice(..length));
        }
    }
}
