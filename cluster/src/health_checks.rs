//! The state that gRPC's health service reports.

use tonic_health::{ServingStatus, server::HealthReporter};

/// The status that health checks return.
pub(crate) struct Health {
    pub(crate) reporter: HealthReporter,
    /// The service names that health checks accept.
    pub(crate) services: Vec<&'static str>,
}

impl Health {
    /// Sets the status of every service name.
    pub(crate) async fn set(&self, status: ServingStatus) {
        for service in &self.services {
            self.reporter.set_service_status(*service, status).await;
        }
    }
}
