//! Requests of callers and workers to a workflow, and the events that they write.
//!
//! A test drives a [`world::World`] and compares the resulting history: one line per run, events by short names.

mod activities;
mod activity_control;
mod closing;
mod commands;
mod failovers;
mod limits;
mod options;
mod queries;
mod signals;
mod starts;
mod timers;
mod update_with_start;
mod updates;
mod workflow_tasks;
mod world;
