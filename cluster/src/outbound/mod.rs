//! Requests that leave this host for workflows, Nexus handlers and webhooks.

pub(crate) mod external_requests;
pub(crate) mod nexus_calls;
pub(crate) mod notifications;
