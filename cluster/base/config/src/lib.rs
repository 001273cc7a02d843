//! Static configuration of one cluster.
//!
//! This crate opens no socket and no database, resolves no name, renders no template, reads no environment variable and
//! changes no running server. It turns the text of one file into a fully validated [`Config`], or into all of the
//! file's [`Problem`]s. It never guesses. If a key asks for something that does not exist here (another store), the
//! file is refused. If a key has no effect, a [`Notice`] names it.
//!
//! The layout and key names are those of Temporal's static configuration, so that operators find everything where they
//! expect it. As in Temporal, a key without a value (`certFile:`) is the same as no key, and keys are case-sensitive.
//!
//! Reading has two phases. `yaml` parses the text into an untyped tree. Then one module for each part of the file takes
//! typed values out of the tree. It uses a `section::Section`, which tracks the path of every key and which keys were
//! not read. So every wrong value is reported, whereas a deserializer would stop at the first one.

mod address;
mod encoding;
mod loading;
mod report;
mod section;
mod spelling;

mod protection;
mod template;
mod text_list;
mod yaml;

mod allowed_hosts;
mod archival;
mod audit;
mod authorization;
mod backlog;
mod cassandra;
mod cluster;
mod database;
mod destinations;
mod dynamic;
mod frontend;
mod global;
mod host;
mod log;
mod notifications;
mod persistence;
mod redirection;
mod retries;
mod search;
mod service;
mod tls;

mod policies;

mod deployment;

mod config;
mod file;
mod witness;

mod exposure;

pub mod strict;

pub use crate::{
    address::is_local_host,
    allowed_hosts::DefaultHosts,
    archival::{Archival, Archive, Filestore, S3},
    audit::Audit,
    authorization::{Audience, Authorization, ExternalAuthorizer},
    backlog::ReplicationBacklog,
    cassandra::{Keyspace, Login},
    cluster::Cluster,
    config::{Config, parse},
    database::{Database, DatabaseTls, PasswordCommand},
    deployment::{Defaults, Deployment, Place},
    destinations::Destinations,
    dynamic::{Change, Dynamic, DynamicFile, Setting},
    encoding::{decode_text, decode_text_lossy},
    exposure::Strangers,
    file::{LoadError, MAX_FILE_BYTES},
    frontend::Frontend,
    host::Host,
    loading::{Members, is_witness_file, load, load_members, load_policies, load_witness},
    log::{Format, Level, Log},
    notifications::NotificationTarget,
    persistence::{Location, MAX_HISTORY_SHARDS, Persistence, VisibilityLocation, VisibilityStoreConfig},
    policies::{Durability, Mode, Placement, Policy, parse_policies},
    redirection::Redirection,
    report::{Notice, Problem},
    retries::{RetryDefaults, RetryTarget},
    search::SearchIndex,
    service::{Service, Services},
    tls::{Internode, Origin, Pem, PemSource, Tls, TlsChecks, TlsClient, TlsIdentity, TlsServer},
    witness::{Witness, parse_witness},
};
