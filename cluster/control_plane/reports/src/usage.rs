//! The busiest and the largest workflows.

use std::fmt;

use proto::meridian::timeline::v1 as wire;
use serde::Serialize;

use crate::{table::Table, text::Text};

/// The lists, for the command line and the console.
#[derive(Debug, Serialize)]
pub struct Usage {
    database_bytes: Option<i64>,
    busiest: Vec<Run>,
    largest: Vec<Run>,
}

/// An entry of a list.
#[derive(Debug, Serialize)]
pub struct Run {
    /// The namespace's name.
    pub namespace: Text,
    /// The workflow.
    pub workflow_id: Text,
    /// The run.
    pub run_id: Text,
    /// Why it is listed.
    #[serde(flatten)]
    pub measure: Measure,
}

/// What a list ranks by.
#[derive(Debug, Serialize)]
#[serde(untagged)]
pub enum Measure {
    /// Of a busy workflow.
    Rate {
        /// A lower bound.
        writes_per_second: f64,
    },
    /// Of a large run.
    Size {
        /// The size of its history.
        history_bytes: i64,
        /// The length of its history.
        history_events: i64,
    },
}

impl From<wire::Usage> for Usage {
    fn from(usage: wire::Usage) -> Self {
        let runs = |all: Vec<wire::RunUsage>, measure: fn(&wire::RunUsage) -> Measure| {
            let run = |it: wire::RunUsage| Run {
                measure: measure(&it),
                namespace: it.namespace.into(),
                workflow_id: it.workflow_id.into(),
                run_id: it.run_id.into(),
            };
            all.into_iter().map(run).collect()
        };
        Self {
            database_bytes: usage.database_bytes,
            busiest: runs(usage.busiest, |it| Measure::Rate { writes_per_second: it.writes_per_second }),
            largest: runs(usage.largest, |it| Measure::Size {
                history_bytes: it.history_bytes,
                history_events: it.history_events,
            }),
        }
    }
}

impl Usage {
    /// The size of the database, as a sentence.
    pub fn database(&self) -> String {
        self.database_bytes.map_or_else(
            || "The database does not tell its size.".into(),
            |it| format!("The database has {}.", format_bytes(it)),
        )
    }

    /// Each list with its title.
    pub fn lists(&self) -> [(&'static str, &[Run]); 2] {
        [("Busiest workflows of the last minutes", &self.busiest), ("Largest histories", &self.largest)]
    }
}

impl fmt::Display for Usage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "{}", self.database())?;
        for (title, runs) in self.lists() {
            let mut table = Table::new(&["NAMESPACE", "WORKFLOW", "RUN", "USAGE"]);
            runs.iter().for_each(|it| {
                table.row([it.namespace.cell(), it.workflow_id.cell(), it.run_id.cell(), it.measure.to_string()])
            });
            if runs.is_empty() { writeln!(f, "\n{title}: none.") } else { write!(f, "\n{title}:\n{table}") }?;
        }
        Ok(())
    }
}

impl fmt::Display for Measure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match *self {
            Self::Rate { writes_per_second } => write!(f, "{writes_per_second:.2} writes a second"),
            Self::Size { history_bytes, history_events } => {
                write!(f, "{} in {history_events} events", format_bytes(history_bytes))
            }
        }
    }
}

fn format_bytes(bytes: i64) -> String {
    let (shift, unit) = [(30, "GiB"), (20, "MiB"), (10, "KiB")]
        .into_iter()
        .find(|(shift, _)| 10 <= bytes >> shift)
        .unwrap_or((0, "bytes"));
    format!("{} {unit}", bytes >> shift)
}
