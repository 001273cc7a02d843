//! Timers that the workflow started and that have not fired.

use alloc::{collections::BTreeMap, string::String, vec::Vec};

use bytes::Bytes;
use prost::Message;
use proto::{meridian::persistence::v1 as wire, temporal::api::history::v1::TimerStartedEventAttributes};

use crate::{
    history::event::Attributes,
    ids::EventId,
    io::ItemKind,
    time::{Timestamp, duration},
    version::FailoverVersion,
    workflow::{
        comparison::digest::Digest,
        state::{
            encoding,
            encoding::MalformedRun,
            event_context::{EventContext, Reason},
            items::{DigestPolicy, ItemCollection},
            table::{Item, NAME_INDEX_OVERHEAD, Table},
        },
    },
};

/// The run's timers.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Timers {
    /// By started event.
    pub table: Table<EventId, Timer>,
    /// Started events by the timer id that the workflow chose.
    pub by_id: BTreeMap<String, EventId>,
}

/// A pending timer.
#[derive(Clone, Debug, PartialEq)]
pub struct Timer {
    /// The timer id that the workflow chose.
    pub id: String,
    /// Version of its started event.
    pub version: FailoverVersion,
    /// Its started event.
    pub started: EventId,
    /// When it fires: the event's time plus its duration.
    pub expiry: Timestamp,
    /// Whether the timer's fired event is buffered: the timer has ended, but the history does not show it yet.
    /// Cluster-local.
    pub is_firing: bool,
}

impl Timers {
    pub(in crate::workflow) fn apply_started(
        &mut self,
        at: EventContext,
        attributes: &TimerStartedEventAttributes,
    ) -> Result<(), Reason> {
        if self.by_id.contains_key(&attributes.timer_id) {
            return Err("a timer of this id is pending");
        }
        let time = duration(attributes.start_to_fire_timeout.as_ref());
        let timer = Timer {
            id: attributes.timer_id.clone(),
            version: at.version,
            started: at.event,
            expiry: at.time + time,
            is_firing: false,
        };
        self.by_id.insert(timer.id.clone(), at.event);
        self.table.insert(at.event, timer);
        Ok(())
    }

    /// Remove a timer that fired or was cancelled.
    pub(in crate::workflow) fn apply_ended(&mut self, started: i64) -> Result<(), Reason> {
        let timer = self.table.remove(&EventId(started)).ok_or("no such timer is pending")?;
        self.by_id.remove(&timer.id);
        Ok(())
    }

    /// The pending timer with this timer id.
    #[must_use]
    pub fn by_id(&self, id: &str) -> Option<&Timer> {
        self.table.get(self.by_id.get(id)?)
    }

    /// The timers that are due at `now`, ordered by expiry and then by started event. Excludes timers whose fired event
    /// is buffered.
    #[must_use]
    pub fn due(&self, now: Timestamp) -> Vec<EventId> {
        self.table.due(now).into_iter().map(|(_, started)| started).collect()
    }
}

impl ItemCollection for Timers {
    type Key = EventId;
    type Item = Timer;

    const ITEM_KIND: ItemKind = ItemKind::Timer;
    const DIGEST_POLICY: DigestPolicy = DigestPolicy::Always;

    fn table(&self) -> &Table<EventId, Timer> {
        &self.table
    }

    fn table_mut(&mut self) -> &mut Table<EventId, Timer> {
        &mut self.table
    }

    fn encode_key(started: &EventId) -> Bytes {
        encoding::event_key(*started)
    }

    fn encode(timer: &Timer) -> Bytes {
        let value = wire::Timer { id: timer.id.clone(), version: timer.version.0, expiry: timer.expiry.0 };
        value.encode_to_vec().into()
    }

    fn decode(key: &[u8], value: Bytes) -> Result<(EventId, Timer), MalformedRun> {
        let started = encoding::event_from_key(key)?;
        let timer = wire::Timer::decode(value).map_err(|_| MalformedRun("timer"))?;
        let timer = Timer {
            id: timer.id,
            version: FailoverVersion(timer.version),
            started,
            expiry: Timestamp(timer.expiry),
            is_firing: false,
        };
        Ok((started, timer))
    }

    fn restore(&mut self, started: EventId, timer: Timer) {
        self.by_id.insert(timer.id.clone(), started);
        self.table.restore(started, timer);
    }

    fn set_end_buffered(&mut self, event: &Attributes, is_buffered: bool) {
        if let Attributes::TimerFiredEventAttributes(fired) = event
            && let Some(timer) = self.table.get_mut(&EventId(fired.started_event_id))
        {
            timer.is_firing = is_buffered;
        }
    }

    fn max_future_events(&self) -> usize {
        self.table.len()
    }

    fn on_run_closed(&mut self) {
        let all: Vec<_> = self.table.keys().map(|started| started.0).collect();
        for started in all {
            self.apply_ended(started).expect("a key of the table");
        }
    }
}

impl Item<EventId> for Timer {
    fn digest(&self, key: &EventId) -> u64 {
        Digest::new("timer").event(*key).number(self.version.0).text(&self.id).time(self.expiry).finish()
    }

    fn deadline(&self) -> Option<Timestamp> {
        (!self.is_firing).then_some(self.expiry)
    }

    fn estimated_size(&self, _: &EventId) -> usize {
        // The id is stored twice: in the item and in `by_id`.
        2 * self.id.len() + NAME_INDEX_OVERHEAD
    }
}
