//! Never compiled. Cargo resolves features for the packages that a command names, and compiles a package again for each
//! set of features below it. `tests/run` names this package in every command, and this package depends on everything. So
//! all selections of tests get the same features, and share one build.
//!
//! It is a binary without tests, because `cargo test --lib` would compile a library, and with it all dependencies.

fn main() {}
