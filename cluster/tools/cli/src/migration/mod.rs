//! `meridian migrate` and `meridian import`: the two ways from Temporal to Meridian. Their steps are in [`migration`].

mod connecting;
mod import;
mod migrate;

pub use self::{import::Import, migrate::Migrate};
