//! Loads the data of the console's pages with curl. A page draws at most 50 rows, so the time of the
//! browser does not grow with the network.

use netns_tests::{Machine, Process};
use serde_json::Value;

use super::size::PATIENCE;

/// The requests of each page, after those of the frame: the path of a view, or the JSON of an action.
pub(super) const PAGES: [(&str, &[&str]); 4] = [
    ("console: overview, s", &["services", "routes", "history"]),
    ("console: machines, s", &["machine-list?order=Name"]),
    (
        "console: access, s",
        &[r#"{"policy": {}}"#, r#"{"policy_machines": {}}"#],
    ),
    ("console: log, s", &[r#"{"log": {"count": 2000}}"#]),
];
/// The views that every page loads.
const FRAME: [&str; 2] = ["status", "machines"];

/// `hopmesh web`, with the key of a tab.
pub(super) struct Console<'a> {
    machine: &'a Machine,
    site: String,
    key: String,
    _server: Process,
}

impl<'a> Console<'a> {
    pub(super) fn start(machine: &'a Machine) -> Self {
        let server = machine.launch(&[], &["web"], None);
        let url = server.wait_stdout(PATIENCE, |text| {
            let line: Value = text.lines().next()?.parse().ok()?;
            line["url"].as_str().map(str::to_owned)
        });
        let url = url.expect("`hopmesh web` prints its URL");

        let words = ["curl", "-sSf", "-w", "%{redirect_url}", &url];
        let location = machine.run(&words).ok();
        let (site, key) = location
            .split_once("/#key=")
            .expect("the URL leads to a key");
        Self {
            machine,
            site: site.to_owned(),
            key: format!("Hopmesh-Key: {key}"),
            _server: server,
        }
    }

    /// Sends the requests of a page, one after the other.
    pub(super) fn load(&self, requests: &[&str]) {
        let origin = format!("Origin: {}", self.site);
        for request in FRAME.iter().chain(requests) {
            let mut words = vec!["curl", "-sS", "--fail-with-body", "-H", &self.key];
            let url = if request.starts_with('{') {
                words.extend(["-H", &origin, "--json", request]);
                format!("{}/action", self.site)
            } else {
                format!("{}/view/{request}", self.site)
            };
            words.push(&url);
            let _reply = self.machine.start(&words).done(PATIENCE).ok();
        }
    }
}
