//! Runs the same raw scripts, valid and invalid, against Meridian and the real dev server. Codes, details and responses
//! must be equal after normalization (`normal.rs`). Known differences are listed with their reasons (`known.rs`).
//!
//! `TESTS_SERVER=temporal` runs the real server against itself, which shows whether the scripts are deterministic.

mod compare;
mod known;
mod normal;
mod side;

mod activities;
mod activity_control;
mod bad_input;
mod batches;
mod build_ids;
mod children;
mod commands;
mod control;
mod deployments;
mod eager_activities;
mod every_method;
mod generated;
mod history;
mod http_api;
mod limits;
mod namespaces;
mod nexus;
mod nexus_endpoints;
mod operator;
mod options;
mod other_namespaces;
mod pauses;
mod queries;
mod resets;
mod schedule_calls;
mod schedules;
mod sdk_expectations;
mod search_attributes;
mod standalone_activities;
mod standalone_operations;
mod start;
mod task_queues;
mod update_with_start;
mod updates;
mod visibility;
mod workers;
mod workflow_rules;
mod workflow_tasks;
