//! The steps that replace a cluster by another one while its namespaces are served: [`Add`], [`move_namespaces`] and
//! [`Retire`]. [`Replace`] does it for a cluster that has lost its database.
//!
//! Each step derives what is left to do from the state of the clusters, so it can be interrupted and run again.

mod add;
mod moving;
mod operator;
mod replace;
mod retire;
mod survey;

pub use self::{
    add::{Add, Added},
    moving::move_namespaces,
    operator::{Address, Operator},
    replace::{Replace, Replaced},
    retire::{Retire, Retired},
};
