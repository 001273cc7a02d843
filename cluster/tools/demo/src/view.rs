//! Lays the live view out for a terminal of a given size. Every character of the view is one column wide.

use std::{net::SocketAddr, time::Duration};

use anstyle::{AnsiColor, Style};
use console::demo::Button;

use crate::{
    event::{Event, Failover, Outage, grouped, seconds},
    workload::{Load, NAMESPACE, Tally},
};

/// All that the view shows at one moment.
pub(crate) struct View {
    pub(crate) console: SocketAddr,
    /// The regions and the witness.
    pub(crate) members: Vec<(&'static str, Option<Outage>)>,
    pub(crate) tally: Tally,
    pub(crate) load: Load,
    /// The time since the last acknowledged write.
    pub(crate) silence: Duration,
    /// The failover whose writes are being looked up.
    pub(crate) checking: Option<Failover>,
    /// When the demo will kill region a by itself.
    pub(crate) kill_in: Option<Duration>,
    pub(crate) buttons: Vec<Button>,
    /// The oldest first, each with its time since the start.
    pub(crate) events: Vec<(Duration, Event)>,
}

/// Pieces of text, each with its style.
#[derive(Clone, Default)]
pub(crate) struct Line(Vec<(Style, String)>);

impl View {
    /// At most `height` lines of at most `width` characters.
    pub(crate) fn lines(&self, width: usize, height: usize) -> Vec<Line> {
        let title = format!("Namespace {NAMESPACE}: automatic failover, synchronous replication");
        let (title, members) = (wrap(&title, BOLD, width), self.members(width));
        let (counts, help) = (self.counts(width), self.help(width));
        // A low terminal loses the older events first, then the empty lines, then the title, then the last lines.
        let spaced = (1..=SHOWN_EVENTS).rev().map(|events| {
            let story = self.story(events, width);
            [&title[..], &members, &counts, &story, &help].join(&Line::default())
        });
        let story = self.story(1, width);
        let dense = [&title[..], &members, &counts, &story, &help].concat();
        let lines = spaced.chain([dense]).find(|lines| lines.len() <= height);
        let lines = lines.unwrap_or_else(|| [members, story, counts, help].concat());
        lines.into_iter().take(height).map(|line| line.cut(width)).collect()
    }

    /// A line for each member. A region's line has a bar for the writes of each second, the newest on the right.
    fn members(&self, width: usize) -> Vec<Line> {
        let line = |(name, outage): &(&str, Option<Outage>)| {
            let load = self.load.get(name);
            let (style, state) = match outage {
                Some(outage) => (RED, outage.to_string()),
                None if load.is_none() => (PLAIN, "up".into()),
                None if self.tally.active != Some(*name) => (PLAIN, "standby".into()),
                None if STALL < self.silence => (YELLOW, "waiting".into()),
                None => (GREEN, "active".into()),
            };
            let Some(load) = load else { return Line(vec![(PLAIN, format!("{name:<10}")), (style, state)]) };
            let mut line = Line(vec![(PLAIN, format!("region {name:<3}")), (style, format!("{state:<8}"))]);
            let rate = format!("{:>3} writes/s ", load.last().unwrap_or(&0));
            if let Some(room) = width.checked_sub(line.width() + rate.len()) {
                let bars = load[load.len().saturating_sub(room)..].iter().map(|writes| bar(*writes));
                line.0.extend([(PLAIN, rate), (CYAN, bars.collect())]);
            }
            line
        };
        self.members.iter().map(line).collect()
    }

    fn counts(&self, width: usize) -> Vec<Line> {
        let (writes, completed) = (grouped(self.tally.acknowledged), grouped(self.tally.completed));
        wrap(&format!("{writes} writes acknowledged, {completed} workflows completed"), PLAIN, width)
    }

    /// The latest events, and what the demo waits for.
    fn story(&self, events: usize, width: usize) -> Vec<Line> {
        let mut lines = Vec::new();
        for (at, event) in &self.events[self.events.len().saturating_sub(events)..] {
            let style = match event {
                Event::Switched(_) => PLAIN,
                Event::Failover(failover) if failover.lost == 0 => GREEN,
                Event::Failover(_) => RED,
            };
            lines.extend(wrap(&format!("{}:{:02} {event}", at.as_secs() / 60, at.as_secs() % 60), style, width));
        }
        lines.extend(wrap(&self.awaited().unwrap_or_default(), YELLOW, width));
        lines
    }

    fn awaited(&self) -> Option<String> {
        if STALL < self.silence {
            return Some(format!("No write has been acknowledged for {}.", seconds(self.silence)));
        }
        if let Some(Failover { to, checked, writes, .. }) = self.checking {
            return Some(format!(
                "{to} has taken over. Checked {} of {} writes so far.",
                grouped(checked),
                grouped(writes)
            ));
        }
        self.kill_in.map(|time| match time.as_millis().div_ceil(1000) {
            0 => "Region a will be killed as soon as b is its synchronous replica.".into(),
            left => format!("Region a will be killed in {left} s, unless you cause a fault first."),
        })
    }

