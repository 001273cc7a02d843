//! What an evacuation, a failback or a plan means, for the command line, the console and the server's diagnosis.

use std::fmt;

use proto::meridian::{
    evacuation::v1::{Evacuation, Move, MoveState},
    failover::v1::Exposure,
};
use replicator_types::command_line::CommandLine;
use replicator_types::time::{Timestamp, duration};
use serde::Serialize;

use crate::{
    table::Table,
    text::{Text, events_of_workflows, plural, some_names},
    time::{format_duration, format_timestamp},
};

/// Parse a label: `KEY=VALUE`.
///
/// # Errors
///
/// A message that says what is expected.
pub fn label(text: &str) -> Result<(String, String), String> {
    let (key, value) = text.split_once('=').filter(|(key, _)| !key.is_empty()).ok_or("expected KEY=VALUE")?;
    Ok((key.into(), value.into()))
}

/// How many moves are in each state.
#[derive(Clone, Copy, Debug, Serialize)]
pub struct Progress {
    /// All moves.
    pub total: usize,
    /// Those that have succeeded.
    pub moved: usize,
    /// Those that have failed, or were aborted.
    pub failed: usize,
}

impl Progress {
    /// Counts the moves.
    pub fn of(evacuation: &Evacuation) -> Self {
        let count = |state| evacuation.moves.iter().filter(|it| it.state() == state).count();
        Self { total: evacuation.moves.len(), moved: count(MoveState::Moved), failed: count(MoveState::Failed) }
    }
}

impl fmt::Display for Progress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} of {} moved", self.moved, plural(self.total, "namespace"))?;
        if 0 < self.failed { write!(f, ", {} failed", self.failed) } else { Ok(()) }
    }
}

/// Whether some move has not ended. After an abort, only those that have begun count.
pub fn is_running(evacuation: &Evacuation) -> bool {
    evacuation
        .moves
        .iter()
        .any(|it| it.state() == MoveState::Moving || it.state() == MoveState::Unspecified && !evacuation.is_aborted)
}

/// What a forced move would lose if its source never came back.
pub fn loss(planned: &Move) -> String {
    match planned.exposure {
        _ if planned.to_cluster.is_empty() => "-".into(),
        Some(it) if it.is_unconfirmed => "unknown".into(),
        Some(it) if it.events == 0 && !it.at_least => "nothing".into(),
        Some(it) => {
            format!("{}{}", if it.at_least { "at least " } else { "" }, events_of_workflows(it.events, it.workflows))
        }
        None => "unknown".into(),
    }
}

/// What all moves would lose by force, in sentences.
pub fn total_loss(plan: &Evacuation) -> String {
    if let Some((planned, outage)) = plan.moves.iter().find_map(|it| Some((it, it.outage?))) {
        let (from, to) = (&planned.from_cluster, &planned.to_cluster);
        let heard = match outage.last_heard {
            Some(ago) => format!("{to} last heard from it {} ago", format_duration(duration(Some(&ago)))),
            None => format!("{to} has not heard from it since its own start"),
        };
        let newest = outage
            .newest_write
            .map(|it| format!(", and its newest write there is from {}", format_timestamp(it.into())));
        return format!(
            "Cluster {from} does not respond, so the loss is unknown: {heard}{}. Whatever {from} had not replicated is missing until it returns.",
            newest.unwrap_or_default()
        );
    }
    let moving = || plan.moves.iter().filter(|it| !it.to_cluster.is_empty());
    if moving().next().is_none() {
        return "No namespace can move.".into();
    }
    if let Some(planned) = moving().find(|it| it.exposure.is_none_or(|it| it.is_unconfirmed)) {
        return format!("The loss is {}.", unconfirmed(&planned.to_cluster, planned.exposure.unwrap_or_default()));
    }
    let all = || plan.moves.iter().filter_map(|it| it.exposure);
    let (events, workflows) = (all().map(|it| it.events).sum::<i64>(), all().map(|it| it.workflows).sum::<i64>());
    let oldest = format_duration(all().map(|it| duration(it.age.as_ref())).max().unwrap_or_default());
    match (events, all().any(|it| it.at_least)) {
        (0, false) if moving().any(|it| !it.reason.is_empty()) => {
            "The loss is unknown, because a target is not ready.".into()
        }
        (0, false) => "The targets have all data now, so only writes from now on could be lost.".into(),
        (_, at_least) => format!(
            "The targets lack {}{}, the oldest {oldest} old.",
            if at_least { "at least " } else { "" },
            events_of_workflows(events, workflows)
        ),
    }
}

/// Says that it is unknown what a target has, with the age of the last evidence.
pub fn unconfirmed(to: &str, exposure: Exposure) -> String {
    let since = exposure.evidence_age.map(|age| format!(" for {}", format_duration(duration(Some(&age)))));
    format!("unknown, because {to} has not confirmed its data{}", since.unwrap_or_default())
}

