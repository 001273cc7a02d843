//! The facts that every process has, a witness too: its clock and its certificates.

use ports::Ports;
use proto::meridian::doctor::v1::{Facts, GetFactsRequest, doctor_service_server::DoctorService};
use tonic::{Request, Response, Status, async_trait};

pub(super) fn facts(ports: &Ports) -> Facts {
    Facts {
        time: Some((ports.now)().into()),
        certificates: (ports.certificates)().into_iter().map(|(key, expiry)| (key, expiry.into())).collect(),
        ..Facts::default()
    }
}

/// The service of a witness, which makes no diagnosis itself.
pub struct WitnessFacts(pub Ports);

#[async_trait]
impl DoctorService for WitnessFacts {
    async fn get_facts(&self, _: Request<GetFactsRequest>) -> Result<Response<Facts>, Status> {
        Ok(Response::new(facts(&self.0)))
    }
}
