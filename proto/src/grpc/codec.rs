//! The codecs: messages as bytes, and requests whose [limits](crate::limits) are checked before they are decoded.

use std::marker::PhantomData;

use bytes::{Buf as _, BufMut as _, Bytes};
use prost::{Message, Name};
use tonic::{
    Status,
    codec::{BufferSettings, Codec, DecodeBuf, Decoder, EncodeBuf, Encoder},
};
use tonic_prost::ProstEncoder;

use crate::limits::Limits;

/// Passes messages through unchanged, so that a call can be forwarded without decoding it.
#[derive(Clone, Copy, Debug, Default)]
pub struct BytesCodec;

impl Codec for BytesCodec {
    type Encode = Bytes;
    type Decode = Bytes;
    type Encoder = Self;
    type Decoder = Self;

    fn encoder(&mut self) -> Self {
        Self
    }

    fn decoder(&mut self) -> Self {
        Self
    }
}

impl Encoder for BytesCodec {
    type Item = Bytes;
    type Error = Status;

    fn encode(&mut self, message: Bytes, buffer: &mut EncodeBuf<'_>) -> Result<(), Status> {
        buffer.put(message);
        Ok(())
    }

    fn buffer_settings(&self) -> BufferSettings {
        BufferSettings::default()
    }
}

impl Decoder for BytesCodec {
    type Item = Bytes;
    type Error = Status;

    fn decode(&mut self, buffer: &mut DecodeBuf<'_>) -> Result<Option<Bytes>, Status> {
        // A slice keeps its whole buffer alive, and the connection's buffer is many times larger than most messages.
        // The message may be long-lived, so copy it once.
        let mut message = Vec::with_capacity(buffer.remaining());
        message.put(buffer);
        Ok(Some(message.into()))
    }

    fn buffer_settings(&self) -> BufferSettings {
        BufferSettings::default()
    }
}

/// The codec of a server's streaming methods.
pub(crate) struct StreamCodec<Response, Request>(pub(super) PhantomData<(Response, Request)>);

impl<Response: Message + 'static, Request: Name + Default + 'static> Codec for StreamCodec<Response, Request> {
    type Encode = Response;
    type Decode = Request;
    type Encoder = ProstEncoder<Response>;
    type Decoder = Self;

    fn encoder(&mut self) -> Self::Encoder {
        ProstEncoder::new(BufferSettings::default())
    }

    fn decoder(&mut self) -> Self {
        Self(PhantomData)
    }
}

impl<Response, Request: Name + Default> Decoder for StreamCodec<Response, Request> {
    type Item = Request;
    type Error = Status;

    fn decode(&mut self, buffer: &mut DecodeBuf<'_>) -> Result<Option<Request>, Status> {
        decode_request(buffer.copy_to_bytes(buffer.remaining())).map(Some)
    }
}

pub(super) fn decode_request<T: Name + Default>(bytes: Bytes) -> Result<T, Status> {
    match Limits::of_request::<T>().check::<T>(&bytes) {
        Ok(()) => decode(bytes),
        Err(violation) => Err(Status::invalid_argument(violation.to_string())),
    }
}

pub(super) fn decode<T: Message + Default>(bytes: Bytes) -> Result<T, Status> {
    T::decode(bytes).map_err(|error| Status::internal(error.to_string()))
}
