//! `meridian demo`: regions are killed and cut off, from the console and by a key, and no write is lost.

#![allow(clippy::print_stdout, reason = "--nocapture shows what was measured")]

use std::{
    io::{Read, Write},
    net::TcpStream,
    process::Command,
};

use scratch_ports::free_port;
use serde_json::Value;
use tests::{browser::Browser, process::Process, provision, wait};

#[test]
fn a_region_is_killed_and_one_is_cut_off_and_nothing_is_lost() {
    let (binary, port, folder) = (Browser::installed(), free_port(3), provision::scratch("demo"));
    let mut command = Command::new(provision::meridian());
    command.args(["demo", "-o", "json", "--port", &port.to_string()]).env("TMPDIR", &folder);
    let mut demo = Process::start(command, &folder.join("log"), true);
    let (mut keys, mut output) = demo.pipes();
    let until_logged = |demo: &Process, texts: &[&str]| {
        wait::until(&texts.join(" "), || {
            let log = demo.log_tail();
            if log.lines().rev().take(2).any(|line| texts.iter().all(|text| line.contains(text))) {
                Ok(())
            } else {
                Err(log)
            }
        });
    };
    until_logged(&demo, &["Last write in a"]);

    let mut browser = Browser::start(&binary, "demo-browser");
    browser.open(&format!("http://127.0.0.1:{}/console", port + 210));
    browser.reads(&["Nothing is down", "witness", "Lost 0"]);
    browser.click("Kill region a");
    browser.reads(&["Failovers 1", "active in b", "Cluster a is unreachable", "Lost 0"]);
    browser.picture(1280, &provision::scratch("console-demo").join("page.png"));
    until_logged(&demo, &["Last write in b", "failovers 1", "lost 0"]);
    browser.click("Restart region a");
    until_logged(&demo, &["Last write in a", "failovers 2"]);
    browser.reads(&["Nothing is down"]);
    writeln!(keys, "1").expect("a demo that listens");
    until_logged(&demo, &["Last write in b", "failovers 3"]);
    wait::until("the writes to be checked", || {
        demo.log_tail().lines().last().filter(|it| !it.contains("checked 0,")).map(drop).ok_or("none")
    });

    writeln!(keys, "q").expect("a demo that listens");
    let mut text = String::new();
    output.read_to_string(&mut text).expect("its result");
    let tally: Value = serde_json::from_str(&text).expect("JSON");
    println!("{tally}");
    assert_eq!([&tally["failovers"], &tally["lost"]], [3, 0], "{tally}");
    assert!(["checked", "completed"].iter().all(|count| tally[count].as_u64() > Some(0)), "{tally}");
    assert!(wait::until("the demo to end", || demo.ended().ok_or("it runs")).success());
    assert!(
        [0, 100, 200].iter().all(|offset| TcpStream::connect(("127.0.0.1", port + offset)).is_err()),
        "its processes are gone"
    );
    assert_eq!(folder.read_dir().expect("a folder").count(), 1, "only the log is left");
}
