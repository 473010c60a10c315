//! Drives headless Chromium with key events, through the DevTools protocol on a socket pair.

use std::io::{BufRead, BufReader, Write};
use std::os::fd::OwnedFd;
use std::os::unix::net::UnixStream;
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use data_encoding::BASE64;
use rustix::process::{Pid, Signal, kill_process_group};
use serde_json::{Value, json};

use super::{FakeDaemon, Site};
use platform::clock;

/// Names of the browser in Debian, the smaller package first.
const BROWSERS: [&str; 2] = ["chromium-headless-shell", "chromium"];
pub(super) const ARGUMENTS: [&str; 9] = [
    "--headless",
    // As root, Chromium only runs without its sandbox. The page is our own.
    "--no-sandbox",
    "--disable-gpu",
    "--disable-dev-shm-usage",
    "--no-first-run",
    "--disable-background-networking",
    "--disable-component-update",
    "--disable-sync",
    // Prevent connections to the servers of the browser's vendor.
    "--host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE 127.0.0.1",
];
/// Deadline for each step. Only a failing test waits this long.
const DEADLINE: Duration = Duration::from_secs(180);
const POLL_INTERVAL: Duration = Duration::from_millis(25);
/// More than the number of elements that can have the focus.
const TABS_MAX: usize = 100;

/// Keys by their virtual key code.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(super) enum Key {
    Tab = 9,
    Enter = 13,
    Escape = 27,
    End = 35,
    ArrowDown = 40,
}

/// The name of an installed browser. Prints a notice if there is none.
pub(super) fn browser() -> Option<&'static str> {
    let runs = |name: &&str| {
        let version =
            Command::new(name).arg("--version").stdout(Stdio::null()).stderr(Stdio::null()).status();
        version.is_ok_and(|status| status.success())
    };
    let found = BROWSERS.into_iter().find(runs);
    if found.is_none() {
        assert!(std::env::var_os("CI").is_none(), "no browser is installed to test the page");
        // Write to standard error directly, because the test harness captures the output of tests.
        let said = "\nSKIPPED: no browser to test the page: `apt-get install chromium-headless-shell`\n";
        let _nobody_listens = std::io::stderr().write_all(said.as_bytes());
    }
    found
}

/// The page in a browser of its own.
pub(super) struct Page {
    process: Child,
    socket: BufReader<UnixStream>,
    calls: u64,
    session: Option<Value>,
    site: Site,
    _home: tempfile::TempDir,
}

