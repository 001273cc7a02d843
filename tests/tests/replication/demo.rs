//! `meridian demo`: regions are killed and cut off, from the console and by a key, and no write is lost.

#![allow(clippy::print_stdout, reason = "--nocapture shows what was measured")]

use std::{
    io::{Read, Write},
    net::TcpStream,
    path::PathBuf,
    process::{ChildStdin, ChildStdout, Command},
};

use scratch_ports::free_port;
use serde_json::Value;
use tests::{browser::Browser, process::Process, provision, wait};

#[test]
fn a_region_is_killed_by_a_key_and_nothing_is_lost() {
    let mut demo = Demo::start("demo-keys");
    demo.press("a");
    demo.until_logged(&["Last write in b", "failovers 1", "lost 0"]);
    demo.quit(1);
}

#[test]
fn a_region_is_killed_and_one_is_cut_off_and_nothing_is_lost() {
    let binary = Browser::installed();
    let mut demo = Demo::start("demo");
    let mut browser = Browser::start(&binary, "demo-browser");
    browser.open(&format!("http://127.0.0.1:{}/console", demo.port + 210));
    browser.reads(&["Nothing is down", "witness", "Lost 0"]);
    browser.click("Kill region a");
    browser.reads(&["Failovers 1", "active in b", "Cluster a is unreachable", "Lost 0"]);
    browser.picture(1280, &provision::scratch("console-demo").join("page.png"));
    demo.until_logged(&["Last write in b", "failovers 1", "lost 0"]);
    browser.click("Restart region a");
    demo.until_logged(&["Last write in a", "failovers 2"]);
    browser.reads(&["Nothing is down"]);
    demo.press("1");
    demo.until_logged(&["Last write in b", "failovers 3"]);
    demo.quit(3);
}

struct Demo {
    process: Process,
    keys: ChildStdin,
    output: ChildStdout,
    port: u16,
    folder: PathBuf,
}

impl Demo {
    /// Starts the demo, and waits for its first write.
    fn start(name: &str) -> Self {
        let (port, folder) = (free_port(3), provision::scratch(name));
        let mut command = Command::new(provision::meridian());
        command.args(["demo", "-o", "json", "--port", &port.to_string()]).env("TMPDIR", &folder);
        let mut process = Process::start(command, &folder.join("log"), true);
        let (keys, output) = process.pipes();
        let demo = Self { process, keys, output, port, folder };
        demo.until_logged(&["Last write in a"]);
        demo
    }

    fn press(&mut self, key: &str) {
        writeln!(self.keys, "{key}").expect("a demo that listens");
    }

    /// Waits until one of the last two lines has all the texts.
    fn until_logged(&self, texts: &[&str]) {
        wait::until(&texts.join(" "), || {
            let log = self.process.log_tail();
            let is_logged = log.lines().rev().take(2).any(|line| texts.iter().all(|text| line.contains(text)));
            if is_logged { Ok(()) } else { Err(log) }
        });
    }

    /// Ends the demo, which must have lost no write in that many failovers, and must leave nothing behind.
    fn quit(mut self, failovers: u64) {
        wait::until("the writes to be checked", || {
            self.process.log_tail().lines().last().filter(|it| !it.contains("checked 0,")).map(drop).ok_or("none")
        });
        self.press("q");
        let mut text = String::new();
        self.output.read_to_string(&mut text).expect("its result");
        let tally: Value = serde_json::from_str(&text).expect("JSON");
        println!("{tally}");
        assert_eq!([&tally["failovers"], &tally["lost"]], [failovers, 0], "{tally}");
        assert!(["checked", "completed"].iter().all(|count| tally[count].as_u64() > Some(0)), "{tally}");
        assert!(wait::until("the demo to end", || self.process.ended().ok_or("it runs")).success());
        assert!(
            [0, 100, 200].iter().all(|offset| TcpStream::connect(("127.0.0.1", self.port + offset)).is_err()),
            "its processes are gone"
        );
        assert_eq!(self.folder.read_dir().expect("a folder").count(), 1, "only the log is left");
    }
}