/// What a plan or a record leaves out, in sentences.
pub fn omissions(evacuation: &Evacuation) -> Vec<String> {
    let cluster = evacuation.request.as_ref().map(|it| &it.cluster);
    let (unreplicated, unreachable) = (&evacuation.unreplicated_namespaces, &evacuation.unreachable_clusters);
    let unreachable = Vec::from_iter(unreachable.iter().filter(|it| Some(*it) != cluster).cloned());
    let all = [
        (!unreplicated.is_empty())
            .then(|| format!("These namespaces have no other cluster, and stay: {}.", some_names(unreplicated))),
        (!unreachable.is_empty()).then(|| {
            format!("These clusters did not respond, so they get no namespace: {}.", some_names(&unreachable))
        }),
    ];
    all.into_iter().flatten().collect()
}

/// What becomes of the cluster's workers, in sentences.
pub fn workers(evacuation: &Evacuation) -> Vec<String> {
    let (request, namespaces) = (evacuation.request.clone().unwrap_or_default(), &evacuation.worker_namespaces);
    let get = if evacuation.start_time.is_some() { "get" } else { "would get" };
    let tasks = if request.is_failback { "tasks again" } else { "no more tasks" };
    let change = (!namespaces.is_empty())
        .then(|| format!("The workers of {} {get} {tasks} in: {}.", request.cluster, some_names(namespaces)));
    let unknown = evacuation
        .moves
        .iter()
        .map(|it| it.namespace.clone())
        .filter(|it| request.excludes_workers && !namespaces.contains(it));
    let unknown = Some(Vec::from_iter(unknown)).filter(|it| !it.is_empty()).map(|names| {
        format!(
            "They still get tasks in: {}. Repeat the command at a cluster that has those namespaces.",
            some_names(&names)
        )
    });
    let orphaned = evacuation
        .orphaned_queues
        .iter()
        .map(|it| format!("Task queue {} of {} has no other worker.", it.task_queue, it.namespace));
    change.into_iter().chain(unknown).chain(orphaned).collect()
}

/// The state of a move, as a word.
pub fn state(evacuation: &Evacuation, planned: &Move) -> &'static str {
    match planned.state() {
        MoveState::Unspecified if evacuation.is_aborted => "aborted",
        MoveState::Unspecified => "waiting",
        MoveState::Moving => "moving",
        MoveState::Failed => "failed",
        MoveState::Moved => "moved",
    }
}

/// One sentence on where an evacuation or a failback stands.
pub fn summary(evacuation: &Evacuation) -> String {
    let (request, progress) = (evacuation.request.clone().unwrap_or_default(), Progress::of(evacuation));
    let how = if request.is_forced { "forced " } else { "" };
    let what = if request.is_failback { "failback to" } else { "evacuation of" };
    let took = took(evacuation).map(|took| format!(" in {}", format_duration(took))).unwrap_or_default();
    let outcome = match (is_running(evacuation), evacuation.is_aborted) {
        (true, _) => "is in progress".to_owned(),
        (false, true) => "was aborted".to_owned(),
        (false, false) => format!("has ended{took}"),
    };
    let paused = evacuation.moves.iter().filter_map(|it| it.writes_paused).map(|it| duration(Some(&it))).max();
    let paused = paused.map(|it| format!(" Writes paused for at most {}.", format_duration(it))).unwrap_or_default();
    format!("The {how}{what} cluster {} {outcome}: {progress}.{paused}", request.cluster)
}

fn took(evacuation: &Evacuation) -> Option<std::time::Duration> {
    let end = evacuation.moves.iter().filter_map(|it| it.end_time).map(Timestamp::from).max()?;
    (!is_running(evacuation)).then_some(end.since(evacuation.start_time?.into()))
}

/// The result of a command.
#[derive(Debug, Serialize)]
pub struct Report<'a> {
    #[serde(skip)]
    evacuation: &'a Evacuation,
    cluster: Text,
    failback: bool,
    forced: bool,
    plan: bool,
    aborted: bool,
    seconds: Option<f64>,
    #[serde(flatten)]
    progress: Progress,
    moves: Vec<Row>,
    unreplicated_namespaces: &'a [String],
    unreachable_clusters: &'a [String],
    worker_namespaces: &'a [String],
    queues_without_workers: Vec<Queue<'a>>,
}

#[derive(Debug, Serialize)]
struct Queue<'a> {
    namespace: &'a str,
    task_queue: &'a str,
}

#[derive(Debug, Serialize)]
struct Row {
    namespace: Text,
    group: Option<Text>,
    from: Text,
    to: Option<Text>,
    state: &'static str,
    reason: Option<Text>,
    /// What the target lacked when the plan was made; `None` if the active cluster did not respond.
    unreplicated_events: Option<i64>,
    old_version: i64,
    new_version: Option<i64>,
    writes_paused_seconds: Option<f64>,
}

