//! The timeline of one run, as an HTML page that needs no other file and no script.

use askama::Template;
use scenario::Scenario;
use serde::Serializer;

use crate::{
    outcome::Outcome,
    timeline::{Entry, Kind, Picture},
};

#[derive(Template)]
#[template(path = "timeline.html")]
struct Page<'a> {
    name: &'a str,
    scenario: Scenario,
    outcome: &'a Outcome,
    /// In seconds.
    length: usize,
    ticks: Vec<usize>,
    /// The most inputs of one second.
    peak: u64,
    lanes: Vec<(&'a str, Vec<Span<'a>>)>,
}

/// A fault, or the time for which a namespace is active in one cluster.
struct Span<'a> {
    entry: &'a Entry,
    end: f64,
}

/// Renders the page.
#[must_use]
pub fn timeline_page(name: &str, scenario: &Scenario, outcome: &Outcome) -> String {
    let (length, entries) = (outcome.acknowledged_per_second.len().max(1), &outcome.timeline);
    let span = |(index, entry): (usize, &Entry)| {
        let ends_it = match entry.kind {
            Kind::Fault => Kind::Repair,
            Kind::Active => Kind::Active,
            _ => return None,
        };
        let end = entries[index + 1..].iter().find(|it| it.kind == ends_it && it.text == entry.text);
        Some(Span { entry: &entries[index], end: end.map_or(length as f64, |it| it.seconds) })
    };
    let lane = |member| {
        (
            member,
            entries
                .iter()
                .enumerate()
                .filter(|(_, it)| it.members.iter().any(|it| it == member))
                .filter_map(span)
                .collect(),
        )
    };
    let page = Page {
        name,
        scenario: scenario.draw(outcome.seed),
        outcome,
        length,
        ticks: (0..length).step_by(5 * length.div_ceil(60)).collect(),
        peak: outcome.acknowledged_per_second.iter().copied().max().unwrap_or(0),
        lanes: scenario.deployment.members().map(lane).collect(),
    };
    reports::text::lines(&format!("{page}\n"))
}

/// The pictures are for this page alone. With many seeds they would make up most of a JSON report.
pub(super) fn without_pictures<S: Serializer>(runs: &[Outcome], serializer: S) -> Result<S::Ok, S::Error> {
    serializer.collect_seq(runs.iter().map(|run| Outcome { pictures: Vec::new(), ..run.clone() }))
}

impl Picture {
    fn html(&self) -> String {
        workflow_picture::draw(&self.lanes)
    }
}

impl Entry {
    fn class(&self) -> String {
        format!("{:?}", self.kind).to_lowercase()
    }

    fn sentence(&self) -> String {
        match self.kind {
            Kind::Active => format!("{} is active in {}", self.text, self.members.join(", ")),
            Kind::Repair => format!("repaired {{{}}}", self.text),
            Kind::Fault | Kind::Step | Kind::Note => self.text.clone(),
        }
    }
}
