//! The facts that every process has, a witness too: its clock and its certificates.

use adapters::Ports;
use proto::{
    grpc::Reply,
    meridian::doctor::v1::{Facts, GetFactsRequest, doctor_service_server::DoctorService},
};
use tonic::{Request, Response};

pub(super) fn facts(ports: &Ports) -> Facts {
    Facts {
        time: Some((ports.now)().into()),
        certificates: (ports.certificates)().into_iter().map(|(key, expiry)| (key, expiry.into())).collect(),
        ..Facts::default()
    }
}

/// The service of a witness, which makes no diagnosis itself.
pub struct WitnessFacts(pub Ports);

impl DoctorService for WitnessFacts {
    fn get_facts(&self, _: Request<GetFactsRequest>) -> Reply<'_, Facts> {
        Box::pin(async move { Ok(Response::new(facts(&self.0))) })
    }
}
