//! The RPCs that this crate serves.

mod admin;
mod attributes;
mod endpoints;
mod namespaces;
mod operator;

pub use admin::{About, Admin};
pub use attributes::all_search_attributes;
pub use namespaces::{Mover, NamespaceCalls, Offer};
pub use operator::{Governed, Operator, listed_cluster};
