//! Tests of the page in a real browser, which `cargo xtask test` installs. Skipped if there is none.

use std::collections::BTreeSet;
use std::path::Path;
use std::process::Command;

use serde_json::Value;

use super::chromium::{ARGUMENTS, browser};
use super::{Site, daemon};

/// Virtual time to run the page, in milliseconds. It allows for several updates.
const BUDGET_MS: u32 = 6000;

/// Opens a URL in a new browser profile and returns the resulting document.
fn browse(browser: &str, home: &Path, url: &str) -> String {
    let net_log = home.join("net.json");
    let done = Command::new(browser)
        .args(ARGUMENTS)
        .arg("--dump-dom")
        .arg(format!("--virtual-time-budget={BUDGET_MS}"))
        .arg(format!("--user-data-dir={}", home.join("profile").display()))
        .arg(format!("--log-net-log={}", net_log.display()))
        .arg(url)
        .env("HOME", home)
        .output()
        .expect("the browser must start");
    let errors = String::from_utf8_lossy(&done.stderr);
    assert!(done.status.success(), "{errors}");
    String::from_utf8(done.stdout).unwrap()
}

/// The URLs that a page of `origin` requested, according to the browser's log. The browser's own requests have another
/// origin or none.
fn asked_by(origin: &str, home: &Path) -> BTreeSet<String> {
    let log: Value = serde_json::from_slice(&std::fs::read(home.join("net.json")).unwrap()).unwrap();
    let events = log["events"].as_array().unwrap().iter().map(|event| &event["params"]);
    let by_page = events.filter(|params| params["initiator"] == origin);
    by_page.filter_map(|params| params["url"].as_str()).map(str::to_owned).collect()
}

#[test]
fn a_browser_renders_the_page_without_external_requests() {
    let Some(browser) = browser() else { return };
    let daemon = daemon();
    let site = Site::new(daemon.directory());
    let home = tempfile::tempdir().unwrap();
    let page = browse(browser, home.path(), &format!("http://127.0.0.1:{}{}", site.port, site.token));
    for words in [
        "<title>home: Hopmesh</title>",
        "This node is a (admin), 10.7.0.1, fd12::1. Up for 2 h 5 min, version 0.1.0. 2 of 4 peers connected.",
        "<li>UDP is blocked: open port 41641</li>",
        "<th scope=\"row\">b</th><td>10.7.0.2 fd12::2</td><td>connected</td>\
         <td class=\"path direct\">direct 203.0.113.5:41641</td><td class=\"figure\">0.8 ms</td>",
        "both NATs are hard; to do: forward a port",
        "10.7.0.2:8080 tcp",
        "<td class=\"unhealthy\">unhealthy</td>",
        ">b (anchor)</text>",
        ">e (offline)</text>",
        "<polyline points=",
    ] {
        assert!(page.contains(words), "expected {words} in\n{page}");
    }
    assert!(page.contains("<span id=\"age\" class=\"\"></span>"), "the page must be up to date:\n{page}");
    let here = format!("http://127.0.0.1:{}", site.port);
    let asked = asked_by(&here, home.path());
    let files = ["/page.css", "/page.js", "/state.json"].map(|file| format!("{here}{file}"));
    assert!(files.iter().all(|file| asked.contains(file)), "{asked:?}");
    let elsewhere: Vec<_> = asked.iter().filter(|url| !url.starts_with(&format!("{here}/"))).collect();
    assert!(elsewhere.is_empty(), "{elsewhere:?}");
    let again = tempfile::tempdir().unwrap();
    let page = browse(browser, again.path(), &format!("{here}{}", site.token));
    assert!(page.contains("was already used") && !page.contains("203.0.113.5"), "{page}");
}
