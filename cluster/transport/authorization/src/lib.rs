//! Verifies tokens and determines what their bearers may do. This crate knows nothing of methods or connections.
//!
//! A caller sends a signed token (a JWT). The signing keys come from sources that the operator configures, and are
//! refreshed periodically. The token lists [`permissions`]: a role in a namespace, or cluster-wide. Names in
//! certificates may have permissions, too. A [`Guard`] combines all of this. An operator may have an external
//! authorizer decide instead of the roles ([`DecisionCache`]). Clusters may authenticate each other with shared secrets
//! ([`ClusterTokens`]), and present [`ApiKeys`] to Temporal. The time and the responses of other services are passed in as
//! arguments.
//!
//! The modules are in reading order.

mod claims;
mod permissions;
mod signatures;

mod keys;
mod token;

mod guard;

mod decisions;

mod api_keys;
mod cluster_tokens;

pub use crate::{
    api_keys::ApiKeys,
    claims::{Api, Caller, Claims, Role},
    cluster_tokens::ClusterTokens,
    decisions::{Decision, DecisionCache, DecisionRequest},
    guard::{Guard, KeyFetch},
    token::Refusal,
};
