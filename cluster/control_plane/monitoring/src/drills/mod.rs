//! `meridian.drill.v1.DrillService`: stores the records of drills. The drills themselves are executed by
//! `meridian drill run`, or on a schedule ([`schedules`]).

mod ownership;
pub mod schedules;

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use crate::notifications::{NotificationEvent, Notifications};
use bytes::Bytes;
use futures_util::future::join_all;
use metadata::{Clusters, PeerChannel};
use multi_host::forwarding::{FORWARDED_HEADER, forwarded};
use prost::Message as _;
use proto::{
    grpc::Reply,
    meridian::drill::v1::{
        AbortDrillRequest, AbortDrillResponse, DeleteDrillScheduleRequest, DeleteDrillScheduleResponse, Drill,
        DrillSchedule, DrillSchedules, GetDrillRequest, GetDrillResponse, Kept, ListDrillSchedulesRequest,
        ListDrillsRequest, ListDrillsResponse, Place, State, TellDrillRequest, TellDrillResponse,
        drill_service_client::DrillServiceClient, drill_service_server::DrillService,
    },
};
use quorum_driver::Author;
use replicator::time::Timestamp;
use store::{Store, Unavailable};
use tokio::{sync::Mutex, time::timeout};
use tonic::{Request, Response, Status};

use crate::drills::schedules::Scheduler;

/// Implements the service. Clones share all state.
#[derive(Clone)]
pub struct Drills {
    store: Arc<dyn Store>,
    clusters: Clusters,
    notifications: Notifications,
    scheduler: Scheduler,
    /// Held while drills are written. Writes by other hosts of the cluster are detected through document versions.
    writing: Arc<Mutex<()>>,
}

impl Drills {
    /// Creates the service.
    pub fn new(store: Arc<dyn Store>, clusters: Clusters, notifications: Notifications, scheduler: Scheduler) -> Self {
        Self { store, clusters, notifications, scheduler, writing: Arc::default() }
    }

    /// The namespaces that have passed a drill lately.
    pub async fn passed_within(&self, now: Timestamp, age: Duration) -> Result<BTreeSet<String>, Status> {
        let mut namespaces = BTreeSet::new();
        for place in self.load_index().await.map_err(unavailable)?.1.places.iter().rev() {
            let Some((_, drill)) = self.read(place).await.map_err(unavailable)? else { continue };
            if age < now.since(drill.began.map(Timestamp::from).unwrap_or_default()) {
                break;
            }
            if drill.state() == State::Passed {
                namespaces.extend(drill.namespaces);
            }
        }
        Ok(namespaces)
    }

    async fn load_index(&self) -> Result<(Option<i64>, Kept), Unavailable> {
        let Some((version, bytes)) = self.store.document(INDEX_DOCUMENT).await? else {
            return Ok((None, Kept::default()));
        };
        let index = Kept::decode(bytes).map_err(|error| Unavailable(format!("the list of drills: {error}")))?;
        Ok((Some(version), index))
    }

    /// The drill at a storage position, unless another drill has just taken that position.
    async fn read(&self, place: &Place) -> Result<Option<(i64, Drill)>, Unavailable> {
        let Some((version, bytes)) = self.store.document(&name(place.number)).await? else { return Ok(None) };
        let drill = Drill::decode(bytes).map_err(|error| Unavailable(format!("drill {}: {error}", place.id)))?;
        Ok(Some((version, drill)).filter(|(_, drill)| drill.id == place.id))
    }

    async fn find(&self, id: &str) -> Result<Drill, Status> {
        let (_, index) = self.load_index().await.map_err(unavailable)?;
        let place = index.places.iter().find(|place| place.id == id);
        let found = match place {
            Some(place) => self.read(place).await.map_err(unavailable)?,
            None => None,
        };
        found.map(|(_, drill)| drill).ok_or_else(|| Status::not_found(format!("there is no drill {id}")))
    }

    /// Replaces a drill with the result of `change`, and returns the result.
    async fn write(
        &self,
        id: &str,
        change: impl Fn(Option<Drill>) -> Option<Drill> + Send,
    ) -> Result<Option<Drill>, Unavailable> {
        let _guard = self.writing.lock().await;
        loop {
            let (listed, mut index) = self.load_index().await?;
            let known = index.places.iter().find(|place| place.id == id).cloned();
            let is_known = known.is_some();
            let place = known.unwrap_or_else(|| {
                let number = if index.places.len() < MAX_DRILLS {
                    index.places.len()
                } else {
                    index.places.remove(0).number as usize
                };
                Place { id: id.to_owned(), number: u32::try_from(number).unwrap_or_default() }
            });
            let written = self.store.document(&name(place.number)).await?;
            let before = self.read(&place).await?.map(|(_, drill)| drill);
            let Some(drill) = change(before) else { return Ok(None) };
            let bytes = Bytes::from(drill.encode_to_vec());
            if self.store.put_document(&name(place.number), written.map(|(version, _)| version), bytes).await?.is_none()
            {
                continue;
            }
            if is_known {
                return Ok(Some(drill));
            }
            index.places.push(place);
            if self.store.put_document(INDEX_DOCUMENT, listed, index.encode_to_vec().into()).await?.is_some() {
                return Ok(Some(drill));
            }
        }
    }

