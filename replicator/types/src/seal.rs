//! The checksum that a stored message carries of itself.
//!
//! A sealed message begins with the protobuf field 2047, whose value is the checksum of the bytes that follow. A decoder
//! skips that field like any unknown one, and no message that was stored without a seal begins with its tag.
//!
//! The checksum also covers the message's *place*, such as the key of its row. So a valid row in the wrong place is damage too.

use alloc::vec::Vec;

use bytes::Bytes;
use prost::Message;

use crate::history::content::content_hash;

/// A stored message, without its seal.
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum Opened {
    /// It matches its checksum.
    Intact(Bytes),
    /// It was written without a checksum.
    Unsealed(Bytes),
    /// It does not match its checksum.
    Damaged,
}

/// A number for a place that consists of these parts.
#[must_use]
pub fn place(parts: &[&[u8]]) -> u64 {
    parts.iter().fold(0, |place: u64, part| place.rotate_left(17) ^ content_hash(part))
}

/// Encodes a message with its seal.
#[must_use]
pub fn seal_message(message: &impl Message, place: u64) -> Bytes {
    seal_with(message.encoded_len(), place, |buffer| message.encode(buffer).expect("a vector grows"))
}

/// Seals an encoded message.
#[must_use]
pub fn seal(encoded: &[u8], place: u64) -> Bytes {
    seal_with(encoded.len(), place, |buffer| buffer.extend_from_slice(encoded))
}

fn seal_with(length: usize, place: u64, write: impl FnOnce(&mut Vec<u8>)) -> Bytes {
    let mut buffer = Vec::with_capacity(SEAL_BYTES + length);
    buffer.resize(SEAL_BYTES, 0);
    write(&mut buffer);
    let seal = seal_of(&buffer[SEAL_BYTES..], place);
    buffer[..SEAL_BYTES].copy_from_slice(&seal);
    buffer.into()
}

/// Checks a message that was read from a place.
#[must_use]
pub fn open(stored: Bytes, place: u64) -> Opened {
    if !is_sealed(&stored) {
        return Opened::Unsealed(stored);
    }
    match stored.split_first_chunk::<SEAL_BYTES>() {
        Some((seal, message)) if *seal == seal_of(message, place) => Opened::Intact(stored.slice(SEAL_BYTES..)),
        _ => Opened::Damaged,
    }
}

/// A stored message without its seal, which is not checked.
#[must_use]
pub fn strip(stored: &Bytes) -> Bytes {
    stored.slice(if is_sealed(stored) { SEAL_BYTES.min(stored.len()) } else { 0 }..)
}

/// Whether a stored message has a seal, valid or not.
#[must_use]
pub fn is_sealed(stored: &[u8]) -> bool {
    stored.first() == Some(&TAG[0])
}

fn seal_of(message: &[u8], place: u64) -> [u8; SEAL_BYTES] {
    let mut seal = [0; SEAL_BYTES];
    seal[..TAG.len()].copy_from_slice(&TAG);
    seal[TAG.len()..].copy_from_slice(&content_hash(message).wrapping_add(place).to_le_bytes());
    seal
}

/// Field 2047, of type `fixed64`.
const TAG: [u8; 2] = [0xf9, 0x7f];
const SEAL_BYTES: usize = TAG.len() + size_of::<u64>();

#[cfg(test)]
mod tests {
    use proto::temporal::api::common::v1::WorkflowType;

    use super::*;

    #[test]
    fn no_changed_byte_and_no_other_place_passes_for_intact() {
        let sealed = seal(b"\x0a\x04shop", 7);
        assert_eq!(open(sealed.clone(), 7), Opened::Intact(Bytes::from_static(b"\x0a\x04shop")));
        assert_eq!(open(sealed.clone(), 8), Opened::Damaged);
        for at in 1..sealed.len() {
            let mut changed = sealed.to_vec();
            changed[at] ^= 1;
            assert_eq!(open(changed.into(), 7), Opened::Damaged, "byte {at}");
            assert_eq!(open(sealed.slice(..at), 7), Opened::Damaged, "{at} bytes");
        }
    }

    #[test]
    fn an_earlier_release_reads_a_sealed_message_and_its_messages_are_unsealed() {
        let message = WorkflowType { name: "order".into() };
        assert_eq!(WorkflowType::decode(seal_message(&message, 7)), Ok(message.clone()));
        let plain = Bytes::from(message.encode_to_vec());
        assert_eq!(open(plain.clone(), 7), Opened::Unsealed(plain));
    }

    /// Seals are stored, so they must never change.
    #[test]
    fn a_seal_is_stable() {
        assert_eq!(place(&[b""]), content_hash(b""));
        assert_eq!(seal(b"", 1)[..], [&TAG[..], &6_064_254_516_017_673_849_u64.to_le_bytes()].concat());
    }
}
