//! `meridian migrate` and `meridian import`, the two ways from Temporal to Meridian, and the options of `meridian import-backup`.
//! Their steps are in [`procedures::migration`].

mod connecting;
mod import;
mod import_backup;
mod migrate;

pub use self::{import::Import, import_backup::BackupCopy, migrate::Migrate};
