//! Reads one namespace of a backup for `meridian import-backup`: checks each run, and adapts the run to the copy
//! (`docs/internals/import-backup.md`).

mod adaptation;
mod losses;
mod selection;
mod source;

pub use self::source::Source;
