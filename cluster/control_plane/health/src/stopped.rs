//! Namespaces that an operator has stopped, by a soft deletion or a hold. Either is easily forgotten.

use std::collections::BTreeMap;

use proto::meridian::doctor::v1::Finding;
use replicator_types::command_line::CommandLine;
use replicator_types::namespace::{Hold, Holds, Namespace, SoftDeletion};
use reports::time::format_timestamp;

use crate::observations::{Observations, warning};

pub(crate) fn check(seen: &Observations) -> Vec<Finding> {
    // A split namespace is listed once for each share.
    let namespaces = BTreeMap::from_iter(seen.all_namespaces().map(|it| (&it.name, it))).into_values();
    let findings = namespaces.flat_map(|namespace| {
        let holds = Holds(&namespace.data).in_force(seen.now).map(|it| hold(namespace, it));
        soft_deletion(namespace).into_iter().chain(holds)
    });
    findings.take(MAX_FINDINGS).collect()
}

fn soft_deletion(namespace: &Namespace) -> Option<Finding> {
    let deletion = SoftDeletion::from_data(&namespace.data).filter(|_| namespace.is_soft_deleted())?;
    let name = &namespace.name;
    let text = format!("Namespace {name} is soft-deleted since {}.", format_timestamp(deletion.time));
    let advice = "It keeps its runs and its name until it is deleted. If it is still needed, restore it.";
    let command = CommandLine::new("namespace restore").operand(name).into();
    Some(Finding { command, ..warning("soft-deleted", "", vec![name.clone()], text, advice) })
}

fn hold(namespace: &Namespace, hold: Hold<'_>) -> Finding {
    let name = &namespace.name;
    let what = hold.task_queue.map_or_else(String::new, |queue| format!("task queue {queue} in "));
    let end = hold.until.map_or_else(String::new, |until| format!(" until {}", format_timestamp(until)));
    let text = format!("The tasks of {what}namespace {name} are held{end}: {}.", hold.reason.trim_end_matches('.'));
    let advice = "Timeouts keep running meanwhile. Release the hold when its reason is gone.";
    let command =
        CommandLine::new("hold").operand(name).optional("--task-queue", hold.task_queue).flag("--release").into();
    Finding { command, ..warning("hold", "", vec![name.clone()], text, advice) }
}

/// The number of holds and soft deletions that a diagnosis names.
const MAX_FINDINGS: usize = 100;
