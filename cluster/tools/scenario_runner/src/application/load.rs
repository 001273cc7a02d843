//! The clients of the steady load. The longest that one of them waits is the RTO.

use std::{sync::Arc, time::Duration};

use futures_util::FutureExt;
use proto::{
    grpc::detail,
    temporal::api::{
        enums::v1::NamespaceState,
        errordetails::v1::{NamespaceInvalidStateFailure, WorkflowNotReadyFailure},
    },
};
use scenario::{Call, Instruction, Load};
use tokio::{
    sync::Notify,
    time::{Instant, sleep, sleep_until, timeout},
};
use tokio_util::task::TaskTracker;
use tonic::{Code, Status};

use super::calls;
use crate::{
    client::{Client, is_retryable},
    context::Context,
    outcome::Failure,
    shared::{RETRY_INTERVAL, Shared},
    traffic::WorkflowKey,
};

/// Clones share all state.
#[derive(Clone)]
pub(crate) struct Clients {
    context: Context,
    tasks: TaskTracker,
    waits: Shared<Waits>,
    /// Why a client has last repeated a call.
    last_retry: Shared<String>,
}

/// Of the starts and signals that go through the load balancer. An update also waits for a worker.
#[derive(Clone, Copy, Default)]
pub(crate) struct Waits {
    pub(crate) longest: Option<Duration>,
    pub(crate) unanswered: u64,
}

/// One entry of `load`.
struct Stream {
    load: Load,
    client: Client,
    succeeded: Notify,
}

impl Clients {
    pub(crate) fn start(context: &Context) -> Self {
        let (waits, last_retry) = Default::default();
        let clients = Self { context: context.clone(), tasks: TaskTracker::new(), waits, last_retry };
        for (load, number) in context.scenario.load.iter().zip(1..) {
            let stream = Stream {
                client: Client::application(&context.gateway, load.via.as_deref()),
                load: load.clone(),
                succeeded: Notify::new(),
            };
            context.spawn(clients.clone().generate(Arc::new(stream), number).boxed());
        }
        clients
    }

    pub(crate) fn waits(&self) -> Waits {
        *self.waits.lock()
    }

    pub(crate) fn last_retry(&self) -> String {
        self.last_retry.lock().clone()
    }

    pub(crate) fn are_done(&self) -> bool {
        self.tasks.is_empty()
    }

    /// The load is open: it does not slow down while calls wait.
    async fn generate(self, stream: Arc<Stream>, number: u32) {
        for index in 0_u32.. {
            sleep_until(self.context.timeline.begin + Duration::from_secs_f64(f64::from(index) / stream.load.rate))
                .await;
            if self.context.ended.is_cancelled() {
                return;
            }
            let key =
                WorkflowKey { namespace: stream.load.namespace.clone(), id: format!("load-{number}-{}", index + 1) };
            self.context.spawn(self.tasks.track_future(self.clone().drive(stream.clone(), key)).boxed());
        }
    }

    async fn drive(self, stream: Arc<Stream>, key: WorkflowKey) {
        self.send(&stream, &key, &Call::Start(stream.load.steps.clone()), &key.id).await;
        for (index, step) in stream.load.steps.iter().enumerate() {
            let call = match step {
                Instruction::Signal => Call::Signal,
                Instruction::Update => Call::Update,
                Instruction::Cancel => Call::Cancel,
                _ => continue,
            };
            sleep(stream.load.interval).await;
            self.send(&stream, &key, &call, &format!("{}-{index}", key.id)).await;
        }
    }

    /// Retries with backoff. Another client's success ends the backoff, which would otherwise be part of the RTO.
    async fn send(&self, stream: &Stream, key: &WorkflowKey, call: &Call, request_id: &str) {
        let (begin, is_measured) = (Instant::now(), stream.load.via.is_none() && *call != Call::Update);
        self.waits.lock().unanswered += u64::from(is_measured);
        while let Err(status) =
            calls::attempt(&stream.client, &self.context.scenario.deployment, key, call, request_id).await
        {
            // A failover has lost the workflow, or an earlier attempt has got through.
            if matches!(status.code(), Code::NotFound | Code::AlreadyExists) {
                break;
            }
            // The call has taken the run past the scenario's own limit, and the server has terminated the run.
            if status.code() == Code::InvalidArgument && self.context.scenario.deployment.max_events.is_some() {
                break;
            }
            if !is_retryable(&status) && !is_soft_deletion(&status) && !is_update_of_failed_task(call, &status) {
                let found = format!("a call about {} got {:?}: {}", key.id, status.code(), status.message());
                self.context.fail(Failure::invariant("a fault causes only errors that SDKs retry", found));
                break;
            }
            *self.last_retry.lock() = format!("a call about {} got {:?}: {}", key.id, status.code(), status.message());
            sleep(RETRY_INTERVAL).await;
            _ = timeout(MAX_BACKOFF.min(begin.elapsed() / 2), stream.succeeded.notified()).await;
        }
        stream.succeeded.notify_waiters();
        if is_measured {
            let mut waits = self.waits.lock();
            *waits = Waits { longest: waits.longest.max(Some(begin.elapsed())), unanswered: waits.unanswered - 1 };
        }
    }
}

/// No SDK retries this refusal, but a step has asked for it. The load waits for the restore, as its users would.
fn is_soft_deletion(status: &Status) -> bool {
    detail::<NamespaceInvalidStateFailure>(status).is_some_and(|it| it.state() == NamespaceState::SoftDeleted)
}

/// As in Temporal, an update fails with the workflow task that carries it, for example if a signal has arrived before the task's command
/// to close the run. No fault is needed for that. An update is also refused while the task keeps failing. Either way it has had no effect.
fn is_update_of_failed_task(call: &Call, status: &Status) -> bool {
    *call == Call::Update && detail::<WorkflowNotReadyFailure>(status).is_some()
}

const MAX_BACKOFF: Duration = Duration::from_secs(10);
