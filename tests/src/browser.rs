//! A headless browser that opens pages and reads their visible text.

use std::{
    env,
    fs::{File, OpenOptions},
    io::{BufRead, BufReader, Write},
    path::{Path, PathBuf},
    process::Command,
};

use base64::{Engine as _, engine::general_purpose::STANDARD};
use serde_json::{Value, json};

use crate::{process::Process, provision, wait};

/// A browser with one page.
#[derive(Debug)]
pub struct Browser {
    /// The pipe for DevTools protocol calls, each terminated by a zero byte.
    calls: File,
    responses: BufReader<File>,
    number: u64,
    /// Identifies the page in calls.
    session: Value,
    _process: Process,
    _interfaces: File,
}

impl Browser {
    /// The browser binary: `CHROMIUM`, or the first one found in the search path.
    ///
    /// # Panics
    ///
    /// When there is none.
    #[must_use]
    pub fn installed() -> PathBuf {
        if let Some(named) = env::var_os("CHROMIUM") {
            return named.into();
        }
        let folders: Vec<PathBuf> = env::split_paths(&env::var_os("PATH").unwrap_or_default()).collect();
        let names = ["chromium", "chromium-browser", "chromium-headless-shell", "google-chrome"];
        let mut files = names.iter().flat_map(|name| folders.iter().map(move |folder| folder.join(name)));
        files.find(|file| file.is_file()).expect("cannot run: needs Chromium (Debian: chromium)")
    }

