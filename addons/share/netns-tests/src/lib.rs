//! Runs `hopmesh-share` next to the node of a machine, and its visitors.

pub mod https;

use std::net::{SocketAddr, TcpStream};

use netns_tests::{AddOn, DEADLINE, Echo, Machine, Process, as_nobody, hopmesh};
use serde_json::Value;

/// Starts `hopmesh open` without the DHT, in the machine's own version of Hopmesh.
#[must_use]
pub fn open_without_dht(machine: &Machine, link: &str) -> Process {
    machine.launch(&[], &["open", "--bootstrap", "127.0.0.1:9", link], None)
}

/// A running agent. Dropping it kills it.
pub struct Share<'m> {
    machine: &'m Machine,
    /// Its process.
    pub service: AddOn<'m>,
}

impl<'m> Share<'m> {
    /// Starts an agent with options for `share run`. Without bootstrap nodes, it uses no DHT.
    #[must_use]
    pub fn start(machine: &'m Machine, bootstrap: &[String], options: &[&str]) -> Self {
        let dht = if bootstrap.is_empty() {
            "--no-dht".into()
        } else {
            format!("--bootstrap={}", bootstrap.join(","))
        };
        Self {
            machine,
            service: AddOn::start(machine, &[], &[&["share", "run", &dht], options].concat()),
        }
    }

    /// Runs `share` with these arguments, and returns the link.
    ///
    /// # Panics
    /// If the command fails.
    #[must_use]
    pub fn create(&self, arguments: &[&str]) -> String {
        self.machine.json(&[&["share"], arguments].concat())["link"]
            .as_str()
            .expect("a share has a link")
            .to_owned()
    }

    /// The array of shares from `share list --json`.
    #[must_use]
    pub fn list(&self) -> Value {
        self.machine.json(&["share", "list"])["shares"].take()
    }

    /// Kills the agent and starts it again.
    pub fn restart(&mut self) {
        self.service.restart();
    }
}

/// A running `hopmesh open`. Dropping it kills it.
pub struct Visitor<'m> {
    machine: &'m Machine,
    pub process: Process,
    /// The local address of the service.
    pub address: SocketAddr,
}

impl<'m> Visitor<'m> {
    /// Like [`Visitor::launch`], and waits until the service is available.
    #[must_use]
    pub fn open(machine: &'m Machine, link: &str, bootstrap: &[String]) -> Self {
        Self::adopt(machine, Self::launch(machine, link, bootstrap))
    }

    /// Starts `open` as the user `nobody` without a home, so each process is a new visitor. Without
    /// bootstrap nodes, it knows only the DHT nodes in the link.
    #[must_use]
    pub fn launch(machine: &Machine, link: &str, bootstrap: &[String]) -> Process {
        let bootstrap = if bootstrap.is_empty() {
            "127.0.0.1:9".into()
        } else {
            bootstrap.join(",")
        };
        // The user may lack access to the parents of the binary's folder.
        let folder = hopmesh().with_file_name("").display().to_string();
        let environment = ["env", "-u", "HOME", "-u", "XDG_STATE_HOME", "-C", &folder];
        let command = ["./hopmesh-open", "--json", "--bootstrap", &bootstrap, link];
        machine.start(&[&environment[..], &as_nobody(), &command].concat())
    }

    /// Waits until an `open --json` has made the service available.
    ///
    /// # Panics
    /// If it does not.
    #[must_use]
    pub fn adopt(machine: &'m Machine, process: Process) -> Self {
        let address = process.wait_stdout(DEADLINE, |text| {
            serde_json::from_str::<Value>(text.lines().next()?).ok()?["address"]
                .as_str()?
                .parse()
                .ok()
        });
        let address = address.unwrap_or_else(|| {
            panic!(
                "{} cannot open the link: {}",
                machine.name(),
                process.stderr()
            )
        });
        Self {
            machine,
            process,
            address,
        }
    }

    /// Waits until the output contains a text.
    ///
    /// # Panics
    /// If it does not.
    pub fn await_output(&self, text: &str) {
        let found = self
            .process
            .wait_stdout(2 * DEADLINE, |output| output.find(text));
        assert!(
            found.is_some(),
            "no {text} in {}{}",
            self.process.stdout(),
            self.process.stderr()
        );
    }

    /// Connects to a shared [`Echo`], checks it, and returns the connection.
    ///
    /// # Panics
    /// If it does not answer.
    pub fn must_echo(&self) -> TcpStream {
        let address = self.address;
        let stream = self
            .machine
            .enter(|| TcpStream::connect(address))
            .expect("the visitor listens");
        Echo::check(&stream, b"hello");
        stream
    }
}
