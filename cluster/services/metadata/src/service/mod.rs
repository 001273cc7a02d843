//! The RPCs that this crate serves.

mod admin;
mod attributes;
mod deletion;
mod endpoints;
mod namespaces;
mod operator;
mod soft_deletion;

pub use crate::service::{
    admin::{Admin, ServerInfo},
    attributes::all_search_attributes,
    namespaces::{
        ApplyDefaults, ClustersHandler, ConfirmSettings, Delegated, FailoverHandler, NamespaceCalls, NamespaceFeatures,
        Requester,
    },
    operator::{IsProtected, Operator, listed_cluster},
};
