//! Meridian as it is deployed: databases, several processes, crashes, TLS and authorization.

mod authorization;
mod crash;
mod hosts;
mod isolation;
mod permissions;
mod postgres;
mod run_page;
mod stores;
mod tls;
