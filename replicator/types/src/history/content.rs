//! Content hashes, with which two clusters check that they store the same bytes.

use super::HistoryBatch;

/// Hashes bytes, with the same result on every platform. Processes eight bytes at a time, because it runs for every
/// batch.
#[must_use]
pub fn content_hash(bytes: &[u8]) -> u64 {
    let length = u64::try_from(bytes.len()).expect("a length in memory fits");
    let (words, rest) = bytes.as_chunks::<8>();
    let mixed = words.iter().fold(mix(SEED, length), |mixed, word| mix(mixed, u64::from_le_bytes(*word)));
    let mut last = [0; 8];
    last[..rest.len()].copy_from_slice(rest);
    finalize(mix(mixed, u64::from_le_bytes(last)))
}

/// The combined hash of batches. It is a sum, so the part after a fork can be subtracted.
#[must_use]
pub fn sum(batches: &[HistoryBatch]) -> u64 {
    batches.iter().fold(0, |sum, batch| sum.wrapping_add(content_hash(batch.bytes())))
}

fn mix(mixed: u64, word: u64) -> u64 {
    let mixed = (mixed ^ word).wrapping_mul(FACTOR);
    mixed ^ (mixed >> 29)
}

/// Final mixing step, so that hashes do not cancel out in a sum.
fn finalize(mixed: u64) -> u64 {
    let mixed = (mixed ^ (mixed >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    let mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    mixed ^ (mixed >> 31)
}

const SEED: u64 = 0xcbf2_9ce4_8422_2325;
const FACTOR: u64 = 0x9e37_79b9_7f4a_7c15;

#[cfg(test)]
mod tests {
    use super::*;
    use std::{collections::BTreeSet, vec, vec::Vec};

    #[test]
    fn every_byte_counts_and_so_does_their_number() {
        let long: Vec<u8> = (1..41).collect();
        let mut seen = BTreeSet::new();
        for length in 0..long.len() {
            assert!(seen.insert(content_hash(&long[..length])), "{length} bytes");
            assert!(seen.insert(content_hash(&vec![0; length + 1])), "{length} zeros");
        }
        for at in 0..long.len() {
            let mut other = long.clone();
            other[at] ^= 0x80;
            assert!(seen.insert(content_hash(&other)), "byte {at}");
        }
    }

    /// The hash is stored and compared between releases, so it must never change.
    #[test]
    fn the_hash_is_stable() {
        assert_eq!(content_hash(b""), 6_064_254_516_017_673_848);
        assert_eq!(content_hash(b"nine bytes"), 17_891_420_283_829_435_464);
    }
}
