//! The RPCs that this crate serves.

mod admin;
mod attributes;
mod endpoints;
mod namespaces;
mod operator;

pub use admin::{Admin, ServerInfo};
pub use attributes::all_search_attributes;
pub use namespaces::{ConfirmSettings, FailoverHandler, NamespaceCalls, NamespaceFeatures};
pub use operator::{IsGoverned, Operator, listed_cluster};
