//! The public API of one cluster, by raw calls, the published SDKs, the `temporal` command line and the Web UI.

mod batches;
mod cli;
mod dev_server;
mod differential;
mod dynamic;
mod history_files;
mod http_api;
mod newest_api;
mod nexus;
mod request_fields;
mod rollouts;
mod rules;
mod sdk;
mod unbuilt;
mod watching;
mod web_ui;