    /// Forwards a call to every connected cluster. A cluster that does not respond only learns of later drills.
    async fn forward_to_peers<F>(&self, call: impl Fn(DrillServiceClient<PeerChannel>) -> F)
    where
        F: Future<Output = ()>,
    {
        let view = self.clusters.view();
        let calls = view
            .peers
            .values()
            .map(|peer| timeout(FORWARD_TIMEOUT, call(DrillServiceClient::new(peer.channel.clone()))));
        join_all(calls).await;
    }
}

impl DrillService for Drills {
    fn tell_drill(&self, request: Request<TellDrillRequest>) -> Reply<'_, TellDrillResponse> {
        Box::pin(async move {
            let is_forwarded = request.metadata().contains_key(FORWARDED_HEADER);
            let TellDrillRequest { drill, parts } = request.into_inner();
            let drill = drill.ok_or_else(|| Status::invalid_argument("drill is missing"))?;
            if drill.id.is_empty() || MAX_ID_BYTES < drill.id.len() {
                return Err(Status::invalid_argument(format!("drill.id must have 1 to {MAX_ID_BYTES} bytes")));
            }
            if MAX_EVIDENCE_BYTES < drill.evidence.len() {
                return Err(Status::invalid_argument(format!(
                    "drill.evidence is larger than {MAX_EVIDENCE_BYTES} bytes"
                )));
            }
            let may_go_on = is_forwarded || self.record_move(&drill, parts).await?;
            let received = drill.clone();
            let written = self.write(&drill.id, move |before| {
                let is_to_abort = received.is_to_abort || before.is_some_and(|before| before.is_to_abort);
                Some(Drill { is_to_abort, ..received.clone() })
            });
            let written = written.await.map_err(unavailable)?;
            if !is_forwarded {
                if drill.state() == State::Failed {
                    self.notifications.notify(NotificationEvent::Drill(Box::new(drill.clone())));
                }
                self.forward_to_peers(|mut peer| {
                    let request = forwarded(TellDrillRequest { drill: Some(drill.clone()), parts: Vec::new() });
                    async move { drop(peer.tell_drill(request).await) }
                })
                .await;
            }
            Ok(Response::new(TellDrillResponse {
                is_to_abort: !may_go_on || written.is_some_and(|drill| drill.is_to_abort),
            }))
        })
    }

    fn list_drills(&self, _: Request<ListDrillsRequest>) -> Reply<'_, ListDrillsResponse> {
        Box::pin(async move {
            let (_, index) = self.load_index().await.map_err(unavailable)?;
            let mut drills = Vec::new();
            for place in index.places.iter().rev().take(MAX_LISTED) {
                if let Some((_, drill)) = self.read(place).await.map_err(unavailable)? {
                    drills.push(Drill { evidence: Bytes::new(), ..drill });
                }
            }
            Ok(Response::new(ListDrillsResponse { drills }))
        })
    }

    fn get_drill(&self, request: Request<GetDrillRequest>) -> Reply<'_, GetDrillResponse> {
        Box::pin(async move {
            let drill = self.find(&request.into_inner().id).await?;
            Ok(Response::new(GetDrillResponse { drill: Some(drill) }))
        })
    }

    fn abort_drill(&self, request: Request<AbortDrillRequest>) -> Reply<'_, AbortDrillResponse> {
        Box::pin(async move {
            let is_forwarded = request.metadata().contains_key(FORWARDED_HEADER);
            let id = request.into_inner().id;
            if self.find(&id).await?.state() != State::Running {
                return Err(Status::failed_precondition(format!("drill {id} has already ended")));
            }
            let abort = |before: Option<Drill>| before.map(|drill| Drill { is_to_abort: true, ..drill });
            self.write(&id, abort).await.map_err(unavailable)?;
            if !is_forwarded {
                self.forward_to_peers(|mut peer| {
                    let request = forwarded(AbortDrillRequest { id: id.clone() });
                    async move { drop(peer.abort_drill(request).await) }
                })
                .await;
            }
            Ok(Response::new(AbortDrillResponse {}))
        })
    }

    fn schedule_drill(&self, request: Request<DrillSchedule>) -> Reply<'_, DrillSchedule> {
        Box::pin(async move {
            let author = Author::of(&request);
            self.scheduler.put(request.into_inner(), author.as_str()).await.map(Response::new)
        })
    }

    fn list_drill_schedules(&self, _: Request<ListDrillSchedulesRequest>) -> Reply<'_, DrillSchedules> {
        Box::pin(async move { Ok(Response::new(self.scheduler.list())) })
    }

    fn delete_drill_schedule(
        &self,
        request: Request<DeleteDrillScheduleRequest>,
    ) -> Reply<'_, DeleteDrillScheduleResponse> {
        Box::pin(async move {
            self.scheduler
                .delete(&request.into_inner().name)
                .await
                .map(|()| Response::new(DeleteDrillScheduleResponse {}))
        })
    }
}

#[allow(clippy::needless_pass_by_value, reason = "it is passed to map_err")]
fn unavailable(cause: Unavailable) -> Status {
    Status::unavailable(format!("the store is unavailable: {cause}"))
}

fn name(number: u32) -> String {
    format!("drill {number}")
}

/// The document that lists drills.
const INDEX_DOCUMENT: &str = "drills";

/// The maximum number of drills that are retained.
const MAX_DRILLS: usize = 500;

/// The maximum number of drills that are listed.
const MAX_LISTED: usize = 100;

const MAX_ID_BYTES: usize = 100;

/// The maximum size of a drill's evidence, in bytes.
const MAX_EVIDENCE_BYTES: usize = 1 << 20;

/// How long another cluster may take to store a drill.
const FORWARD_TIMEOUT: Duration = Duration::from_secs(1);