impl Page {
    /// Opens the page of this daemon and waits until it shows the network. `None` if no browser is installed.
    pub(super) fn open(daemon: &FakeDaemon) -> Option<Self> {
        let home = tempfile::tempdir().unwrap();
        let (ours, theirs) = UnixStream::pair().unwrap();
        ours.set_read_timeout(Some(DEADLINE)).unwrap();
        // Chromium reads commands from descriptor 3 and answers on 4.
        let process = Command::new("sh")
            .args(["-c", r#"exec "$0" "$@" 3<&0 4>&0 </dev/null >/dev/null 2>&1"#, browser()?])
            .args(ARGUMENTS)
            // By default, Chromium drops keys before its first frame, and ends processes that start slowly.
            .args(["--allow-pre-commit-input", "--disable-hang-monitor", "--ipc-connection-timeout=180"])
            .args(["--remote-debugging-pipe", "--disable-smooth-scrolling", "--window-size=1200,800"])
            .arg(format!("--user-data-dir={}", home.path().display()))
            .env("HOME", home.path())
            .stdin(OwnedFd::from(theirs))
            .process_group(0)
            .spawn()
            .unwrap();
        let site = Site::new(daemon.directory());
        let token = site.token.clone();
        let mut page =
            Self { process, socket: BufReader::new(ours), calls: 0, session: None, site, _home: home };
        page.open_tab(&token);
        Some(page)
    }

    /// Continues in a new tab with this path.
    pub(super) fn open_tab(&mut self, path: &str) {
        self.session = None;
        let target = self.call("Target.createTarget", json!({ "url": "about:blank" }))["targetId"].take();
        let mut attached = self.call("Target.attachToTarget", json!({ "targetId": target, "flatten": true }));
        self.session = Some(attached["sessionId"].take());
        self.wait_until("document.readyState === 'complete'");
        self.call("Emulation.setFocusEmulationEnabled", json!({ "enabled": true }));
        self.navigate(path);
    }

    /// Loads the page again in the current tab.
    pub(super) fn reload(&mut self) {
        self.evaluate("window.isOld = true");
        self.navigate("/");
    }

    fn navigate(&mut self, path: &str) {
        self.call("Page.navigate", json!({ "url": format!("http://127.0.0.1:{}{path}", self.site.port) }));
        self.wait_until("!window.isOld && document.querySelector('#map text')");
    }

    /// Presses Tab or Shift-Tab until this element has the focus.
    pub(super) fn tab_to(&mut self, selector: &str) {
        const PRECEDING: u64 = 2;
        const SHIFT: u8 = 8;
        let script =
            format!("document.activeElement.compareDocumentPosition(document.querySelector({selector:?}))");
        for _ in 0..TABS_MAX {
            match self.evaluate(&script).as_u64().unwrap() {
                0 => return,
                PRECEDING => self.press_with(Key::Tab, SHIFT),
                _ => self.press(Key::Tab),
            }
        }
        panic!("the keyboard does not reach {selector}");
    }

    /// Moves to a field and types this text.
    pub(super) fn fill(&mut self, selector: &str, text: &str) {
        self.tab_to(selector);
        text.chars().for_each(|letter| self.strike(json!({ "key": letter, "text": letter })));
    }

    /// Moves to an element and presses a key there.
    pub(super) fn press_on(&mut self, selector: &str, key: Key) {
        self.tab_to(selector);
        self.press(key);
    }

    pub(super) fn press(&mut self, key: Key) {
        self.press_with(key, 0);
    }

    /// Waits until a dialog contains these words.
    pub(super) fn expect_dialog(&mut self, words: &str) {
        self.expect("dialog[open]", words);
    }

    /// Waits for a question and confirms it. Then waits for the result.
    pub(super) fn confirm(&mut self, question: &str, result: &str) {
        self.expect_dialog(question);
        self.press_on("dialog [value=yes]", Key::Enter);
        self.expect_dialog(result);
    }

    pub(super) fn close_dialog(&mut self) {
        self.press(Key::Escape);
        self.wait_until("!document.querySelector('dialog')");
    }

    /// Waits until the visible text of an element contains these words.
    pub(super) fn expect(&mut self, selector: &str, words: &str) {
        self.wait_until(&format!("document.querySelector({selector:?}).innerText.includes({words:?})"));
    }

    /// Waits until a JavaScript condition holds. An error counts as "not yet", because the page may still be loading.
    pub(super) fn wait_until(&mut self, condition: &str) {
        let deadline = clock::now() + DEADLINE;
        let script = json!({ "expression": format!("Boolean({condition})") });
        while self.exchange("Runtime.evaluate", script.clone())["result"]["result"]["value"] != true {
            assert!(
                clock::now() < deadline,
                "timed out waiting for {condition} in {}",
                self.evaluate("document.body.innerText")
            );
            std::thread::sleep(POLL_INTERVAL);
        }
    }

    pub(super) fn evaluate(&mut self, script: &str) -> Value {
        let mut reply = self.call("Runtime.evaluate", json!({ "expression": script, "returnByValue": true }));
        assert!(reply["exceptionDetails"].is_null(), "{script}: {reply}");
        reply["result"]["value"].take()
    }

    /// Saves the window in both colour schemes, if the variable `SCREENSHOTS` names a folder.
    pub(super) fn screenshot(&mut self, name: &str) {
        let Some(folder) = std::env::var_os("SCREENSHOTS") else { return };
        for scheme in ["dark", "light"] {
            let features = json!({ "features": [{ "name": "prefers-color-scheme", "value": scheme }] });
            self.call("Emulation.setEmulatedMedia", features);
            let reply = self.call("Page.captureScreenshot", json!({}));
            let image = BASE64.decode(reply["data"].as_str().unwrap().as_bytes()).unwrap();
            std::fs::write(Path::new(&folder).join(format!("{name}-{scheme}.png")), image).unwrap();
        }
    }

    fn press_with(&mut self, key: Key, modifiers: u8) {
        let name = format!("{key:?}");
        let text = if key == Key::Enter { "\r" } else { "" };
        self.strike(
            json!({ "key": name, "text": text, "windowsVirtualKeyCode": key as u8, "modifiers": modifiers }),
        );
    }

    /// Presses and releases a key. Chromium answers after the page has handled each event.
    fn strike(&mut self, mut event: Value) {
        for kind in ["keyDown", "keyUp"] {
            event["type"] = kind.into();
            self.call("Input.dispatchKeyEvent", event.clone());
        }
    }

    fn call(&mut self, method: &str, parameters: Value) -> Value {
        let mut reply = self.exchange(method, parameters);
        assert!(reply["error"].is_null(), "{method}: {reply}");
        reply["result"].take()
    }

    /// Sends a command and returns its reply. Each message is JSON and ends with a zero byte.
    fn exchange(&mut self, method: &str, parameters: Value) -> Value {
        self.calls += 1;
        let mut command = json!({ "id": self.calls, "method": method, "params": parameters });
        if let Some(session) = &self.session {
            command["sessionId"] = session.clone();
        }
        self.socket.get_mut().write_all(format!("{command}\0").as_bytes()).unwrap();
        let messages = (&mut self.socket).split(0).map(|bytes| bytes.expect("the browser answers in time"));
        let mut messages = messages.map(|bytes| serde_json::from_slice::<Value>(&bytes).unwrap());
        messages.find(|message| message["id"] == self.calls).expect("the browser keeps running")
    }
}

impl Drop for Page {
    fn drop(&mut self) {
        let _already_gone = kill_process_group(Pid::from_child(&self.process), Signal::KILL);
        let _killed = self.process.wait();
    }
}
