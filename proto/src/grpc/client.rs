//! The client of a service.

use std::{
    marker::PhantomData,
    pin::Pin,
    task::{Context, Poll, ready},
};

use bytes::Bytes;
use prost::Message;
use tonic::{
    Request, Response, Status,
    client::{Grpc, GrpcService},
    codegen::{Body, StdError, http::uri::PathAndQuery},
};

use super::{BytesCodec, Reply};

/// Makes unary calls with encoded messages.
pub trait Unary {
    /// Calls the method at `path`.
    fn call(&mut self, path: &'static str, request: Request<Bytes>) -> Reply<'_, Bytes>;
}

impl<T> Unary for Grpc<T>
where
    T: GrpcService<tonic::body::Body, Future: Send> + Send,
    T::ResponseBody: Body<Data = Bytes, Error: Into<StdError> + Send> + Send + 'static,
{
    fn call(&mut self, path: &'static str, request: Request<Bytes>) -> Reply<'_, Bytes> {
        Box::pin(async move {
            self.ready().await.map_err(not_ready)?;
            self.unary(request, PathAndQuery::from_static(path), BytesCodec).await
        })
    }
}

pub(crate) fn not_ready(error: impl Into<StdError>) -> Status {
    Status::unknown(format!("Service was not ready: {}", error.into()))
}

/// A unary call whose response is a `T`.
#[must_use = "nothing is sent until the call is awaited"]
pub struct Call<'a, T>(Reply<'a, Bytes>, PhantomData<fn() -> T>);

impl<'a, T> Call<'a, T> {
    pub(crate) fn new(client: &'a mut dyn Unary, path: &'static str, request: Request<impl Message>) -> Self {
        Self(client.call(path, request.map(|message| message.encode_to_vec().into())), PhantomData)
    }
}

impl<T: Message + Default> Future for Call<'_, T> {
    type Output = Result<Response<T>, Status>;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        let (metadata, bytes, extensions) = ready!(self.0.as_mut().poll(context))?.into_parts();
        Poll::Ready(Ok(Response::from_parts(metadata, super::codec::decode(bytes)?, extensions)))
    }
}

/// Defines a client. A method's kind is the name of tonic's function for it.
macro_rules! client {
    ($client:ident { $($kind:ident $method:ident $path:literal ($request:ty) -> $response:ty;)* }) => {
        #[derive(Clone, Debug)]
        pub struct $client<T>(tonic::client::Grpc<T>);

        impl<T> $client<T> {
            pub fn new(transport: T) -> Self {
                Self(tonic::client::Grpc::new(transport).max_decoding_message_size(crate::grpc::MAX_MESSAGE_BYTES))
            }

            pub fn with_interceptor<F: tonic::service::Interceptor>(
                transport: T,
                interceptor: F,
            ) -> $client<tonic::codegen::InterceptedService<T, F>> {
                $client::new(tonic::codegen::InterceptedService::new(transport, interceptor))
            }

            #[must_use]
            pub fn send_compressed(self, encoding: tonic::codec::CompressionEncoding) -> Self {
                Self(self.0.send_compressed(encoding))
            }

            #[must_use]
            pub fn accept_compressed(self, encoding: tonic::codec::CompressionEncoding) -> Self {
                Self(self.0.accept_compressed(encoding))
            }

            #[must_use]
            pub fn max_decoding_message_size(self, limit: usize) -> Self {
                Self(self.0.max_decoding_message_size(limit))
            }

            #[must_use]
            pub fn max_encoding_message_size(self, limit: usize) -> Self {
                Self(self.0.max_encoding_message_size(limit))
            }

            $(client!(@$kind $method $path ($request) -> $response);)*
        }
    };
    (@unary $method:ident $path:literal ($request:ty) -> $response:ty) => {
        pub fn $method(&mut self, request: impl tonic::IntoRequest<$request>) -> crate::grpc::Call<'_, $response>
        where
            tonic::client::Grpc<T>: crate::grpc::Unary,
        {
            crate::grpc::Call::new(&mut self.0, $path, request.into_request())
        }
    };
    (@server_streaming $method:ident $path:literal ($request:ty) -> $response:ty) => {
        client!(@stream server_streaming into_request $method $path (impl tonic::IntoRequest<$request>) -> $response);
    };
    (@streaming $method:ident $path:literal ($request:ty) -> $response:ty) => {
        client!(@stream streaming into_streaming_request $method $path
            (impl tonic::IntoStreamingRequest<Message = $request>) -> $response);
    };
    (@stream $kind:ident $into:ident $method:ident $path:literal ($request:ty) -> $response:ty) => {
        pub async fn $method(&mut self, request: $request) -> tonic::Result<tonic::Response<tonic::Streaming<$response>>>
        where
            T: tonic::client::GrpcService<tonic::body::Body>,
            T::ResponseBody: tonic::codegen::Body<Error: Into<tonic::codegen::StdError>> + Send + 'static,
        {
            self.0.ready().await.map_err(crate::grpc::client::not_ready)?;
            let path = tonic::codegen::http::uri::PathAndQuery::from_static($path);
            self.0.$kind(request.$into(), path, tonic_prost::ProstCodec::default()).await
        }
    };
}
pub(crate) use client;
