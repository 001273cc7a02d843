//! The rules of erasure: whom it waits for, and what it leaves for a cluster that it could not wait for.

mod members;
mod remains;

pub(super) use self::{
    members::Members,
    remains::{Exposure, RemovalReason, expired_branch_rows, is_obsolete, tombstone_rows, unsettled_loss},
};
