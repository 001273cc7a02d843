//! The trait and the server of a service.

use std::{
    convert::Infallible,
    marker::PhantomData,
    sync::Arc,
    task::{Context, Poll},
};

use bytes::Bytes;
use prost::{Message, Name};
use tonic::{
    Request, Response, Status, Streaming,
    body::Body,
    codec::{Codec, EnabledCompressionEncodings},
    codegen::{BoxFuture, BoxStream, Service, http},
    server::Grpc,
};

use super::{
    Reply,
    codec::{BytesCodec, StreamCodec, decode_request},
};

type HttpRequest = http::Request<Body>;
pub(crate) type HttpReply = BoxFuture<http::Response<Body>, Infallible>;
type Handler<T, Q, R> = fn(&T, Request<Q>) -> Reply<'_, R>;

/// An implementation of a service, with the options of its server.
#[derive(Debug)]
pub(crate) struct Server<T> {
    pub(crate) service: Arc<T>,
    pub(crate) options: Options,
}

impl<T: Send + Sync + 'static> Server<T> {
    pub(crate) fn unary<Q: Name + Default + 'static, R: Message + 'static>(
        &self,
        handler: Handler<T, Q, R>,
        request: HttpRequest,
    ) -> HttpReply {
        let service = self.service.clone();
        let method = Method(Box::new(move |request: Request<Bytes>| {
            let service = service.clone();
            Box::pin(async move {
                let (metadata, extensions, bytes) = request.into_parts();
                let response =
                    handler(&service, Request::from_parts(metadata, extensions, decode_request(bytes)?)).await?;
                Ok(response.map(|message| message.encode_to_vec().into()))
            })
        }));
        serve_unary(self.options, method, request)
    }

    pub(crate) fn server_streaming<Q: Name + Default + 'static, R: Message + 'static>(
        &self,
        handler: Handler<T, Q, BoxStream<R>>,
        request: HttpRequest,
    ) -> HttpReply {
        let (mut grpc, method) = (self.options.apply(StreamCodec(PhantomData)), self.bind(handler));
        Box::pin(async move { Ok(grpc.server_streaming(method, request).await) })
    }

    pub(crate) fn streaming<Q: Name + Default + 'static, R: Message + 'static>(
        &self,
        handler: Handler<T, Streaming<Q>, BoxStream<R>>,
        request: HttpRequest,
    ) -> HttpReply {
        let (mut grpc, method) = (self.options.apply(StreamCodec(PhantomData)), self.bind(handler));
        Box::pin(async move { Ok(grpc.streaming(method, request).await) })
    }

    fn bind<Q: Send + 'static, R: 'static>(&self, handler: Handler<T, Q, R>) -> Method<Q, R> {
        let service = self.service.clone();
        Method(Box::new(move |request| {
            let service = service.clone();
            Box::pin(async move { handler(&service, request).await })
        }))
    }
}

#[inline(never)]
fn serve_unary(options: Options, method: Method<Bytes, Bytes>, request: HttpRequest) -> HttpReply {
    Box::pin(async move { Ok(options.apply(BytesCodec).unary(method, request).await) })
}

pub(crate) fn unknown_method() -> HttpReply {
    Box::pin(async { Ok(Status::unimplemented("").into_http()) })
}

/// How messages are compressed, and how large they may be.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Options {
    pub(crate) accept: EnabledCompressionEncodings,
    pub(crate) send: EnabledCompressionEncodings,
    pub(crate) max_request: Option<usize>,
    pub(crate) max_response: Option<usize>,
}

impl Options {
    fn apply<C: Codec>(self, codec: C) -> Grpc<C> {
        Grpc::new(codec)
            .apply_compression_config(self.accept, self.send)
            .apply_max_message_size_config(self.max_request, self.max_response)
    }
}

/// A handler that is bound to its service.
struct Method<Q, R>(Box<dyn Fn(Request<Q>) -> Reply<'static, R> + Send>);

impl<Q, R> Service<Request<Q>> for Method<Q, R> {
    type Response = Response<R>;
    type Error = Status;
    type Future = Reply<'static, R>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Status>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: Request<Q>) -> Self::Future {
        self.0(request)
    }
}

/// Defines a service's trait and its server. A method's kind is the name of the function of [`Server`] for it.
macro_rules! server {
    ($server:ident $service:ident $name:literal {
        $($kind:ident $method:ident $path:literal ($request:ty) -> $response:ty;)*
    }) => {
        pub const SERVICE_NAME: &str = $name;

        pub trait $service: Send + Sync + 'static {
            $(fn $method(&self, _: tonic::Request<$request>) -> crate::grpc::Reply<'_, $response> {
                // The frontend adds the name of the method.
                Box::pin(async { Err(tonic::Status::unimplemented("Not yet implemented")) })
            })*
        }

        #[derive(Debug)]
        pub struct $server<T>(crate::grpc::server::Server<T>);

        impl<T> $server<T> {
            pub fn new(service: T) -> Self {
                Self(crate::grpc::server::Server { service: service.into(), options: Default::default() })
            }

            pub fn with_interceptor<F: tonic::service::Interceptor>(
                service: T,
                interceptor: F,
            ) -> tonic::codegen::InterceptedService<Self, F> {
                tonic::codegen::InterceptedService::new(Self::new(service), interceptor)
            }

            #[must_use]
            pub fn send_compressed(mut self, encoding: tonic::codec::CompressionEncoding) -> Self {
                self.0.options.send.enable(encoding);
                self
            }

            #[must_use]
            pub fn accept_compressed(mut self, encoding: tonic::codec::CompressionEncoding) -> Self {
                self.0.options.accept.enable(encoding);
                self
            }

            #[must_use]
            pub fn max_decoding_message_size(mut self, limit: usize) -> Self {
                self.0.options.max_request = Some(limit);
                self
            }

            #[must_use]
            pub fn max_encoding_message_size(mut self, limit: usize) -> Self {
                self.0.options.max_response = Some(limit);
                self
            }
        }

        impl<T> Clone for $server<T> {
            fn clone(&self) -> Self {
                Self(crate::grpc::server::Server { service: self.0.service.clone(), options: self.0.options })
            }
        }

        impl<T> tonic::server::NamedService for $server<T> {
            const NAME: &'static str = SERVICE_NAME;
        }

        impl<T: $service> tonic::codegen::Service<tonic::codegen::http::Request<tonic::body::Body>> for $server<T> {
            type Response = tonic::codegen::http::Response<tonic::body::Body>;
            type Error = std::convert::Infallible;
            type Future = crate::grpc::server::HttpReply;

            fn poll_ready(&mut self, _: &mut std::task::Context<'_>) -> std::task::Poll<Result<(), Self::Error>> {
                std::task::Poll::Ready(Ok(()))
            }

            fn call(&mut self, request: tonic::codegen::http::Request<tonic::body::Body>) -> Self::Future {
                match request.uri().path() {
                    $($path => self.0.$kind(T::$method, request),)*
                    _ => crate::grpc::server::unknown_method(),
                }
            }
        }
    };
}
pub(crate) use server;
