//! The codec of the generated servers, which checks the [limits](crate::limits) of a request before it decodes it.

use std::marker::PhantomData;

use bytes::Buf as _;
use prost::{Message, Name};
use tonic::{
    Status,
    codec::{Codec, DecodeBuf, Decoder},
};
use tonic_prost::{ProstDecoder, ProstEncoder};

use crate::limits::Limits;

#[derive(Default)]
pub(crate) struct ServerCodec<Response, Request>(PhantomData<(Response, Request)>);

impl<Response: Message + 'static, Request: Name + Default + 'static> Codec for ServerCodec<Response, Request> {
    type Encode = Response;
    type Decode = Request;
    type Encoder = ProstEncoder<Response>;
    type Decoder = Self;

    fn encoder(&mut self) -> Self::Encoder {
        ProstEncoder::default()
    }

    fn decoder(&mut self) -> Self {
        Self(PhantomData)
    }
}

impl<Response, Request: Name + Default> Decoder for ServerCodec<Response, Request> {
    type Item = Request;
    type Error = Status;

    fn decode(&mut self, buffer: &mut DecodeBuf<'_>) -> Result<Option<Request>, Status> {
        let limits = if Request::PACKAGE.starts_with("temporal.api.") { Limits::PUBLIC } else { Limits::INTERNAL };
        // The buffer is contiguous.
        limits.check::<Request>(buffer.chunk()).map_err(|violation| Status::invalid_argument(violation.to_string()))?;
        ProstDecoder::default().decode(buffer)
    }
}
