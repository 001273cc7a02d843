//! The conversations, and the tests of their runner. Unit tests in the library would have it optimised a second time.

mod costs;
mod faults;
mod generated;
mod notation;
mod scripts;
