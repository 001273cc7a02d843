//! Decodes the bytes of a payload into memory of their own.
//!
//! prost makes a field of bytes a slice of the encoded message, and a slice keeps its whole buffer alive. Payloads outlive their
//! messages in the state of runs. So a signal-with-start with an input of ten bytes would keep its signal of a megabyte in memory.
//!
//! `build.rs` names this module as the `prost_path` of the messages concerned. It has all of prost, except for one function.

pub(crate) use prost::*;

pub(crate) mod encoding {
    pub(crate) use prost::encoding::*;

    pub(crate) mod bytes {
        use ::bytes::{Buf, Bytes};
        pub(crate) use prost::encoding::bytes::{encode, encoded_len};
        use prost::{
            DecodeError,
            encoding::{DecodeContext, WireType, check_wire_type, decode_varint},
        };

        pub(crate) fn merge(
            wire_type: WireType,
            value: &mut Bytes,
            buffer: &mut impl Buf,
            _: DecodeContext,
        ) -> Result<(), DecodeError> {
            check_wire_type(WireType::LengthDelimited, wire_type)?;
            let length = usize::try_from(decode_varint(buffer)?).ok().filter(|length| *length <= buffer.remaining());
            #[allow(deprecated, reason = "prost has no other way to make an error")]
            let length = length.ok_or_else(|| DecodeError::new("buffer underflow"))?;
            if let Some(bytes) = buffer.chunk().get(..length) {
                *value = crate::owning::copy_of(bytes);
                buffer.advance(length);
            } else {
                // Bytes that span several chunks are copied anyway.
                *value = buffer.copy_to_bytes(length);
            }
            Ok(())
        }
    }
}

fn copy_of(bytes: &[u8]) -> ::bytes::Bytes {
    let common = COMMON_METADATA.into_iter().find(|common| common.as_bytes() == bytes);
    common.map_or_else(|| ::bytes::Bytes::copy_from_slice(bytes), |it| ::bytes::Bytes::from_static(it.as_bytes()))
}

/// Almost every payload has one of these in its metadata. They need no allocation.
const COMMON_METADATA: [&str; 6] =
    ["json/plain", "binary/null", "binary/plain", "binary/encrypted", "json/protobuf", "binary/protobuf"];