    /// Starts a binary found by [`Self::installed`], with its files in a scratch folder.
    ///
    /// # Panics
    ///
    /// When it does not start.
    #[must_use]
    pub fn start(binary: &PathBuf, name: &str) -> Self {
        let (folder, _interfaces) = (provision::scratch(name), scratch_ports::keep_interfaces());
        let [calls, responses] = ["calls", "answers"].map(|pipe| folder.join(pipe));
        let made = Command::new("mkfifo").args([&calls, &responses]).status().expect("run mkfifo");
        assert!(made.success(), "mkfifo: {made}");
        let mut command = Command::new("sh");
        // The browser uses descriptors 3 and 4 as its pipes, and exits when their other ends close. Both sides open
        // them in this order.
        command.args(["-c", r#"exec "$0" "$@" 3<calls 4>answers"#]).arg(binary).current_dir(&folder);
        command.args(["--headless", "--no-sandbox", "--disable-gpu", "--remote-debugging-pipe"]);
        command.arg(format!("--user-data-dir={}", folder.join("profile").display()));
        let process = Process::start(command, &folder.join("log"), false);
        let calls = OpenOptions::new().write(true).open(calls).expect("a pipe");
        let responses = BufReader::new(File::open(responses).expect("a pipe"));
        let mut browser = Self { calls, responses, number: 0, session: Value::Null, _process: process, _interfaces };
        let page = browser.call("Target.createTarget", json!({"url": "about:blank"}));
        let page = json!({"targetId": page["targetId"], "flatten": true});
        browser.session = browser.call("Target.attachToTarget", page)["sessionId"].take();
        browser
    }

    /// Navigates to a URL.
    pub fn open(&mut self, url: &str) {
        self.call("Page.navigate", json!({"url": url}));
    }

    /// Waits until all of these texts are visible on the page.
    ///
    /// # Panics
    ///
    /// When one does not appear.
    pub fn reads(&mut self, texts: &[&str]) {
        let fields = "[...document.querySelectorAll('input')].map((field) => field.value)";
        let what = json!({"expression": format!("[document.body.innerText, ...{fields}].join(' ')")});
        wait::until(&format!("a page with {texts:?}"), || {
            let response = self.call("Runtime.evaluate", what.clone());
            let seen = response["result"]["value"].as_str().unwrap_or_default();
            let seen = seen.split_whitespace().collect::<Vec<_>>().join(" ");
            if texts.iter().all(|text| seen.contains(text)) { Ok(()) } else { Err(seen) }
        });
    }

    /// Click the button with this text, as soon as there is one.
    ///
    /// # Panics
    ///
    /// When there is none.
    pub fn click(&mut self, text: &str) {
        self.click_on(&format!(
            "[...document.querySelectorAll('button')].find((it) => it.innerText.trim() === {text:?})"
        ));
    }

    /// Clicks the link, button or field with this id, as soon as it exists.
    ///
    /// # Panics
    ///
    /// When it does not appear.
    pub fn click_id(&mut self, id: &str) {
        self.click_on(&format!("document.getElementById({id:?})"));
    }

    fn click_on(&mut self, what: &str) {
        // A page that is still loading may lack the element, or the options of a list. And a page whose link was followed stays
        // until the next one arrives, perhaps with a button of the same name.
        let what_if_loaded = format!("document.readyState !== 'loading' && !document.isLeft && {what}");
        let click = "document.isLeft = !!it.href && !it.hash && !it.hasAttribute('download'), it.click()";
        let click = json!({"expression": format!("((it) => it ? ({click}, true) : false)({what_if_loaded})")});
        wait::until(what, || {
            let clicked = self.call("Runtime.evaluate", click.clone());
            if clicked["result"]["value"] == true { Ok(()) } else { Err(clicked) }
        });
    }

    /// Saves a screenshot of the page on a screen of the given width.
    ///
    /// # Panics
    ///
    /// When the file cannot be written.
    pub fn picture(&mut self, width: u32, file: &Path) {
        let screen = json!({"width": width, "height": 900, "deviceScaleFactor": 1, "mobile": width < 600});
        self.call("Emulation.setDeviceMetricsOverride", screen);
        // Scripts adapt to the new size in the next frame.
        let frames = "new Promise((done) => requestAnimationFrame(() => requestAnimationFrame(done)))";
        self.call("Runtime.evaluate", json!({"expression": frames, "awaitPromise": true}));
        let picture = self.call("Page.captureScreenshot", json!({"captureBeyondViewport": true}));
        let picture = picture["data"].as_str().expect("a picture");
        let bytes = STANDARD.decode(picture).expect("base64");
        std::fs::write(file, bytes).expect("write the picture");
    }

    /// Sets the value of the field with this id, as soon as it exists.
    ///
    /// # Panics
    ///
    /// When it does not appear.
    pub fn fill(&mut self, id: &str, value: &str) {
        self.click_on(&format!(
            "((it) => it && Object.assign(it, {{value: {value:?}}}))(document.getElementById({id:?}))"
        ));
    }

    /// Waits until the page has this many elements that match a selector.
    ///
    /// # Panics
    ///
    /// When it does not.
    pub fn shows(&mut self, selector: &str, count: usize) {
        let what = json!({"expression": format!("document.querySelectorAll({selector:?}).length")});
        wait::until_eq(&json!(count), || self.call("Runtime.evaluate", what.clone())["result"]["value"].take());
    }

    /// Switches between the dark and the light colour scheme.
    pub fn set_dark(&mut self, is_dark: bool) {
        let scheme = json!({"name": "prefers-color-scheme", "value": if is_dark { "dark" } else { "light" }});
        self.call("Emulation.setEmulatedMedia", json!({"features": [scheme]}));
    }

    /// Whether the page is wider than the screen and needs horizontal scrolling.
    pub fn overflows(&mut self) -> bool {
        let wide = "document.documentElement.scrollWidth > document.documentElement.clientWidth";
        self.call("Runtime.evaluate", json!({"expression": wide}))["result"]["value"] == true
    }

    fn call(&mut self, method: &str, params: Value) -> Value {
        self.number += 1;
        let mut call = json!({"id": self.number, "method": method, "params": params});
        if !self.session.is_null() {
            call["sessionId"] = self.session.clone();
        }
        write!(self.calls, "{call}\0").expect("a browser that listens");
        loop {
            let mut text = Vec::new();
            self.responses.read_until(0, &mut text).expect("a browser that answers");
            let text = text.strip_suffix(b"\0").expect("a browser that lives");
            let mut response: Value = serde_json::from_slice(text).expect("JSON");
            // The browser also sends unrelated page events.
            if response["id"] == self.number {
                // A call has no result if the page navigates away during it.
                let is_left = response["error"]["message"].as_str().is_some_and(|text| text.contains("navigated"));
                assert!(response["error"].is_null() || is_left, "{method}: {response}");
                return response["result"].take();
            }
        }
    }
}
