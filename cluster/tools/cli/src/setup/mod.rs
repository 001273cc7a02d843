//! The commands that write configuration: `meridian init` for a new deployment, `meridian certificates` and `meridian extend`
//! for the folders that it wrote, and `meridian proxy-config` for the proxy beside an application.

mod authority;
mod certificates;
mod contents;
mod deployment;
mod extend;
mod files;
mod haproxy;
mod init;
mod place;
mod proxy_config;
mod reconstruction;
mod record;
mod rotation;
mod stores;

pub use self::{certificates::Certificates, extend::Extend, init::Init, proxy_config::ProxyConfig};
