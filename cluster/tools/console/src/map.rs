//! The map of the first page: clusters and witnesses on an ellipse, and the links of the cluster that serves the page.

use std::f64::consts::TAU;

use askama::Template;

use super::view::Level;

/// A cluster or a witness.
pub(super) struct Site {
    pub(super) name: String,
    pub(super) is_witness: bool,
    pub(super) level: Level,
    /// One or two words.
    pub(super) state: String,
    /// The link to it; `None` for the cluster that serves the page.
    pub(super) link: Option<(Level, String)>,
}

#[derive(Template)]
#[template(path = "map.html")]
pub(super) struct Map<'a> {
    /// Each with its centre. The first is the cluster that serves the page.
    sites: Vec<(&'a Site, f64, f64)>,
    width: f64,
    height: f64,
}

impl<'a> Map<'a> {
    pub(super) fn of(sites: &'a [Site]) -> Self {
        let count = f64::from(u32::try_from(sites.len()).unwrap_or(u32::MAX));
        // Up to three fit a phone at full size.
        let (across, down) = match sites.len() {
            0..=2 => (140.0, 0.0),
            3 => (162.0, 80.0),
            _ => (f64::max(190.0, 32.0 * count), 27.0 * count),
        };
        let first = if sites.len() == 2 { -TAU / 4.0 } else { -TAU / count / 2.0 };
        let angles = (0..).map(|index: u32| first + TAU * f64::from(index) / count);
        let mut placed = Vec::from_iter(
            sites.iter().zip(angles).map(|(site, angle)| (site, across * angle.sin(), -down * angle.cos())),
        );
        let least =
            |of: fn(&(&Site, f64, f64)) -> f64, all: &[(&Site, f64, f64)]| all.iter().map(of).fold(f64::MAX, f64::min);
        let (left, top) = (least(|it| it.1, &placed), least(|it| it.2, &placed));
        for (_, x, y) in &mut placed {
            (*x, *y) = ((*x - left + HALF_WIDTH).round(), (*y - top + HALF_HEIGHT).round());
        }
        let (width, height) = (HALF_WIDTH - least(|it| -it.1, &placed), HALF_HEIGHT - least(|it| -it.2, &placed));
        Self { sites: placed, width, height }
    }

    /// The list beside the map has the whole name.
    fn short(name: &str) -> String {
        if name.chars().count() <= MAX_NAME_CHARS {
            name.into()
        } else {
            name.chars().take(MAX_NAME_CHARS - 1).chain(['…']).collect()
        }
    }
}

/// Of a site's box, with its border.
const HALF_WIDTH: f64 = 62.0;
const HALF_HEIGHT: f64 = 29.0;
const MAX_NAME_CHARS: usize = 12;
