//! Runs `hopmesh` on a machine through its command line, as users and scripts do.

use std::ffi::OsString;
use std::fs;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::path::{Path, PathBuf};
use std::time::Duration;

use rustix::process::Signal;
use serde_json::Value;

use crate::{Done, Internet, Lab, Machine, Process, Underlay, hopmesh, wait_until};

/// Timeout of the tests for any answer of the program. It is not a guarantee of the program.
pub const DEADLINE: Duration = Duration::from_secs(30);

/// The line that `up` or `join` prints when the node is up.
#[derive(Debug, Clone)]
pub struct Up {
    /// The first IPv4 mesh address.
    pub v4: Ipv4Addr,
    /// The first IPv6 mesh address.
    pub v6: Ipv6Addr,
    /// The node ID.
    pub id: String,
    /// The node name.
    pub name: String,
    /// The network ID.
    pub network: String,
    /// The name of the mesh interface.
    pub interface: String,
    /// The UDP port.
    pub port: u16,
    /// The invite, if the network was just created.
    pub invite: Option<String>,
    /// The complete line as JSON.
    pub json: Value,
}

impl Up {
    /// Parses the line that `up` and `join` print when the node is up. Returns `None` for other
    /// lines.
    #[must_use]
    pub fn parse(line: &str) -> Option<Self> {
        Self::read(serde_json::from_str(line).ok()?)
    }

    fn read(json: Value) -> Option<Self> {
        let text = |value: &Value| value.as_str().map(str::to_owned);
        let addresses = json["node"]["addresses"].as_array()?.clone();
        let mut addresses = addresses
            .iter()
            .filter_map(|address| address.as_str()?.parse::<IpAddr>().ok());
        let (IpAddr::V4(v4), IpAddr::V6(v6)) = (addresses.next()?, addresses.next()?) else {
            return None;
        };
        Some(Self {
            v4,
            v6,
            id: text(&json["node"]["id"])?,
            name: text(&json["node"]["name"])?,
            network: text(&json["network"]["id"])?,
            interface: text(&json["interface"]["name"])?,
            port: json["listen"][0]
                .as_str()?
                .rsplit(':')
                .next()?
                .parse()
                .ok()?,
            invite: text(&json["invite"]),
            json,
        })
    }

    /// The IPv4 and the IPv6 mesh address.
    #[must_use]
    pub fn addresses(&self) -> [IpAddr; 2] {
        [self.v4.into(), self.v6.into()]
    }
}

impl Lab {
    /// Creates the machines a and b in one network, and waits until they can ping each other over
    /// IPv4 and IPv6.
    #[must_use]
    pub fn pair(&self) -> (Machine, Up, Machine, Up) {
        self.pair_on(Underlay::Dual)
    }

    /// Like [`Lab::pair`]. With only one address family below the mesh, a measured path MTU does
    /// not change.
    #[must_use]
    pub fn pair_on(&self, underlay: Underlay) -> (Machine, Up, Machine, Up) {
        let a = self.machine_on("a", underlay);
        let b = self.machine_on("b", underlay);
        let up = a.up();
        let joined = b.join(&a.invite(&[]));
        a.must_ping(joined.v4.into());
        b.must_ping(up.v6.into());
        (a, up, b, joined)
    }
}

impl Internet {
    /// Creates public machines whose nodes form one network and can ping each other. The first is
    /// the founder and can invite. They accept TCP on port 443, the only port that networks without
    /// UDP permit.
    #[must_use]
    pub fn anchors<const N: usize>(&self, names: [&str; N]) -> [Machine; N] {
        let machines = names.map(|name| self.public(name));
        for (i, machine) in machines.iter().enumerate() {
            machine.configure("[stream]\nlisten = 443\n");
            if i == 0 {
                machine.up();
                continue;
            }
            let joined = machine.join(&machines[0].invite(&[]));
            machines[..i]
                .iter()
                .for_each(|earlier| earlier.await_ping(joined.v4.into(), DEADLINE));
        }
        machines
    }
}

impl Machine {
    /// The state directory of the node.
    #[must_use]
    pub fn state_dir(&self) -> PathBuf {
        self.folder.join("state")
    }

    /// Sets the configuration file for daemons that start later. They do not change the host's
    /// resolver settings, which all namespaces share.
    ///
    /// # Panics
    /// If the file cannot be written.
    pub fn configure(&self, toml: &str) {
        let dns = if toml.contains("[dns]") {
            ""
        } else {
            "\n[dns]\n"
        };
        self.configure_resolver(
            &format!("{toml}{dns}").replace("[dns]\n", "[dns]\nhost = 'off'\n"),
        );
    }

    /// Like [`Machine::configure`], but for daemons that have their own `/etc` and `/run`, so they
    /// may change the resolver settings.
    ///
    /// # Panics
    /// If the file cannot be written.
    pub fn configure_resolver(&self, toml: &str) {
        let path = self.folder.join("hopmesh.toml");
        fs::write(&path, toml).expect("the test's folder must be writable");
        *self.config.borrow_mut() = Some(path);
    }

