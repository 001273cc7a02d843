//! One run as a self-contained HTML page, for a reader who did not watch the run.
//!
//! There is a lane for each cluster and one for the surrounding world. Time runs downwards, with a row for each event
//! that concerns the workflow in question; global faults span all lanes. Arrows are the messages that replicated the
//! workflow. The page ends with the branches that each cluster holds, and with the plan.

mod diagram;
mod rows;
mod trees;

use std::fmt::{self, Write};

use replicator::ids::WorkflowId;

use crate::{plan::Plan, trace::name, world::Outcome};

/// Renders the page of a run that kept its trace, including the command that replays it.
#[must_use]
pub fn page(title: &str, command: &str, plan: &Plan, outcome: &Outcome) -> String {
    let mut text = String::new();
    write(&mut text, title, command, plan, outcome).expect("writing to a string cannot fail");
    text
}

fn write(to: &mut String, title: &str, command: &str, plan: &Plan, outcome: &Outcome) -> fmt::Result {
    let subject = subject(outcome);
    let verdict = if outcome.violation.is_some() { "violated an invariant" } else { "violated no invariant" };
    writeln!(to, "<!doctype html>\n<html lang=\"en\"><head><meta charset=\"utf-8\">")?;
    writeln!(to, "<title>{} {verdict}</title>\n<style>\n{STYLE}</style></head><body>", Escaped(title))?;
    head(to, title, verdict, plan, outcome, subject.as_ref())?;
    let rows = rows::select(outcome, subject.as_ref());
    diagram::write(to, plan.clusters(), &rows, outcome.begin)?;
    if let Some(subject) = &subject {
        trees::write(to, plan.clusters(), outcome, subject)?;
    }
    writeln!(to, "<details><summary>The plan: {} steps</summary><table class=\"plan\">", plan.steps.len())?;
    for step in &plan.steps {
        let (at, what) = (step.at.as_secs_f64(), step.what.to_string());
        writeln!(to, "<tr><td>{at:.3} s</td><td>{}</td></tr>", Escaped(&what))?;
    }
    writeln!(to, "</table></details>")?;
    writeln!(to, "<footer>Replay it: <code>{}</code></footer></body></html>", Escaped(command))
}

fn head(
    to: &mut String,
    title: &str,
    verdict: &str,
    plan: &Plan,
    outcome: &Outcome,
    subject: Option<&WorkflowId>,
) -> fmt::Result {
    let class = if outcome.violation.is_some() { "broken" } else { "kept" };
    writeln!(to, "<header class=\"{class}\"><h1>{} {verdict}</h1>", Escaped(title))?;
    if let Some(violation) = &outcome.violation {
        writeln!(to, "<div id=\"violation\"><p class=\"invariant\">{}</p>", Escaped(violation.invariant))?;
        let at = violation.at.as_secs_f64();
        writeln!(to, "<p class=\"found\">{} <span>after {at:.6} s</span></p></div>", Escaped(&violation.finding.text))?;
    }
    let shards: Vec<String> =
        plan.shards.iter().enumerate().map(|(cluster, count)| format!("{} {count}", name(cluster))).collect();
    let about = subject.map_or_else(|| "everything".into(), ToString::to_string);
    writeln!(to, "<dl><div><dt>shown here</dt><dd>what happened to <b>{}</b></dd></div>", Escaped(&about))?;
    writeln!(to, "<div><dt>clusters and their shards</dt><dd>{}</dd></div>", shards.join(", "))?;
    writeln!(to, "<div><dt>simulated</dt><dd>{:.1} s</dd></div>", outcome.elapsed.as_secs_f64())?;
    writeln!(to, "<div><dt>events</dt><dd>{}</dd></div>", outcome.event_count)?;
    writeln!(to, "<div><dt>trace</dt><dd><code>{:016x}</code></dd></div></dl>", outcome.hash)?;
    writeln!(
        to,
        "<p class=\"legend\">Time runs down, one row per event. <i>4–6@2</i> are history events 4 to 6 under \
             failover version 2. Arrows are messages that replicate them to another cluster; ✕ is one that never \
             arrived. Hover over a row for its details.</p></header>"
    )
}

/// The workflow that the page is about: that of the violation, else one with several branches, else the one with the
/// most trace lines.
fn subject(outcome: &Outcome) -> Option<WorkflowId> {
    if let Some(violation) = &outcome.violation
        && violation.finding.subject.is_some()
    {
        return violation.finding.subject.clone();
    }
    let branched = outcome.final_runs.iter().find(|ending| ending.branches.len() > 1);
    branched.map(|ending| ending.run.workflow.workflow.clone()).or_else(|| {
        let mut counts = std::collections::BTreeMap::new();
        for subject in outcome.lines.iter().filter_map(|line| line.subject.as_ref()) {
            *counts.entry(subject).or_insert(0_u64) += 1;
        }
        counts.into_iter().max_by_key(|(_, count)| *count).map(|(subject, _)| subject.clone())
    })
}

/// Text that is escaped for HTML, including attribute values.
pub struct Escaped<'a>(pub &'a str);

impl fmt::Display for Escaped<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for c in self.0.chars() {
            match c {
                '&' => f.write_str("&amp;")?,
                '<' => f.write_str("&lt;")?,
                '>' => f.write_str("&gt;")?,
                '"' => f.write_str("&quot;")?,
                c => f.write_char(c)?,
            }
        }
        Ok(())
    }
}

const STYLE: &str = include_str!("page.css");
