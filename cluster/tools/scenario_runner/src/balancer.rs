//! The applications' load balancer. It has the rules and the timing of the HAProxy that `meridian proxy-config` sets up, and
//! like that one it knows only what health checks say.

use std::{collections::BTreeSet, error::Error, sync::Arc, time::Duration};

use bytes::Bytes;
use http::uri::PathAndQuery;
use prost::Message;
use proto::{
    grpc::BytesCodec,
    temporal::api::{
        failure::v1::{Failure, failure::FailureInfo},
        workflowservice::v1::{RespondActivityTaskCompletedRequest, RespondActivityTaskFailedRequest},
    },
};
use tokio::{
    select,
    sync::watch,
    time::{sleep, timeout},
};
use tonic::{Request, Response, Status, TimeoutExpired, client::Grpc, transport::Channel};

use crate::{
    shared::Shared,
    testbed::{Endpoint, Health, Testbed},
};

/// Sends each call to the first of the healthiest endpoints. Clones share all state.
#[derive(Clone)]
pub struct Balancer {
    pub(crate) testbed: Arc<dyn Testbed>,
    endpoints: Arc<[Endpoint]>,
    pub(crate) health: watch::Sender<Vec<Health>>,
    /// The clusters that get only the calls which name them. An operator would not list a spare or a retired cluster.
    pub(crate) unlisted: Shared<BTreeSet<String>>,
}

impl Balancer {
    /// Starts the health checks.
    #[must_use]
    pub fn start(testbed: &Arc<dyn Testbed>) -> Self {
        let endpoints: Arc<[Endpoint]> = testbed.endpoints().into();
        let health = watch::Sender::new(vec![Health::Down; endpoints.len()]);
        let balancer = Self { testbed: testbed.clone(), health, endpoints, unlisted: Shared::default() };
        for index in 0..balancer.endpoints.len() {
            testbed.spawn(Box::pin(balancer.clone().check(testbed.clone(), index)));
        }
        balancer
    }

    /// Makes a unary call, to the cluster `via` or to any.
    ///
    /// # Errors
    ///
    /// The cluster's, or UNAVAILABLE if the connection breaks or the endpoint is marked down meanwhile.
    pub async fn call(
        &self,
        via: Option<&str>,
        path: PathAndQuery,
        request: Request<Bytes>,
    ) -> Result<Response<Bytes>, Status> {
        let (index, health) = self.choose(|cluster| via.map_or_else(|| self.is_listed(cluster), |via| via == cluster));
        let Endpoint { cluster, channel } = &self.endpoints[index];
        let mut grpc = Grpc::new(channel.clone()).max_decoding_message_size(usize::MAX);
        let call = async {
            grpc.ready().await.map_err(|error| Status::from_error(error.into()))?;
            grpc.unary(request, path, BytesCodec).await
        };
        let (tolerated, mut changes) =
            (if via.is_some() { Health::Answering } else { health.min(Health::Answering) }, self.health.subscribe());
        let result = select! {
            biased;
            _ = changes.wait_for(|all| tolerated < all[index]) => Err(Status::unavailable(format!("{cluster} fails its health check"))),
            result = call => result,
        };
        result.map_err(|status| match status.source() {
            _ if status.message() == TimeoutExpired(()).to_string() => {
                Status::deadline_exceeded(format!("{cluster} does not respond"))
            }
            Some(_) => Status::unavailable(format!("no connection to {cluster}")),
            None => status,
        })
    }

    /// Turns the completion of an activity into a failure, if it goes to a cluster whose workers are to fail.
    pub fn with_worker_faults(
        &self,
        via: Option<&str>,
        path: PathAndQuery,
        request: &mut Request<Bytes>,
    ) -> PathAndQuery {
        let is_failed = path.path().ends_with("/RespondActivityTaskCompleted")
            && self.testbed.faults().fails_workers(via.unwrap_or_else(|| self.preferred(None)));
        let Some(Ok(completed)) =
            is_failed.then(|| RespondActivityTaskCompletedRequest::decode(request.get_ref().clone()))
        else {
            return path;
        };
        let RespondActivityTaskCompletedRequest { task_token, identity, namespace, .. } = completed;
        let failure_info = Some(FailureInfo::ApplicationFailureInfo(Default::default()));
        let failure =
            Some(Failure { message: "the fault failWorkers is in effect".into(), failure_info, ..Failure::default() });
        let failed =
            RespondActivityTaskFailedRequest { task_token, identity, namespace, failure, ..Default::default() };
        *request.get_mut() = failed.encode_to_vec().into();
        PathAndQuery::from_static("/temporal.api.workflowservice.v1.WorkflowService/RespondActivityTaskFailed")
    }

    /// A channel to the healthiest process of a cluster.
    #[must_use]
    pub fn channel(&self, cluster: &str) -> Channel {
        self.endpoints[self.choose(|it| it == cluster).0].channel.clone()
    }

    /// The cluster that gets the calls, if `except` is left out.
    #[must_use]
    pub fn preferred(&self, except: Option<&str>) -> &str {
        &self.endpoints[self.choose(|it| Some(it) != except && self.is_listed(it)).0].cluster
    }

    /// Whether the listed endpoints pass their health checks, and the others answer.
    pub(crate) fn is_all_healthy(&self) -> bool {
        let needed = |it: &Endpoint| if self.is_listed(&it.cluster) { Health::Routable } else { Health::Answering };
        self.endpoints.iter().zip(self.health.borrow().iter()).all(|(endpoint, health)| *health <= needed(endpoint))
    }

    fn is_listed(&self, cluster: &str) -> bool {
        !self.unlisted.lock().contains(cluster)
    }

    fn choose(&self, is_eligible: impl Fn(&str) -> bool) -> (usize, Health) {
        let health = self.health.borrow();
        let eligible =
            health.iter().copied().enumerate().filter(|(index, _)| is_eligible(&self.endpoints[*index].cluster));
        eligible.min_by_key(|(_, health)| *health).unwrap_or((0, Health::Down))
    }

    async fn check(self, testbed: Arc<dyn Testbed>, index: usize) {
        let (mut believed, mut streak) = (Health::Down, 0);
        loop {
            let found = timeout(CHECK_TIMEOUT, testbed.health(index)).await.unwrap_or(Health::Down);
            streak = if found == believed { 0 } else { streak + 1 };
            if streak >= if believed < found { FALL } else { RISE } {
                (believed, streak) = (found, 0);
                self.health.send_modify(|all| all[index] = found);
            }
            sleep(if streak == 0 { CHECK_INTERVAL } else { CHECK_INTERVAL / 2 }).await;
        }
    }
}

const CHECK_INTERVAL: Duration = Duration::from_millis(500);
const CHECK_TIMEOUT: Duration = Duration::from_secs(1);
/// How many checks in a row mark an endpoint down, and up.
const FALL: u32 = 2;
const RISE: u32 = 4;