    /// Selects the `hopmesh` binary for all later commands, with the add-ons next to it. `wrap` is
    /// a command that runs its arguments, or empty.
    pub fn install(&self, wrap: &[String], binary: &Path) {
        let words = wrap.iter().map(Into::into).chain([binary.into()]);
        self.command.replace(Some(words.collect()));
    }

    /// Adds a command that runs its arguments before all later commands.
    pub fn wrap_commands(&self, wrap: &[String]) {
        let mut command = self.command.borrow_mut();
        let words = command.get_or_insert_with(|| vec![hopmesh().into()]);
        words.splice(..0, wrap.iter().map(Into::into));
    }

    /// Deletes the state of the node.
    pub fn wipe(&self) {
        let _never_existed = fs::remove_dir_all(self.state_dir());
    }

    /// Starts `hopmesh` with `args`. `wrap` is a command that runs its arguments, or empty.
    #[must_use]
    pub fn launch(&self, wrap: &[&str], args: &[&str], input: Option<&[u8]>) -> Process {
        let mut words: Vec<OsString> = wrap.iter().map(Into::into).collect();
        words.extend(self.words(self.state_dir().into(), args));
        self.start_words(&words, input)
    }

    /// Starts `hopmesh` with `args` and another state directory.
    #[must_use]
    pub fn launch_at(&self, state_dir: &Path, args: &[&str]) -> Process {
        self.start_words(&self.words(state_dir.into(), args), None)
    }

    /// Starts `hopmesh` with `args` for an additional network.
    #[must_use]
    pub fn launch_in(&self, network: &str, args: &[&str]) -> Process {
        self.launch_at(
            &self.folder.join(network),
            &[&["--network", network], args].concat(),
        )
    }

    /// Runs `up` or `join` for an additional network. The daemon runs until the process is dropped.
    ///
    /// # Panics
    /// If the node does not come up.
    pub fn run_node_in(&self, network: &str, args: &[&str]) -> (Up, Process) {
        let run = self.launch_in(network, args);
        let up = run.wait_stdout(DEADLINE, |text| text.lines().find_map(Up::parse));
        (up.unwrap_or_else(|| panic!("{}", run.stderr())), run)
    }

    fn words(&self, state_dir: OsString, args: &[&str]) -> Vec<OsString> {
        if self.config.borrow().is_none() {
            self.configure("");
        }
        let mut words = self
            .command
            .borrow()
            .clone()
            .unwrap_or_else(|| vec![hopmesh().into()]);
        words.extend(["--state-dir".into(), state_dir]);
        if let Some(path) = &*self.config.borrow() {
            words.extend(["--config".into(), path.into()]);
        }
        words.push("--json".into());
        words.extend(args.iter().map(Into::into));
        words
    }

    /// The drop counters of the daemon, for the output of a failed test; empty if the daemon does
    /// not answer.
    pub(crate) fn drops(&self) -> String {
        // The daemon may hang, which must not hide the original failure.
        let told = self
            .launch(&["timeout", "2"], &["metrics"], None)
            .done(DEADLINE)
            .stdout;
        let metrics: Value = serde_json::from_str(&told).unwrap_or_default();
        let lines = metrics["text"].as_str().unwrap_or_default().lines();
        let dropped =
            |line: &&str| line.starts_with("hopmesh_drops_total") && !line.ends_with(" 0");
        lines
            .filter(dropped)
            .map(|line| format!("{line}\n"))
            .collect()
    }

    /// Runs a `hopmesh` command with `--json` and waits for its end.
    #[must_use]
    pub fn hopmesh(&self, args: &[&str]) -> Done {
        self.launch(&[], args, None).done(DEADLINE)
    }

    /// Runs a command that must succeed, and returns its JSON output.
    ///
    /// # Panics
    /// If it fails or does not print JSON.
    pub fn json(&self, args: &[&str]) -> Value {
        let text = self.hopmesh(args).ok();
        serde_json::from_str(&text)
            .unwrap_or_else(|error| panic!("{args:?} printed no JSON: {error}\n{text}"))
    }

    /// The output of `status --json`.
    #[must_use]
    pub fn status(&self) -> Value {
        self.json(&["status"])
    }

    /// The sentences of the problems that `status` reports.
    ///
    /// # Panics
    /// If the status has no such list.
    #[must_use]
    pub fn problems(&self) -> Vec<String> {
        serde_json::from_value(self.status()["problems"].take())
            .expect("the field must be a list of texts")
    }

    /// Waits until `status` reports a problem that contains `words`, and returns that problem.
    pub fn await_problem(&self, words: &str) -> String {
        // Some problems appear only after an attempt to connect has timed out.
        wait_until(
            &format!("{} reports {words:?}", self.name()),
            2 * DEADLINE,
            || {
                self.problems()
                    .into_iter()
                    .find(|problem| problem.contains(words))
            },
        )
    }

    /// The output of `peers --all --json`, which includes revoked nodes.
    #[must_use]
    pub fn everybody(&self) -> Value {
        self.json(&["peers", "--all"])
    }

