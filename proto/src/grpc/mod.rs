//! The clients and servers of the services. `build.rs` lists each service's methods for the macros here.
//!
//! They have the interface of those that tonic generates, and run on tonic, but compile in a fraction of the time:
//!
//! - A unary call passes through tonic as bytes, so tonic is instantiated once, and not once for each method.
//! - A handler returns a [`Reply`], and does not use `#[async_trait]`. That macro adds lifetime bounds, under which the
//!   compiler does not cache its proofs that a type is `Send`.

pub(crate) mod client;
mod codec;
pub(crate) mod server;

use std::pin::Pin;

pub use self::{
    client::{Call, Unary},
    codec::BytesCodec,
};

/// The future that the handler of a method returns: `Box::pin(async move { ... })`.
pub type Reply<'a, T> = Pin<Box<dyn Future<Output = Result<tonic::Response<T>, tonic::Status>> + Send + 'a>>;

/// The detail of this type that a status has. A caller tells the causes of errors apart by details, and never by the message.
pub fn detail<T: prost::Name + Default>(status: &tonic::Status) -> Option<T> {
    let all = <crate::google::rpc::Status as prost::Message>::decode(status.details()).ok()?.details;
    all.iter().find_map(|detail| detail.to_msg().ok())
}

/// The limit on a message between Meridian's programs, unless a client or a service sets another.
pub const MAX_MESSAGE_BYTES: usize = 64 << 20;
