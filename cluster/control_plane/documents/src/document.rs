//! Replicated documents: small records that every cluster stores whole, and merges with the copies of its peers.
//!
//! A merge is commutative and idempotent, so copies may be exchanged in any order and at any time. One host sends the
//! cluster's copy to each peer after every change, and again now and then for a peer that has lost it. A document that was
//! never written causes no traffic.

use std::{future::pending, sync::Arc, time::Duration};

use bytes::Bytes;
use environment::Spawner;
use futures_util::future::join_all;
use host_calls::Hosts;
use metadata::{Clusters, Peer};
use prost::Message;
use proto::{
    grpc::Reply,
    meridian::{
        documents::{
            v1 as wire,
            v1::{
                ClockSkews, document_service_client::DocumentServiceClient, document_service_server::DocumentService,
            },
        },
        drill::v1::DrillSchedules,
        evacuation::v1::Evacuations,
        shares::v1::{Canaries, TemporaryMoves},
        timeline::v1::FailoverLog,
        verification::v1::{Scrubs, Verifications},
    },
};
use store::{Store, Unavailable};
use tokio::{
    select,
    sync::{Mutex, watch},
    time::{Instant, sleep, timeout},
};
use tonic::{Code, Request, Response, Status};

/// The content of a replicated document.
pub trait Replicated: Message + Default + Clone + PartialEq + 'static {
    /// Its name in the store and between clusters.
    const NAME: &'static str;

    /// Adds what another copy knows.
    fn merge_copy(&mut self, other: Self);
}

/// What the documents of a cluster depend on.
#[derive(Clone)]
pub struct Parts {
    /// The cluster's main store.
    pub store: Arc<dyn Store>,
    /// This cluster and its peers.
    pub clusters: Clusters,
    /// `None` if this process is the whole cluster.
    pub hosts: Option<Hosts>,
    /// Spawns background tasks.
    pub spawn: Spawner,
}

/// All replicated documents, and the service through which they are exchanged. Clones share all state.
#[derive(Clone)]
pub struct Documents {
    /// The evacuations of all clusters.
    pub evacuations: Document<Evacuations>,
    /// The log of failovers.
    pub failovers: Document<FailoverLog>,
    /// The schedules of drills.
    pub drill_schedules: Document<DrillSchedules>,
    /// The results of anti-entropy.
    pub verifications: Document<Verifications>,
    /// What the scrubbers have found.
    pub scrubs: Document<Scrubs>,
    /// The latest canary failover of each namespace.
    pub canaries: Document<Canaries>,
    /// The moves that canaries and drills make.
    pub temporary_moves: Document<TemporaryMoves>,
    /// The times in which clocks have disagreed.
    pub clock_skews: Document<ClockSkews>,
}

impl Documents {
    /// Reads the documents, and starts replicating them.
    pub async fn open(parts: &Parts) -> Result<Self, Unavailable> {
        let (evacuations, failovers, drill_schedules) =
            (Document::open(parts).await?, Document::open(parts).await?, Document::open(parts).await?);
        evacuations.start();
        failovers.start();
        drill_schedules.start();
        let verifications = Document::open(parts).await?;
        verifications.start();
        let canaries = Document::open(parts).await?;
        canaries.start();
        let temporary_moves = Document::open(parts).await?;
        temporary_moves.start();
        let scrubs = Document::open(parts).await?;
        scrubs.start();
        let clock_skews = Document::open(parts).await?;
        clock_skews.start();
        Ok(Self {
            evacuations,
            failovers,
            drill_schedules,
            verifications,
            scrubs,
            canaries,
            temporary_moves,
            clock_skews,
        })
    }
}

