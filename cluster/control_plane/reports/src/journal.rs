//! The quorum's journal.

use std::fmt;

use proto::meridian::quorum::v1::{Deed as JournalEntry, GetQuorumResponse, Kind};
use replicator_types::{placement::IdSet, time::Timestamp};
use serde::Serialize;

use crate::{table::Table, text::Text};

/// The quorum's decisions, oldest first.
#[derive(Debug, Serialize)]
pub struct Journal {
    /// The entries.
    pub deeds: Vec<Entry>,
}

/// One decision of the quorum.
#[derive(Debug, Serialize)]
pub struct Entry {
    index: u64,
    /// Seconds since the epoch.
    at: i64,
    /// The time, formatted for display.
    pub time: String,
    kind: &'static str,
    /// The namespace or member; empty means all.
    what: Text,
    /// The workflow IDs, unless all are concerned.
    #[serde(skip_serializing_if = "Option::is_none")]
    ids: Option<Text>,
    from: Option<Text>,
    to: Option<Text>,
    failover_version: Option<i64>,
    /// Who requested the decision.
    pub who: Text,
    /// The reason that was given.
    pub why: Text,
}

impl Entry {
    /// The namespace or member that the entry is about.
    pub fn subject(&self) -> String {
        match &self.ids {
            _ if self.what.as_str().is_empty() => "all".to_owned(),
            Some(ids) => format!("{} ({})", self.what.cell(), ids.cell()),
            None => self.what.cell(),
        }
    }

    /// What happened to the subject.
    pub fn sentence(&self) -> String {
        let clusters = match (&self.from, &self.to) {
            (Some(from), Some(to)) => format!(" from {} to {}", from.cell(), to.cell()),
            (None, Some(by)) if self.kind == CONFIRMED => format!(" by {}", by.cell()),
            (None, Some(to)) => format!(" to {}", to.cell()),
            _ => String::new(),
        };
        format!("{}{clusters}", self.kind)
    }
}

impl Journal {
    /// Extract the journal from the quorum's state.
    pub fn of(response: GetQuorumResponse) -> Self {
        let entry = |recorded: JournalEntry| {
            let given = |text: &String| (!text.is_empty()).then(|| Text::from(text.as_str()));
            let name = match recorded.kind() {
                Kind::Moved => "moved",
                Kind::Policy => "got a policy",
                Kind::Paused => "paused",
                Kind::Resumed => "resumed",
                Kind::Joined => "joined",
                Kind::Left => "left",
                Kind::Advised => "should move",
                Kind::Confirmed => CONFIRMED,
                Kind::Blocked => "waits for its only current copy, or for a forced failover",
                Kind::Alone => "is confirmed by no other cluster",
                Kind::Unspecified => "unknown",
            };
            let at = recorded.at.map(|at| Timestamp::from(&at)).unwrap_or_default();
            Entry {
                index: recorded.index,
                at: at.seconds(),
                time: crate::time::format_timestamp(at),
                kind: name,
                from: given(&recorded.from),
                to: given(&recorded.to),
                failover_version: (recorded.failover_version != 0).then_some(recorded.failover_version),
                ids: IdSet::from_wire(&recorded.ids).filter(|it| !it.is_all()).map(|it| it.to_string().into()),
                what: recorded.what.into(),
                who: recorded.who.into(),
                why: recorded.why.into(),
            }
        };
        Self { deeds: response.decisions.unwrap_or_default().journal.into_iter().map(entry).collect() }
    }
}

impl fmt::Display for Journal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut table = Table::new(&["TIME", "SUBJECT", "ACTION", "BY", "REASON"]);
        for recorded in &self.deeds {
            table.row([
                recorded.time.clone(),
                recorded.subject(),
                recorded.sentence(),
                recorded.who.cell(),
                recorded.why.to_string(),
            ]);
        }
        table.fmt(f)
    }
}

/// The journal text for a namespace that has a synchronous replica.
const CONFIRMED: &str = "is confirmed";
