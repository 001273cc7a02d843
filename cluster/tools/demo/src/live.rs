//! The demo on a terminal: reads single keys, and draws the view several times a second.

use std::{
    collections::VecDeque,
    env,
    io::{self, IsTerminal, Stdout, Write},
    net::SocketAddr,
    thread,
    time::Duration,
};

use anstream::{AutoStream, ColorChoice};
use os::Failed;
use termion::{
    clear, cursor,
    event::Key,
    input::TermRead,
    raw::{IntoRawMode, RawTerminal},
    screen::{ToAlternateScreen, ToMainScreen},
};
use tokio::{
    select,
    sync::mpsc,
    time::{Instant, MissedTickBehavior, interval},
};

use crate::{
    event::Event,
    stage::{FIRST_KILL_AFTER, SWITCHES, Stage},
    view::View,
};

/// Whether a person is at a terminal that can move its cursor.
pub(crate) fn is_possible() -> bool {
    io::stdin().is_terminal() && io::stdout().is_terminal() && env::var_os("TERM").is_some_and(|name| name != "dumb")
}

/// Shows the view until `q` or Ctrl-C is pressed. The terminal is also restored if this future is dropped.
pub(crate) async fn show(
    stage: &Stage,
    console: SocketAddr,
    mut events: mpsc::UnboundedReceiver<Event>,
) -> Result<(), Failed> {
    let failed = |error: io::Error| Failed(format!("cannot draw on the terminal: {error}"));
    let mut screen = Screen::enter().map_err(failed)?;
    let (sender, mut keys) = mpsc::channel(MAX_WAITING_KEYS);
    let (quit, mut quitting) = mpsc::channel::<()>(1);
    // A read of standard input cannot be cancelled, so the runtime must not wait for it.
    thread::spawn(move || {
        read_keys(&sender);
        drop(quit);
    });
    // A fault can wait for the replica, and the view goes on meanwhile.
    let operate = async {
        select! {
            Some(key) = keys.recv() => stage.press_key(key).await,
            () = stage.until_first_kill() => stage.kill_unless_touched().await,
        }
        while let Some(key) = keys.recv().await {
            stage.press_key(key).await;
        }
        Ok(())
    };
    let draw = async {
        let (started, mut ticks) = (Instant::now(), interval(FRAME_INTERVAL));
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            select! {
                Some(event) = events.recv() => screen.record(started.elapsed(), event),
                _ = ticks.tick() => {}
            }
            let view = View {
                console,
                members: stage.members(),
                tally: stage.workload.tally(),
                load: stage.workload.load(),
                silence: stage.workload.silence(),
                checking: stage.workload.checking(),
                kill_in: (!stage.is_touched()).then(|| FIRST_KILL_AFTER.saturating_sub(started.elapsed())),
                buttons: stage.buttons(),
                events: screen.events.iter().cloned().collect(),
            };
            screen.draw(view).map_err(failed)?;
        }
    };
    select! {
        _ = quitting.recv() => Ok(()),
        ended = operate => ended,
        ended = draw => ended,
    }
}

/// Passes on the keys of the faults. Returns when the user quits, or the terminal is gone.
fn read_keys(sender: &mpsc::Sender<&'static str>) {
    for key in io::stdin().keys() {
        match key {
            // In raw mode, Ctrl-C is a key and not a signal.
            Ok(Key::Char('q') | Key::Ctrl('c' | 'd')) => return,
            Ok(Key::Char(typed)) => {
                if let Some(switch) = SWITCHES.iter().find(|switch| switch.key.starts_with(typed)) {
                    _ = sender.try_send(switch.key);
                }
            }
            Err(error) if error.raw_os_error().is_some() => return,
            // Other keys, and sequences that the library does not know.
            Ok(_) | Err(_) => {}
        }
    }
}

/// The terminal in raw mode, on its alternate screen. Dropping this restores the terminal, and prints the events, so that they stay.
struct Screen {
    terminal: RawTerminal<Stdout>,
    has_colour: bool,
    /// The latest events, each with its time since the start.
    events: VecDeque<(Duration, Event)>,
}

impl Screen {
    fn enter() -> io::Result<Self> {
        let has_colour = AutoStream::choice(&io::stdout()) != ColorChoice::Never;
        let mut screen = Self { terminal: io::stdout().into_raw_mode()?, has_colour, events: VecDeque::new() };
        write!(screen.terminal, "{ToAlternateScreen}{}", cursor::Hide)?;
        Ok(screen)
    }

    fn record(&mut self, at: Duration, event: Event) {
        if self.events.len() == MAX_EVENTS {
            self.events.pop_front();
        }
        self.events.push_back((at, event));
    }

    fn draw(&mut self, view: View) -> io::Result<()> {
        // A terminal that does not know its size reports zero.
        let size = termion::terminal_size().ok().filter(|(columns, rows)| 0 < *columns && 0 < *rows);
        let (columns, rows) = size.unwrap_or((80, 24));
        // After a character in the last column, terminals differ in where the cursor is.
        let lines = view.lines(usize::from(columns - 1), rows.into());
        let lines = Vec::from_iter(lines.iter().map(|line| line.render(self.has_colour)));
        let lines = lines.join(&format!("{}\r\n", clear::UntilNewline));
        self.terminal.write_all(format!("{}{lines}{}", cursor::Goto(1, 1), clear::AfterCursor).as_bytes())?;
        self.terminal.flush()
    }
}

impl Drop for Screen {
    fn drop(&mut self) {
        let events = String::from_iter(self.events.iter().map(|(_, event)| format!("{event}\r\n")));
        _ = write!(self.terminal, "{ToMainScreen}{}{events}", cursor::Show);
        _ = self.terminal.flush();
    }
}

const FRAME_INTERVAL: Duration = Duration::from_millis(200);
const MAX_WAITING_KEYS: usize = 4;
const MAX_EVENTS: usize = 100;
