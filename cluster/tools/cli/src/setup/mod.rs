//! The commands that write configuration: `meridian init` for a new deployment, and `meridian proxy-config` for the proxy
//! beside an application.

mod certificates;
mod files;
mod haproxy;
mod init;
mod place;
mod proxy_config;
mod stores;

pub use self::{init::Init, proxy_config::ProxyConfig};