impl DocumentService for Documents {
    fn tell_document(&self, request: Request<wire::Document>) -> Reply<'_, wire::Document> {
        Box::pin(async move {
            let wire::Document { name, content } = request.into_inner();
            let content = match name.as_str() {
                <Evacuations as Replicated>::NAME => self.evacuations.receive(content).await?,
                <FailoverLog as Replicated>::NAME => self.failovers.receive(content).await?,
                <DrillSchedules as Replicated>::NAME => self.drill_schedules.receive(content).await?,
                <Verifications as Replicated>::NAME => self.verifications.receive(content).await?,
                <Scrubs as Replicated>::NAME => self.scrubs.receive(content).await?,
                <Canaries as Replicated>::NAME => self.canaries.receive(content).await?,
                <TemporaryMoves as Replicated>::NAME => self.temporary_moves.receive(content).await?,
                <ClockSkews as Replicated>::NAME => self.clock_skews.receive(content).await?,
                _ => return Err(Status::unimplemented(format!("name: there is no document {name:?}"))),
            };
            Ok(Response::new(wire::Document { name, content }))
        })
    }
}

/// This cluster's copy of a document. Clones share all state.
#[derive(Clone)]
pub struct Document<M> {
    parts: Parts,
    current: watch::Sender<Arc<M>>,
    /// Held from a read of the store until its result is published, so that the copy never goes back.
    accessing: Arc<Mutex<()>>,
}

impl<M: Replicated> Document<M> {
    async fn open(parts: &Parts) -> Result<Self, Unavailable> {
        let document = Self { parts: parts.clone(), current: watch::Sender::default(), accessing: Arc::default() };
        document.load().await?;
        Ok(document)
    }

    /// The copy in memory.
    pub fn get(&self) -> Arc<M> {
        self.current.borrow().clone()
    }

    /// A receiver that is notified of every change.
    pub fn subscribe(&self) -> watch::Receiver<Arc<M>> {
        self.current.subscribe()
    }

    /// Whether this host is the one that works on the document for its cluster.
    pub fn is_owner(&self) -> bool {
        self.parts.hosts.as_ref().is_none_or(|hosts| hosts.is_my_singleton(M::NAME))
    }

    /// Applies `decide` to the stored copy, again after a conflict with another host, and returns its result. If the call is
    /// cancelled or fails, the copy in memory may lag behind the store until the next exchange.
    pub async fn change<T>(&self, mut decide: impl FnMut(&mut M) -> Result<T, Status>) -> Result<T, Status> {
        let _guard = self.accessing.lock().await;
        for _ in 0..MAX_ATTEMPTS {
            let (version, before) = self.load().await.map_err(unavailable)?;
            let mut next = M::clone(&before);
            let result = decide(&mut next)?;
            if next == *before {
                return Ok(result);
            }
            let bytes = Bytes::from(next.encode_to_vec());
            if MAX_BYTES < bytes.len() {
                return Err(Status::resource_exhausted(format!(
                    "the {} would be larger than {MAX_BYTES} bytes",
                    M::NAME
                )));
            }
            if self.parts.store.put_document(M::NAME, version, bytes).await.map_err(unavailable)?.is_some() {
                self.current.send_replace(Arc::new(next));
                self.notify_hosts();
                return Ok(result);
            }
        }
        Err(Status::unavailable("another process made a concurrent change; try again"))
    }

    /// Exchanges copies with the peers that respond promptly.
    pub async fn synchronize(&self) {
        let view = self.parts.clusters.view();
        let peers = view.peers.values().filter(|peer| peer.temporal.is_none());
        join_all(peers.map(|peer| timeout(PROMPT_TIMEOUT, self.exchange(peer)))).await;
    }

    async fn load(&self) -> Result<(Option<i64>, Arc<M>), Unavailable> {
        let (version, bytes) = self.parts.store.document(M::NAME).await?.unzip();
        let stored = M::decode(bytes.unwrap_or_default());
        let stored = stored.map_err(|error| Unavailable(format!("document {}: {error}", M::NAME)))?;
        if *self.get() != stored {
            self.current.send_replace(Arc::new(stored));
        }
        Ok((version, self.get()))
    }

    async fn receive(&self, content: Bytes) -> Result<Bytes, Status> {
        let theirs = M::decode(content).map_err(|error| Status::invalid_argument(format!("content: {error}")))?;
        self.merge(theirs).await?;
        Ok(self.get().encode_to_vec().into())
    }