    /// The keys, in as many columns as fit, and the console's address.
    fn help(&self, width: usize) -> Vec<Line> {
        let keys = Vec::from_iter(self.buttons.iter().map(|button| (button.key, button.label)).chain([("q", "Quit")]));
        let cell =
            |(key, label): &(&str, &str)| [(BOLD, format!("{key}  ")), (PLAIN, format!("{label:<LABEL_WIDTH$}"))];
        let rows = keys.chunks((width / (LABEL_WIDTH + 3)).max(1)).map(|row| Line(row.iter().flat_map(cell).collect()));
        rows.chain(wrap(&format!("Console: http://{}/console", self.console), PLAIN, width)).collect()
    }
}

impl Line {
    pub(crate) fn render(&self, has_colour: bool) -> String {
        let piece = |(style, text): &(Style, String)| {
            let style = if has_colour { *style } else { PLAIN };
            format!("{style}{text}{style:#}")
        };
        self.0.iter().map(piece).collect()
    }

    fn width(&self) -> usize {
        self.0.iter().map(|(_, text)| text.chars().count()).sum()
    }

    fn cut(mut self, mut room: usize) -> Self {
        for (_, text) in &mut self.0 {
            *text = text.chars().take(room).collect();
            room -= text.chars().count();
        }
        self
    }
}

/// Breaks a text at its spaces.
fn wrap(text: &str, style: Style, width: usize) -> Vec<Line> {
    let mut lines: Vec<String> = Vec::new();
    for word in text.split_whitespace() {
        match lines.last_mut() {
            Some(line) if line.len() + word.len() < width => line.extend([" ", word]),
            _ => lines.push(word.into()),
        }
    }
    lines.into_iter().map(|line| Line(vec![(style, line)])).collect()
}

/// The workload makes at most ten writes a second.
fn bar(writes: usize) -> char {
    [' ', '▁', '▂', '▃', '▄', '▅', '▆', '▆', '▇'][writes.min(8)]
}

const PLAIN: Style = Style::new();
const BOLD: Style = Style::new().bold();
const GREEN: Style = AnsiColor::Green.on_default().bold();
const RED: Style = AnsiColor::Red.on_default().bold();
const YELLOW: Style = AnsiColor::Yellow.on_default();
const CYAN: Style = AnsiColor::Cyan.on_default();
/// A longer time without a write is shown.
const STALL: Duration = Duration::from_secs(1);
const SHOWN_EVENTS: usize = 6;
const LABEL_WIDTH: usize = 30;

#[cfg(test)]
mod tests {
    use super::*;
    use crate::event::tests::KILLED;

    fn after_a_kill() -> View {
        View {
            console: ([127, 0, 0, 1], 7443).into(),
            members: vec![("a", Some(Outage::Down)), ("b", None), ("witness", None)],
            tally: Tally { active: Some("b"), acknowledged: 1_262, completed: 1_261, ..Tally::default() },
            load: [("a", vec![9, 9, 3, 0, 0, 0, 0]), ("b", vec![0, 0, 0, 0, 4, 9, 9])].into(),
            silence: Duration::ZERO,
            checking: None,
            kill_in: None,
            buttons: vec![Button { key: "a", label: "Restart region a", is_undo: true }],
            events: vec![
                (Duration::from_secs(130), Event::Switched("Killed region a.".into())),
                (Duration::from_secs(135), Event::Failover(KILLED)),
            ],
        }
    }

    fn text(view: &View, width: usize, height: usize) -> String {
        view.lines(width, height).iter().map(|line| line.render(false).trim_end().to_owned() + "\n").collect()
    }

    #[test]
    fn the_view_shows_the_regions_the_load_and_the_failover() {
        let expected = "\
Namespace shop: automatic failover, synchronous replication

region a  down      0 writes/s ▇▇▃
region b  active    9 writes/s     ▄▇▇
witness   up

1,262 writes acknowledged, 1,261 workflows completed

2:10 Killed region a.
2:15 a is down; b took over after 4.9 s; 0 of 1,240 writes lost

a  Restart region a              q  Quit
Console: http://127.0.0.1:7443/console
";
        assert_eq!(text(&after_a_kill(), 79, 24), expected);
    }

    #[test]
    fn a_region_that_acknowledges_nothing_is_not_shown_as_active() {
        let text = text(&View { silence: Duration::from_millis(3_200), ..after_a_kill() }, 79, 24);
        assert!(text.contains("region b  waiting") && text.contains("acknowledged for 3.2 s."), "{text}");
    }

    #[test]
    fn a_check_shows_its_progress() {
        let view = View { checking: Some(Failover { checked: 16, ..KILLED }), ..after_a_kill() };
        assert!(text(&view, 79, 24).contains("b has taken over. Checked 16 of 1,240 writes so far."));
    }

    #[test]
    fn the_view_fits_every_terminal_and_keeps_the_failover() {
        for (width, height) in (0..90).flat_map(|width| (0..30).map(move |height| (width, height))) {
            let lines = after_a_kill().lines(width, height);
            assert!(lines.len() <= height && lines.iter().all(|line| line.width() <= width), "{width}x{height}");
            let words = text(&after_a_kill(), width, height).replace('\n', " ");
            assert!(width < 20 || height < 8 || words.contains(&KILLED.to_string()), "{width}x{height}: {words}");
        }
    }
}
