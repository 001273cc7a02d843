//! Passes inputs to the components of replication, and their decisions on to other components.

mod erasing;
mod joining;
mod receiving;
mod sending;
