//! The pending notifications, and the ids already seen. This module does no I/O.

use std::time::Duration;

use proto::meridian::persistence::v1::{Notice, Outbox};
use replicator::time::Timestamp;
use serde::Serialize;

/// The body of a notification, for people and programs.
#[derive(Clone, Debug, Serialize)]
pub(crate) struct Message {
    /// Stays the same across redeliveries.
    pub(crate) id: String,
    /// What happened: `moved`, `should-move` or `drill-failed`.
    pub(crate) event: &'static str,
    /// A sentence that chat tools display.
    pub(crate) text: String,
    pub(crate) time: String,
    /// The cluster that sends the notification.
    pub(crate) cluster: String,
    pub(crate) namespaces: Vec<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) from: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) to: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) failover_version: Option<i64>,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub(crate) who: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub(crate) why: String,
}

/// Records an id, so that no later notification with it is sent. Returns whether the id is new.
pub(crate) fn mark_seen(outbox: &mut Outbox, id: &str) -> bool {
    if outbox.noticed.iter().any(|known| known == id) {
        return false;
    }
    outbox.noticed.push(id.into());
    let surplus = outbox.noticed.len().saturating_sub(MAX_SEEN_IDS);
    outbox.noticed.drain(..surplus);
    true
}

/// Adds a notification for all receivers. Returns whether it is new.
pub(crate) fn add(outbox: &mut Outbox, message: &Message, at: Timestamp, receivers: &[String]) -> bool {
    if !mark_seen(outbox, &message.id) {
        return false;
    }
    let body = serde_json::to_vec(message).expect("strings are serializable").into();
    outbox.notices.push(Notice { id: message.id.clone(), at: Some(at.into()), body, receivers: receivers.to_vec() });
    let surplus = outbox.notices.len().saturating_sub(MAX_PENDING);
    outbox.notices.drain(..surplus);
    true
}

/// Records that these notifications were delivered to a receiver.
pub(crate) fn mark_delivered(outbox: &mut Outbox, receiver: &str, ids: &[String]) {
    for notice in outbox.notices.iter_mut().filter(|notice| ids.contains(&notice.id)) {
        notice.receivers.retain(|waiting| waiting != receiver);
    }
    outbox.notices.retain(|notice| !notice.receivers.is_empty());
}

/// Removes receivers that are not configured any more, and expired notifications. Returns the expired notifications.
pub(crate) fn prune(outbox: &mut Outbox, receivers: &[String], now: Timestamp) -> Vec<Notice> {
    for notice in &mut outbox.notices {
        notice.receivers.retain(|waiting| receivers.contains(waiting));
    }
    outbox.notices.retain(|notice| !notice.receivers.is_empty());
    let is_old = |notice: &mut Notice| now.since(notice.at.as_ref().map(Timestamp::from).unwrap_or_default()) > MAX_AGE;
    outbox.notices.extract_if(.., is_old).collect()
}

/// How many ids are remembered.
const MAX_SEEN_IDS: usize = 200;

/// The maximum number of pending notifications. Beyond it, the oldest are dropped.
const MAX_PENDING: usize = 1_000;

/// Notifications older than this are dropped.
const MAX_AGE: Duration = Duration::from_secs(24 * 3600);

#[cfg(test)]
mod tests {
    use super::*;

    fn message(id: &str) -> Message {
        Message {
            id: id.into(),
            event: "moved",
            text: "Namespace shop moved from a to b.".into(),
            time: String::new(),
            cluster: "b".into(),
            namespaces: vec!["shop".into()],
            from: None,
            to: None,
            failover_version: None,
            who: String::new(),
            why: String::new(),
        }
    }

    #[test]
    fn a_message_stays_until_delivered_to_all_receivers() {
        let (mut outbox, both) = (Outbox::default(), ["one".to_owned(), "two".to_owned()]);
        assert!(add(&mut outbox, &message("1"), Timestamp::ZERO, &both));
        assert!(!add(&mut outbox, &message("1"), Timestamp::ZERO, &both), "it is told once");
        mark_delivered(&mut outbox, "one", &["1".into()]);
        assert_eq!(outbox.notices[0].receivers, ["two"]);
        mark_delivered(&mut outbox, "two", &["1".into()]);
        assert_eq!(outbox.notices, []);
    }

    #[test]
    fn undelivered_messages_expire_after_a_day() {
        let (mut outbox, both) = (Outbox::default(), ["one".to_owned(), "two".to_owned()]);
        let _ = add(&mut outbox, &message("1"), Timestamp::ZERO, &both[1..]);
        let _ = add(&mut outbox, &message("2"), Timestamp::ZERO, &both[..1]);
        assert_eq!(prune(&mut outbox, &both[..1], Timestamp::ZERO + MAX_AGE), []);
        assert_eq!(outbox.notices.len(), 1, "one has no receiver any more");
        let late = Timestamp::ZERO + MAX_AGE + Duration::from_secs(1);
        assert_eq!(prune(&mut outbox, &both, late)[0].id, "2");
    }
}
