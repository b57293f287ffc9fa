//! A driver for Chromium: the `DevTools` protocol over a pipe, as NUL-terminated JSON.

use std::fs::{File, OpenOptions};
use std::io::{BufRead as _, BufReader, Write as _};
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use serde_json::{Value, json};

use crate::market::Process;

/// Longer than any page takes.
const LONG: Duration = testkit::DEADLINE;

/// The error code of an evaluation that a navigation interrupts.
const SERVER_ERROR: i64 = -32000;

/// A headless browser.
pub(crate) struct Chromium {
    _process: Process,
    input: File,
    output: BufReader<File>,
    calls: u64,
}

/// A tab, with its own cookies unless it shares a visitor's.
pub(crate) struct Tab {
    session: String,
    /// The browser context that holds its cookies.
    pub(crate) person: String,
}

impl Chromium {
    /// Starts Chromium, if it is installed.
    pub(crate) fn start(dir: &Path) -> Option<Self> {
        let names = ["chromium", "chromium-browser", "google-chrome"];
        let program = testkit::peers::any_program(&names)?;
        // Its sandbox refuses to run as root.
        let as_root = rustix::process::geteuid().is_root();
        let pipes = ["in", "out"];
        let made = Command::new("mkfifo").args(pipes).current_dir(dir).status();
        assert!(made.unwrap().success());
        // It reads from descriptor 3 and writes to 4. Opening them read-write does not block.
        let process = Command::new("sh")
            .args(["-c", r#"exec "$0" "$@" 3<>in 4<>out"#])
            .arg(program)
            .args(as_root.then_some("--no-sandbox"))
            .args(["--headless=new", "--disable-gpu", "--disable-quic"])
            .args(["--no-first-run", "--disable-background-networking"])
            .args(["--disable-sync", "--disable-component-update"])
            .args(["--remote-debugging-pipe", "--user-data-dir=profile"])
            .current_dir(dir)
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .spawn()
            .unwrap();
        let open = |name: &str| {
            let mut options = OpenOptions::new();
            options.read(true).write(true).open(dir.join(name)).unwrap()
        };
        Some(Self {
            _process: Process(process),
            input: open("in"),
            output: BufReader::new(open("out")),
            calls: 0,
        })
    }

    /// Calls a method that must succeed, and returns its result.
    fn call(&mut self, session: Option<&str>, method: &str, params: &Value) -> Value {
        let mut answer = self.exchange(session, method, params);
        assert!(answer.get("error").is_none(), "{method}: {answer}");
        answer["result"].take()
    }

    /// Calls a method, and returns the whole response.
    fn exchange(&mut self, session: Option<&str>, method: &str, params: &Value) -> Value {
        self.calls += 1;
        let mut message = json!({"id": self.calls, "method": method, "params": params});
        if let Some(session) = session {
            message["sessionId"] = json!(session);
        }
        self.input.write_all(format!("{message}\0").as_bytes()).unwrap();
        loop {
            let mut answer = Vec::new();
            self.output.read_until(0, &mut answer).unwrap();
            assert_eq!(answer.pop(), Some(0), "the browser has ended");
            let answer: Value = serde_json::from_slice(&answer).unwrap();
            if answer["id"] == self.calls {
                return answer;
            }
        }
    }

    /// A tab for a new visitor.
    pub(crate) fn person(&mut self, address: &str) -> Tab {
        let context = self.call(None, "Target.createBrowserContext", &json!({}));
        let person = context["browserContextId"].as_str().unwrap().to_owned();
        self.tab(&person, address)
    }

    /// A tab for a new visitor, at the page to which an address redirects.
    pub(crate) fn redirected_person(&mut self, address: &str) -> Tab {
        let tab = self.person("about:blank");
        self.send(&tab, "Page.navigate", &json!({"url": address}));
        self.expect(&tab, "location.href != 'about:blank' && document.readyState == 'complete'");
        tab
    }

    /// Opens another tab for the same visitor.
    pub(crate) fn tab(&mut self, person: &str, address: &str) -> Tab {
        self.open(person, address, "newWindow")
    }

    /// Opens a hidden tab, as a middle click does.
    pub(crate) fn background_tab(&mut self, person: &str, address: &str) -> Tab {
        self.open(person, address, "background")
    }

    fn open(&mut self, person: &str, address: &str, mode: &str) -> Tab {
        let params = json!({"url": "about:blank", "browserContextId": person, mode: true});
        let target = self.call(None, "Target.createTarget", &params);
        let params = json!({"targetId": target["targetId"], "flatten": true});
        let session = self.call(None, "Target.attachToTarget", &params);
        let tab = Tab {
            session: session["sessionId"].as_str().unwrap().to_owned(),
            person: person.to_owned(),
        };
        self.go(&tab, address);
        tab
    }

    /// Navigates to a page, and waits until it has loaded.
    pub(crate) fn go(&mut self, tab: &Tab, address: &str) {
        self.call(Some(&tab.session), "Page.navigate", &json!({"url": address}));
        let there = format!("location.href == {}", json!(address));
        let there = format!("{there} && document.readyState == 'complete'");
        // The page may redirect.
        let is_there = self.wait_for(tab, &there, Duration::from_secs(2));
        assert!(is_there || self.wait_for(tab, "document.readyState == 'complete'", LONG));
    }

    /// Evaluates an expression on the page. Returns null during a navigation.
    pub(crate) fn ask(&mut self, tab: &Tab, expression: &str) -> Value {
        let params = json!({"expression": expression, "returnByValue": true});
        let mut answer = self.exchange(Some(&tab.session), "Runtime.evaluate", &params);
        match answer["error"]["code"].as_i64() {
            None => answer["result"]["result"]["value"].take(),
            Some(SERVER_ERROR) => Value::Null,
            Some(_) => panic!("{expression}: {answer}"),
        }
    }

    fn wait_for(&mut self, tab: &Tab, condition: &str, most: Duration) -> bool {
        let begin = Instant::now();
        while begin.elapsed() < most {
            if self.ask(tab, condition) == true {
                return true;
            }
            std::thread::sleep(Duration::from_millis(20));
        }
        false
    }

    /// Waits until the page contains a text.
    pub(crate) fn see(&mut self, tab: &Tab, text: &str) {
        let condition = format!("document.body.innerText.includes({})", json!(text));
        self.expect(tab, &condition);
    }

    /// Waits until an expression is true.
    pub(crate) fn expect(&mut self, tab: &Tab, condition: &str) {
        if !self.wait_for(tab, condition, LONG) {
            let page = self.ask(tab, "location.href + '\\n' + document.body.innerText");
            panic!("{condition} is not true: {page}");
        }
    }

    /// Sends one command of the protocol to a page.
    pub(crate) fn send(&mut self, tab: &Tab, method: &str, params: &Value) {
        self.call(Some(&tab.session), method, params);
    }

    /// Presses and releases Tab or Enter.
    pub(crate) fn press_key(&mut self, tab: &Tab, key: &str) {
        let (code, text) = if key == "Tab" { (9, "") } else { (13, "\r") };
        for kind in ["keyDown", "keyUp"] {
            let event =
                json!({"type": kind, "key": key, "windowsVirtualKeyCode": code, "text": text});
            self.send(tab, "Input.dispatchKeyEvent", &event);
        }
    }

    /// Types into the fields of the page's forms.
    pub(crate) fn fill(&mut self, tab: &Tab, fields: &[(&str, &str)]) {
        for (name, text) in fields {
            let set =
                format!("document.querySelector('main [name={name}]').value = {}", json!(text));
            assert_eq!(self.ask(tab, &set), json!(text), "{name}");
        }
    }

    /// Clicks a button `times` times in immediate succession.
    pub(crate) fn press(&mut self, tab: &Tab, label: &str, times: u32) {
        let button = format!(
            "[...document.querySelectorAll('main button, main a.button')]
                .find((it) => it.textContent.includes({}))",
            json!(label)
        );
        // The page may still be loading.
        self.expect(tab, &format!("{button} !== undefined"));
        let press = format!(
            "(() => {{
                const button = {button};
                for (let i = 0; i < {times}; i++) button.click();
                return true;
            }})()"
        );
        assert_eq!(self.ask(tab, &press), true, "{label}");
    }
}
