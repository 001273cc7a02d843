//! Refuses the calls of a store that does not answer at the address of the member in whose name it calls.

use std::task::{Context, Poll};

use futures_util::future::{BoxFuture, Either};
use http::{Request, Response};
use tonic::service::Routes;
use tower::{Service, layer::layer_fn};

use crate::rollback::RollbackDetector;

/// Puts the check in front of all routes, because members also forward the calls of clients.
pub fn screened(routes: Routes, rollbacks: RollbackDetector) -> Routes {
    let layer = layer_fn(move |inner| Screened { inner, rollbacks: rollbacks.clone() });
    Routes::from(routes.into_axum_router().layer(layer))
}

#[derive(Clone)]
struct Screened<S> {
    inner: S,
    rollbacks: RollbackDetector,
}

impl<S, B, A> Service<Request<B>> for Screened<S>
where
    S: Service<Request<B>, Response = Response<A>> + Clone + Send + 'static,
    S::Future: Send + 'static,
    S::Error: Send + 'static,
    B: Send + 'static,
    A: Default + Send + 'static,
{
    type Response = Response<A>;
    type Error = S::Error;
    type Future = Either<S::Future, BoxFuture<'static, Result<Response<A>, S::Error>>>;

    fn poll_ready(&mut self, context: &mut Context<'_>) -> Poll<Result<(), S::Error>> {
        self.inner.poll_ready(context)
    }

    fn call(&mut self, request: Request<B>) -> Self::Future {
        let header = request.headers().get(RollbackDetector::HEADER).and_then(|value| value.to_str().ok());
        let Some(verdict) = header.and_then(|header| self.rollbacks.screen(request.uri().path(), header)) else {
            return Either::Left(self.inner.call(request));
        };
        let mut inner = self.inner.clone();
        let screened: BoxFuture<'static, Result<Response<A>, S::Error>> = Box::pin(async move {
            match verdict.await {
                Ok(()) => inner.call(request).await,
                Err(refusal) => Ok(refusal.into_http()),
            }
        });
        Either::Right(screened)
    }
}
