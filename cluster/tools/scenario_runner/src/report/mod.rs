//! The result of a scenario: as text, JSON, JUnit XML and an HTML timeline. None of them has a date or a real duration of a
//! simulation, so the same seeds give the same bytes.

pub(crate) mod junit;
mod page;
mod summary;
mod text;

pub use self::{
    page::timeline_page,
    summary::{Report, Shrunk},
};
