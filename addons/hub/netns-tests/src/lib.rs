//! Runs `hopmesh-hub` next to the node of a machine.

use netns_tests::{AddOn, DEADLINE, Machine, Process, wait_until};
use serde_json::Value;

/// Unpacks mosquitto from the folder `$1` into a new folder in `$0`, and runs it with the settings
/// `$2`.
const MOSQUITTO: &str = r#"cd "$(mktemp -d -p "$0")"
dpkg-deb --extract "$(ls "$1"/mosquitto_*.deb | tail -n 1)" .
printf 'user root\nallow_anonymous true\n%s\n' "$2" >mosquitto.conf
exec usr/sbin/mosquitto -c mosquitto.conf"#;

/// A running hub. Dropping it kills it.
pub struct Hub<'m> {
    machine: &'m Machine,
    service: AddOn<'m>,
}

impl<'m> Hub<'m> {
    /// Starts a hub with the default options, and waits until it listens.
    #[must_use]
    pub fn start(machine: &'m Machine) -> Self {
        Self::start_with(machine, &[])
    }

    /// Like [`Hub::start`], with options for `hub run`.
    ///
    /// # Panics
    /// If it does not start.
    #[must_use]
    pub fn start_with(machine: &'m Machine, options: &[&str]) -> Self {
        Self {
            machine,
            service: AddOn::start(machine, &[], &[&["hub", "run"], options].concat()),
        }
    }

    /// Starts a hub on each machine, and waits until all of them are linked.
    #[must_use]
    pub fn linked<const N: usize>(machines: [&'m Machine; N]) -> [Self; N] {
        let hubs = machines.map(Self::start);
        hubs.iter().for_each(|hub| hub.await_links(N - 1));
        hubs
    }

    /// Starts Debian's mosquitto, to bridge it to a hub or to compare the two.
    ///
    /// # Panics
    /// If it does not start.
    #[must_use]
    pub fn mosquitto(machine: &Machine, settings: &str) -> Process {
        let packages = concat!(env!("CARGO_MANIFEST_DIR"), "/../../../target/debian");
        let process = machine.start(&[
            "sh",
            "-ec",
            MOSQUITTO,
            &machine.folder().to_string_lossy(),
            packages,
            settings,
        ]);
        let running = process.wait_stderr(DEADLINE, |log| log.find(" running"));
        assert!(
            running.is_some(),
            "`cargo xtask test hub` downloads mosquitto: {}",
            process.stderr()
        );
        process
    }

    /// Waits until the hub has links to exactly `count` others.
    pub fn await_links(&self, count: usize) {
        wait_until(
            &format!("the hub of {} has {count} links", self.machine.name()),
            DEADLINE,
            || {
                let status = self.status();
                let linked = status["hubs"]
                    .as_array()?
                    .iter()
                    .filter(|hub| hub["is_linked"] == true);
                (linked.count() == count).then_some(())
            },
        );
    }

    /// Kills the hub with SIGKILL.
    pub fn kill(&mut self) {
        self.service.kill();
    }

    /// Kills the hub and starts it again.
    pub fn restart(&mut self) {
        self.service.restart();
    }

    /// Stops the hub with SIGTERM and starts it again.
    pub fn restart_gracefully(&mut self) {
        self.service.restart_gracefully();
    }

    /// The log of the current process.
    #[must_use]
    pub fn log(&self) -> String {
        self.service.process.stderr()
    }

    /// The URL for the program with this name.
    ///
    /// # Panics
    /// If the name is refused.
    #[must_use]
    pub fn token(&self, name: &str) -> String {
        self.machine.json(&["hub", "token", name])["url"]
            .as_str()
            .expect("a token has a URL")
            .to_owned()
    }

    /// The output of `hub status --json`. The engines' statistics are in `topics` and `channels`.
    #[must_use]
    pub fn status(&self) -> Value {
        self.machine.json(&["hub", "status"])
    }

    /// The process ID.
    #[must_use]
    pub fn pid(&self) -> u32 {
        self.service.process.pid()
    }
}
