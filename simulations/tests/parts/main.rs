//! Tests of the simulator's own parts. Unit tests in the library would have it optimised a second time.

mod event_queue;
mod excerpts;
mod exemptions;
mod one_worker_per_attempt;
mod pages;
mod plans;
mod programs;
mod random;
mod scenarios;
mod shrinking;
mod streams;
mod swarm;
mod worker_caches;
mod written;
