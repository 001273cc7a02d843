//! Draws a workflow as one lane for each cluster, over time: for the console, for a drill's report and for the timeline
//! of a scenario.
//!
//! The picture is an HTML fragment with inline SVG and its own styles. It needs no script and no other file. Horizontal
//! positions are percentages, so the picture fills any width while its text keeps its size.

mod axis;
mod layout;

use askama::Template;
use reports::{
    lanes::{Failover, Item, Kind, Lanes},
    text::plural,
};

use crate::layout::Layout;

#[derive(Template)]
#[template(path = "picture.html")]
struct Picture<'a> {
    lanes: &'a Lanes,
    layout: Layout<'a>,
}

/// The picture, followed by the same facts as a list for those who cannot see it.
#[must_use]
pub fn draw(lanes: &Lanes) -> String {
    Picture { lanes, layout: Layout::of(lanes) }.to_string()
}

impl Picture<'_> {
    /// What the picture shows, in a sentence or two.
    fn summary(&self) -> String {
        let clusters = Vec::from_iter(self.lanes.clusters.iter().map(ToString::to_string));
        let mut sentences = vec![format!("The workflow over time, in {}.", clusters.join(" and "))];
        sentences.extend(self.lanes.items.iter().any(|item| item.is_lost).then(|| "A branch has lost.".to_owned()));
        for item in self.lanes.items.iter().filter(|item| item.is_repeated) {
            let sentence = format!("Activity {} ran more than once.", item.label);
            if !sentences.contains(&sentence) {
                sentences.push(sentence);
            }
        }
        sentences.join(" ")
    }

    fn sentence(&self, item: &Item) -> String {
        let kind = match item.kind {
            Kind::Activity => "activity ",
            Kind::Fault => "fault ",
            Kind::Run => "the run ",
            _ => "",
        };
        let time = match (self.layout.axis.exact(item.from), self.layout.axis.exact(item.to)) {
            (from, to) if from == to => format!("at {from}"),
            (from, to) => format!("from {from} to {to}"),
        };
        let branch = if item.is_lost { ", on a branch that lost" } else { "" };
        let remark = if item.remark.as_str().is_empty() { String::new() } else { format!(" ({})", item.remark) };
        format!("In {}, {time}{branch}: {kind}{}{remark}", item.cluster, item.label)
    }

    fn failover(&self, failover: &Failover) -> String {
        format!("At {}: failover from {} to {}", self.layout.axis.exact(failover.time), failover.from, failover.to)
    }

    fn omitted(&self) -> Option<String> {
        let (events, items) = (self.lanes.omitted_events, self.lanes.omitted_items);
        let parts = [(0 < events).then(|| plural(events, "event")), (0 < items).then(|| plural(items, "step"))];
        Some(Vec::from_iter(parts.into_iter().flatten()).join(" and ")).filter(|text| !text.is_empty())
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn item(cluster: &str, label: &str, from: f64, to: f64) -> Value {
        json!({
            "kind": "activity", "cluster": cluster, "label": label, "remark": label, "from": from, "to": to,
            "is_lost": false, "is_repeated": true,
        })
    }

    fn lanes(cluster: &str, items: &[Value]) -> Lanes {
        let failover = json!({"from": cluster, "to": cluster, "version": 2, "time": 0.0});
        let lanes = json!({
            "origin": 0.0, "clusters": [cluster], "items": items, "failovers": [failover], "omitted_events": 7,
            "omitted_items": 1,
        });
        serde_json::from_value(lanes).unwrap()
    }

    #[test]
    fn names_stay_text() {
        let hostile = "\"><script>\u{1b}\u{202e}";
        let picture = draw(&lanes(hostile, &[item(hostile, hostile, 0.0, 1.0)]));
        assert!(picture.contains("script") && !picture.contains("<script"), "{picture}");
        assert!(!picture.contains(['\u{1b}', '\u{202e}']), "{picture}");
        assert!(picture.contains("7 events and 1 step"), "{picture}");
    }

    #[test]
    fn any_times_can_be_drawn() {
        for (from, to) in [(0.0, 0.0), (5.0, 1.0), (0.0, 1e-9), (-1e300, 1e300), (0.0, 3e9)] {
            let picture = draw(&lanes("a", &[item("a", "pay", from, to)]));
            assert!(!picture.contains("NaN") && !picture.contains("inf%") && picture.len() < 20_000, "{picture}");
        }
    }

    #[test]
    fn items_share_a_row_only_if_their_labels_fit_a_phone() {
        let lanes = lanes("a", &[item("a", "x", 0.0, 1.0), item("a", "y", 0.5, 2.0), item("a", "z", 9.0, 10.0)]);
        let rows = Vec::from_iter(Layout::of(&lanes).lanes[0].shapes.iter().map(|shape| shape.y));
        assert!(rows[0] < rows[1] && rows[1] == rows[2], "{rows:?}");
    }
}
