//! Where everything is drawn. `x` is a percentage of the width, and `y` is in pixels.

use reports::{
    lanes::{Item, Kind, Lanes},
    text::Text,
};

use crate::axis::Axis;

pub(crate) struct Layout<'a> {
    pub(crate) axis: Axis,
    pub(crate) failovers: Vec<FailoverLine>,
    pub(crate) lanes: Vec<Lane<'a>>,
    /// From an input of a losing branch to its reapplied copy.
    pub(crate) reapplications: Vec<[(f64, usize); 2]>,
    /// The top of the first lane, and the bottom of the last.
    pub(crate) top: usize,
    pub(crate) bottom: usize,
}

pub(crate) struct FailoverLine {
    pub(crate) x: f64,
    pub(crate) y: usize,
    pub(crate) label: String,
}

pub(crate) struct Lane<'a> {
    pub(crate) name: String,
    pub(crate) y: usize,
    pub(crate) height: usize,
    pub(crate) shapes: Vec<Shape<'a>>,
    /// The top and the height of the rows of losing branches.
    pub(crate) lost: Option<(usize, usize)>,
}

/// An item, with its label above it.
pub(crate) struct Shape<'a> {
    pub(crate) item: &'a Item,
    pub(crate) label: String,
    pub(crate) from: f64,
    pub(crate) to: f64,
    pub(crate) y: usize,
}

/// Fills rows from left to right, and begins a new row where two labels would touch on a narrow screen.
struct Rows {
    count: usize,
    /// The percentage of the last row that is taken.
    taken: f64,
}

impl<'a> Layout<'a> {
    pub(crate) fn of(lanes: &'a Lanes) -> Self {
        let (axis, mut rows, mut failovers) = (Axis::of(lanes), Rows::new(), Vec::new());
        for failover in &lanes.failovers {
            let (x, label) = (axis.x(failover.time), format!("failover to {}", shortened(&failover.to, MAX_LABEL / 2)));
            failovers.push(FailoverLine { x, y: rows.place(x, x, label.chars().count()) * FAILOVER_ROW, label });
        }
        let top = rows.count * FAILOVER_ROW + 2;
        let mut placed = Vec::<Lane<'a>>::new();
        for cluster in &lanes.clusters {
            let y = placed.last().map_or(top, |above| above.y + above.height + LANE_GAP);
            placed.push(Lane::of(lanes, cluster, &axis, y));
        }
        let shapes = || placed.iter().flat_map(|lane| &lane.shapes).filter(|it| it.item.reapplication.is_some());
        let reapplications = shapes().filter(|shape| shape.item.is_lost).filter_map(|lost| {
            let copy = shapes().find(|it| !it.item.is_lost && it.item.reapplication == lost.item.reapplication)?;
            Some([(lost.from, lost.y), (copy.from, copy.y)])
        });
        let (reapplications, bottom) = (reapplications.collect(), placed.last().map_or(top, |it| it.y + it.height));
        Self { axis, failovers, lanes: placed, reapplications, top, bottom }
    }
}

impl<'a> Lane<'a> {
    /// The faults come first, then what the workflow has kept, and then what has lost.
    fn of(lanes: &'a Lanes, cluster: &Text, axis: &Axis, y: usize) -> Self {
        let (mut shapes, mut bottom) = (Vec::new(), y + HEADING);
        let mut add_rows = |top: usize, is_chosen: fn(&Item) -> bool| {
            let mut rows = Rows::new();
            for item in lanes.items.iter().filter(|item| item.cluster == *cluster && is_chosen(item)) {
                let remark = item.remark.to_string().chars().count();
                let label = shortened(&item.label, MAX_LABEL.saturating_sub(remark).max(MIN_LABEL));
                let (from, to) = (axis.x(item.from), axis.x(item.to.max(item.from)));
                let row = rows.place(from, to, label.chars().count() + remark + 2);
                shapes.push(Shape { item, label, from, to, y: top + (row + 1) * ROW - 12 });
            }
            rows.count * ROW
        };
        bottom += add_rows(bottom, |item| item.kind == Kind::Fault);
        bottom += add_rows(bottom, |item| item.kind != Kind::Fault && !item.is_lost);
        let height = add_rows(bottom + HEADING, |item| item.is_lost);
        let lost = (0 < height).then_some((bottom + 2, HEADING + height));
        bottom += lost.map_or(0, |(_, height)| height + 4);
        Self { name: shortened(cluster, MAX_LABEL - 12), y, height: bottom + 4 - y, shapes, lost }
    }
}

impl Shape<'_> {
    /// The CSS classes.
    pub(crate) fn class(&self) -> String {
        let kind = format!("{:?}", self.item.kind).to_lowercase();
        let flags = [(self.item.is_lost, " wp-lost"), (self.item.is_repeated, " wp-repeated")];
        flags.into_iter().filter(|(is_set, _)| *is_set).fold(format!("wp-{kind}"), |all, (_, class)| all + class)
    }

    pub(crate) fn is_bar(&self) -> bool {
        matches!(self.item.kind, Kind::Activity | Kind::Fault) || self.item.from < self.item.to
    }

    /// The path of the mark, around its center.
    pub(crate) fn mark(&self) -> Option<&'static str> {
        match self.item.kind {
            Kind::Activity | Kind::Fault => None,
            Kind::Signal | Kind::Update => Some("M0-7 7 0 0 7-7 0z"),
            Kind::Timer => Some("M0-6a6 6 0 1 0 .01 0zM0-3.5V0h3"),
            Kind::Run => Some("M0-5a5 5 0 1 0 .01 0z"),
            Kind::Other => Some("m-5-5h10v10h-10z"),
        }
    }
}

impl Rows {
    fn new() -> Self {
        Self { count: 0, taken: f64::MAX }
    }

    /// Returns the row of a shape whose label has this many characters. A label moves left rather than past the edge.
    fn place(&mut self, from: f64, to: f64, characters: usize) -> usize {
        let width = characters as f64 * CHARACTER;
        let left = from.min(100.0 - width);
        self.count += usize::from(left < self.taken);
        self.taken = to.max(left + width) + 2.0 * CHARACTER;
        self.count - 1
    }
}

fn shortened(text: &Text, most: usize) -> String {
    let text = text.to_string();
    if text.chars().count() <= most { text } else { text.chars().take(most - 1).chain(['…']).collect() }
}

/// The percentage of a phone's width that a character takes.
const CHARACTER: f64 = 2.2;
/// In characters, with the remark.
const MAX_LABEL: usize = 42;
const MIN_LABEL: usize = 12;
const ROW: usize = 38;
const FAILOVER_ROW: usize = 20;
const HEADING: usize = 26;
const LANE_GAP: usize = 6;