    /// Merges another copy, or a part of one, into the stored copy.
    pub async fn merge(&self, theirs: M) -> Result<(), Status> {
        self.change(|ours| {
            ours.merge_copy(theirs.clone());
            Ok(())
        })
        .await
    }

    async fn exchange(&self, peer: &Peer) -> Result<(), Status> {
        let ours = wire::Document { name: M::NAME.into(), content: self.get().encode_to_vec().into() };
        let mut client = DocumentServiceClient::new(peer.channel.clone());
        let theirs = client.tell_document(ours.clone()).await?.into_inner();
        if theirs == ours { Ok(()) } else { self.receive(theirs.content).await.map(drop) }
    }

    /// Has the other hosts read the document. One that misses this reads it a little later anyway.
    fn notify_hosts(&self) {
        for host in self.parts.hosts.iter().flat_map(Hosts::all_others) {
            (self.parts.spawn)(Box::pin(async move {
                let request = wire::Document { name: M::NAME.into(), content: Bytes::new() };
                let _ =
                    timeout(PROMPT_TIMEOUT, DocumentServiceClient::new(host.channel()).tell_document(request)).await;
            }));
        }
    }

    fn start(&self) {
        let document = self.clone();
        (self.parts.spawn)(Box::pin(async move {
            let mut clusters = document.parts.clusters.watch();
            loop {
                let view = clusters.borrow_and_update().clone();
                let peers = view.peers.values().filter(|peer| peer.temporal.is_none());
                let sending = async {
                    join_all(peers.map(|peer| document.send_to(peer))).await;
                    pending().await
                };
                select! {
                    biased;
                    changed = clusters.changed() => if changed.is_err() { return },
                    () = sending => {}
                }
            }
        }));
        if self.parts.hosts.is_some() {
            let document = self.clone();
            (self.parts.spawn)(Box::pin(async move {
                loop {
                    sleep(RELOAD_INTERVAL).await;
                    let _guard = document.accessing.lock().await;
                    let _ = document.load().await;
                }
            }));
        }
    }

    async fn send_to(&self, peer: &Peer) {
        let (mut changes, mut sent) = (self.subscribe(), None::<(Arc<M>, Instant)>);
        let _ = changes.wait_for(|copy| **copy != M::default()).await;
        loop {
            let copy = changes.borrow_and_update().clone();
            let is_due =
                sent.as_ref().is_none_or(|(last, at)| !Arc::ptr_eq(last, &copy) || RESEND_INTERVAL <= at.elapsed());
            if is_due && self.is_owner() {
                let is_answered = match timeout(CALL_TIMEOUT, self.exchange(peer)).await {
                    Ok(Ok(())) => true,
                    // A peer of the previous release may not know the document. It gets a later copy, after its upgrade.
                    Ok(Err(status)) => status.code() == Code::Unimplemented,
                    Err(_) => false,
                };
                if !is_answered {
                    sleep(RETRY_INTERVAL).await;
                    continue;
                }
                sent = Some((copy, Instant::now()));
            }
            let _ =
                timeout(if self.parts.hosts.is_some() { RETRY_INTERVAL } else { RESEND_INTERVAL }, changes.changed())
                    .await;
        }
    }
}

#[allow(clippy::needless_pass_by_value, reason = "it is passed to map_err")]
fn unavailable(cause: Unavailable) -> Status {
    Status::unavailable(format!("the store is unavailable: {cause}"))
}

/// Below the limit on a message.
const MAX_BYTES: usize = 3 << 20;
const MAX_ATTEMPTS: usize = 16;
const CALL_TIMEOUT: Duration = Duration::from_secs(5);
const PROMPT_TIMEOUT: Duration = Duration::from_secs(1);
const RETRY_INTERVAL: Duration = Duration::from_secs(1);
const RESEND_INTERVAL: Duration = Duration::from_secs(30);
const RELOAD_INTERVAL: Duration = Duration::from_secs(10);
