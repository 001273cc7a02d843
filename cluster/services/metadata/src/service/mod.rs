//! The RPCs that this crate serves.

mod admin;
mod attributes;
mod endpoints;
mod namespaces;
mod operator;
mod soft_deletion;

pub use crate::service::{
    admin::{Admin, ServerInfo},
    attributes::all_search_attributes,
    namespaces::{ClustersHandler, ConfirmSettings, FailoverHandler, NamespaceCalls, NamespaceFeatures},
    operator::{IsGoverned, IsProtected, Operator, listed_cluster},
};