    /// Runs `up` with the machine's name, and waits until the node is up.
    pub fn up(&self) -> Up {
        self.run_node(&["up", "--machine-name", &self.name])
    }

    /// Signs the shortest policy with which a network may have users.
    pub fn allow_everything(&self) {
        let rules = b"default = 'allow'\n";
        let command = self.launch(&[], &["policy", "set", "-"], Some(rules));
        let _ = command.done(DEADLINE).ok();
    }

    /// Creates an invite.
    ///
    /// # Panics
    /// If the output does not contain one.
    #[must_use]
    pub fn invite(&self, args: &[&str]) -> String {
        let answer = self.json(&[&["invite"], args].concat());
        answer["invite"]
            .as_str()
            .expect("`invite --json` has `invite`")
            .to_owned()
    }

    /// Runs `join` with the machine's name, and waits until the node is up.
    pub fn join(&self, invite: &str) -> Up {
        self.run_node(&["join", invite, "--machine-name", &self.name])
    }

    /// Starts a daemon and waits until it reports that it is up.
    ///
    /// # Panics
    /// If it ends or does not report in time.
    pub fn run_node(&self, args: &[&str]) -> Up {
        self.adopt(self.launch(&[], args, None))
    }

    /// Waits until a new daemon is up, and makes it the daemon of this machine.
    ///
    /// # Panics
    /// If it ends or does not report in time.
    pub fn adopt(&self, process: Process) -> Up {
        self.bury();
        let ready = process.wait_stdout(DEADLINE, |text| text.lines().find_map(Up::parse));
        let what = process.what().to_owned();
        *self.daemon.borrow_mut() = Some(process);
        ready.unwrap_or_else(|| {
            self.bury();
            panic!("{what} did not start\n{}", self.logs.borrow())
        })
    }

    /// The process ID of the daemon.
    ///
    /// # Panics
    /// If no daemon was started.
    #[must_use]
    pub fn pid(&self) -> u32 {
        self.daemon
            .borrow()
            .as_ref()
            .expect("a daemon was started here")
            .pid()
    }

    /// Whether the daemon is running.
    #[must_use]
    pub fn runs(&self) -> bool {
        self.daemon.borrow_mut().as_mut().is_some_and(Process::runs)
    }

    /// Stops the daemon with SIGTERM and checks that it exits with code 0.
    ///
    /// # Panics
    /// If it does not.
    pub fn stop(&self) -> Done {
        let mut daemon = self
            .daemon
            .borrow_mut()
            .take()
            .expect("a daemon was started here");
        daemon.signal(Signal::TERM);
        let done = self.record(daemon.done(DEADLINE));
        assert_eq!(
            done.code,
            Some(0),
            "{} did not stop cleanly: {done:?}",
            self.name
        );
        done
    }

    /// Waits until the daemon ends by itself.
    ///
    /// # Panics
    /// If it does not.
    pub fn ended(&self, patience: Duration) -> Done {
        let daemon = self
            .daemon
            .borrow_mut()
            .take()
            .expect("a daemon was started here");
        self.record(daemon.done(patience))
    }

    /// Suspends the daemon for `duration`, like a sleeping machine. Its clocks continue.
    ///
    /// # Panics
    /// If no daemon was started.
    pub fn sleep(&self, duration: Duration) {
        let mut daemon = self.daemon.borrow_mut();
        let daemon = daemon.as_mut().expect("a daemon was started here");
        daemon.signal(Signal::STOP);
        std::thread::sleep(duration);
        daemon.signal(Signal::CONT);
    }

    /// Sends a signal to the daemon that does not end it.
    ///
    /// # Panics
    /// If no daemon was started.
    pub fn signal(&self, signal: Signal) {
        self.daemon
            .borrow_mut()
            .as_mut()
            .expect("a daemon was started here")
            .signal(signal);
    }

    /// Kills the daemon with SIGKILL.
    pub fn kill(&self) {
        self.bury();
    }

    pub(crate) fn bury(&self) {
        if let Some(mut daemon) = self.daemon.borrow_mut().take() {
            daemon.signal(Signal::KILL);
            self.record(daemon.done(DEADLINE));
        }
    }

    fn record(&self, done: Done) -> Done {
        let Done {
            what,
            code,
            stdout,
            stderr,
        } = &done;
        *self.logs.borrow_mut() += &format!("-- {what}: {code:?}\n{stdout}{stderr}");
        done
    }
}

/// Returns the peer `name` from a status.
///
/// # Panics
/// If there is none.
#[must_use]
pub fn peer<'a>(status: &'a Value, name: &str) -> &'a Value {
    let peers = status["peers"].as_array().expect("a status has peers");
    let found = peers.iter().find(|peer| peer["name"] == name);
    found.unwrap_or_else(|| panic!("no peer {name} in {status}"))
}

/// The number of packets that a node has dropped, for all reasons.
///
/// # Panics
/// If the status has no `drops`.
#[must_use]
pub fn drops(status: &Value) -> u64 {
    status["drops"]
        .as_object()
        .expect("a status has drops")
        .values()
        .filter_map(Value::as_u64)
        .sum()
}