impl<'a> Report<'a> {
    /// Describes an evacuation.
    pub fn of(evacuation: &'a Evacuation) -> Self {
        let optional = |text: &String| (!text.is_empty()).then(|| text.as_str().into());
        let row = |it: &Move| Row {
            namespace: it.namespace.as_str().into(),
            group: optional(&it.group),
            from: it.from_cluster.as_str().into(),
            to: optional(&it.to_cluster),
            state: state(evacuation, it),
            reason: optional(&it.reason),
            unreplicated_events: it.exposure.filter(|it| !it.is_unconfirmed).map(|it| it.events),
            old_version: it.old_version,
            new_version: (it.state() == MoveState::Moved).then_some(it.new_version),
            writes_paused_seconds: it.writes_paused.map(|it| duration(Some(&it)).as_secs_f64()),
        };
        let request = evacuation.request.clone().unwrap_or_default();
        Self {
            evacuation,
            cluster: request.cluster.into(),
            failback: request.is_failback,
            forced: request.is_forced,
            plan: evacuation.start_time.is_none(),
            aborted: evacuation.is_aborted,
            seconds: took(evacuation).map(|it| it.as_secs_f64()),
            progress: Progress::of(evacuation),
            moves: evacuation.moves.iter().map(row).collect(),
            unreplicated_namespaces: &evacuation.unreplicated_namespaces,
            unreachable_clusters: &evacuation.unreachable_clusters,
            worker_namespaces: &evacuation.worker_namespaces,
            queues_without_workers: evacuation
                .orphaned_queues
                .iter()
                .map(|it| Queue { namespace: &it.namespace, task_queue: &it.task_queue })
                .collect(),
        }
    }
}

impl fmt::Display for Report<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let cell = |text: &Option<Text>| text.as_ref().map_or_else(|| "-".to_owned(), Text::cell);
        let reason = |row: &Row| row.reason.as_ref().map_or_else(|| "-".to_owned(), Text::to_string);
        if self.plan && self.moves.is_empty() {
            writeln!(f, "No namespace would move.")?;
        } else if self.plan {
            let mut table = Table::new(&["NAMESPACE", "GROUP", "FROM", "TO", "LOST IF FORCED", "IN THE WAY"]);
            for (row, planned) in self.moves.iter().zip(&self.evacuation.moves) {
                table.row([
                    row.namespace.cell(),
                    cell(&row.group),
                    row.from.cell(),
                    cell(&row.to),
                    loss(planned),
                    reason(row),
                ]);
            }
            let how = if self.forced { "" } else { "A graceful move loses nothing. If forced: " };
            writeln!(f, "{table}\n{how}{}", Text::from(total_loss(self.evacuation)))?;
        } else {
            writeln!(f, "{}", Text::from(summary(self.evacuation)))?;
            for row in self.moves.iter().filter(|row| row.state == "failed") {
                writeln!(f, "  Namespace {} has not moved: {}.", row.namespace, reason(row))?;
            }
        }
        omissions(self.evacuation).iter().try_for_each(|line| writeln!(f, "{line}"))?;
        workers(self.evacuation).into_iter().try_for_each(|line| writeln!(f, "{}", Text::from(line)))?;
        if !self.plan && !self.evacuation.evacuated_namespaces.is_empty() {
            writeln!(
                f,
                "To bring them back: {}",
                Text::from(CommandLine::new("failback").operand(self.cluster.as_str()).to_string())
            )?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use proto::meridian::{evacuation::v1::EvacuationRequest, failover::v1::Exposure};

    use super::*;

    fn evacuation() -> Evacuation {
        let planned = |namespace: &str, events| Move {
            namespace: namespace.into(),
            from_cluster: "a".into(),
            to_cluster: "b".into(),
            exposure: Some(Exposure { events, workflows: events.min(1), ..Exposure::default() }),
            ..Move::default()
        };
        let request = Some(EvacuationRequest { cluster: "a".into(), ..EvacuationRequest::default() });
        Evacuation {
            request,
            moves: vec![planned("shop", 3), planned("ma\nil", 0)],
            unreplicated_namespaces: vec!["own".into()],
            ..Default::default()
        }
    }

    #[test]
    fn a_plan_says_where_each_goes_and_what_is_lost() {
        let expected = r"NAMESPACE  GROUP  FROM  TO  LOST IF FORCED          IN THE WAY
shop       -      a     b   3 events of 1 workflow  -
ma\nil     -      a     b   nothing                 -

A graceful move loses nothing. If forced: The targets lack 3 events of 1 workflow, the oldest 0 ms old.
These namespaces have no other cluster, and stay: own.
";
        assert_eq!(Report::of(&evacuation()).to_string(), expected);
    }

    #[test]
    fn the_summary_names_what_has_failed() {
        let mut ended = Evacuation { start_time: Some(Timestamp::ZERO.into()), ..evacuation() };
        ended.moves[0] = Move { state: MoveState::Failed.into(), reason: "it lags".into(), ..ended.moves[0].clone() };
        assert!(is_running(&ended));
        ended.moves[1].set_state(MoveState::Moved);
        let text = Report::of(&ended).to_string();
        let expected = "The evacuation of cluster a has ended: 1 of 2 namespaces moved, 1 failed.\n  Namespace shop has not moved: it lags.\n";
        assert!(text.starts_with(expected), "{text}");
    }
}
