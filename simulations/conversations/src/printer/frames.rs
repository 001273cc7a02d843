//! Formats the frames of a stream.

use proto::temporal::server::api::replication::v1::{ReplicationTask, replication_task::Attributes};
use replicator::io::Frame;
use simulations::program::events;

use super::{Detail, abridged, only_if, words};
use crate::notation::{fields, reflect, show};

pub(crate) fn frame(frame: &Frame, detail: Detail) -> String {
    match frame {
        Frame::Ack(ack) => {
            let more = ack.meridian.as_ref().map(|more| {
                fields(&reflect(more), &|name| {
                    !["features", "incarnation_watermarks", "failover_versions"].contains(&name)
                })
            });
            words(["acknowledges".into(), more.unwrap_or_default()])
        }
        Frame::Tasks(messages) => {
            let one = |one| if Detail::Most <= detail { show(one) } else { task(one) };
            let tasks = abridged(messages.replication_tasks.iter().map(one).collect()).join(", ");
            let more = messages
                .meridian
                .as_ref()
                .map(|more| fields(&reflect(more), &|name| !["life", "terms"].contains(&name)));
            words(["sends".into(), tasks, more.unwrap_or_default()])
        }
    }
}

fn task(task: &ReplicationTask) -> String {
    let more = task.meridian.clone().unwrap_or_default();
    let what = match &task.attributes {
        Some(Attributes::HistoryTaskAttributes(history)) => {
            let blobs = history.events.iter().chain(&history.events_batches);
            let ids: Vec<_> = blobs.flat_map(|blob| events(&blob.data)).map(|event| event.event_id).collect();
            let range =
                ids.first().zip(ids.last()).map_or("by reference".into(), |(first, last)| format!("{first}-{last}"));
            let next = only_if(history.new_run_events.is_some(), format!("and {}", history.new_run_id));
            words([history.run_id.clone(), range, next, only_if(more.state_digest.is_empty(), "without digest")])
        }
        Some(Attributes::SyncActivityTaskAttributes(sync)) if !sync.meridian_signals.is_empty() => {
            format!("{} {} buffered signals", sync.run_id, sync.meridian_signals.len())
        }
        Some(Attributes::SyncActivityTaskAttributes(sync)) if sync.meridian_callbacks.is_empty() => {
            format!("{} attempt {} of {}", sync.run_id, sync.attempt, sync.scheduled_event_id)
        }
        Some(Attributes::SyncActivityTaskAttributes(sync)) => format!("{} callbacks", sync.run_id),
        _ => String::new(),
    };
    words([what, more.removed.map(|removed| format!("removal {{{}}}", show(&removed))).unwrap_or_default()])
}
