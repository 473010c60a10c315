//! Runs `hopmesh-share` next to the node of a machine, a service to share, and visitors.

use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};

use serde_json::Value;

use crate::{AddOn, DEADLINE, Machine, Process, as_nobody, hopmesh};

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
        Self { machine, service: AddOn::start(machine, &[], &[&["share", "run", &dht], options].concat()) }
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
    /// Its process.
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

    /// Starts `open` as the user `nobody` without a home, so each process is a new visitor. Without bootstrap nodes, it
    /// knows only the DHT nodes in the link.
    #[must_use]
    pub fn launch(machine: &Machine, link: &str, bootstrap: &[String]) -> Process {
        let bootstrap = if bootstrap.is_empty() { "127.0.0.1:9".into() } else { bootstrap.join(",") };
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
            serde_json::from_str::<Value>(text.lines().next()?).ok()?["address"].as_str()?.parse().ok()
        });
        let address = address
            .unwrap_or_else(|| panic!("{} cannot open the link: {}", machine.name(), process.stderr()));
        Self { machine, process, address }
    }

    /// Waits until the output contains a text.
    ///
    /// # Panics
    /// If it does not.
    pub fn await_output(&self, text: &str) {
        let found = self.process.wait_stdout(2 * DEADLINE, |output| output.find(text));
        assert!(found.is_some(), "no {text} in {}{}", self.process.stdout(), self.process.stderr());
    }

    /// Connects to a shared [`Echo`], checks it, and returns the connection.
    ///
    /// # Panics
    /// If it does not answer.
    pub fn must_echo(&self) -> TcpStream {
        let address = self.address;
        let stream = self.machine.enter(|| TcpStream::connect(address)).expect("the visitor listens");
        Echo::check(&stream, b"hello");
        stream
    }
}

/// A service that returns all data, on TCP and UDP. Dropping it kills it.
pub struct Echo {
    /// Prints the address of each TCP client.
    pub process: Process,
}

const ECHO: &str = "
import socket, sys, threading
address = ('', int(sys.argv[1]))
tcp, udp = socket.create_server(address), socket.socket(type=socket.SOCK_DGRAM)
udp.bind(address)
def datagrams():
    while True: udp.sendto(*udp.recvfrom(65536))
def stream(client, address):
    print(address[0], flush=True)
    with client:
        while data := client.recv(65536): client.sendall(data)
threading.Thread(target=datagrams).start()
print('listening', flush=True)
while True: threading.Thread(target=stream, args=tcp.accept()).start()
";

impl Echo {
    /// Listens on a port of all IPv4 addresses.
    ///
    /// # Panics
    /// If the port is in use.
    #[must_use]
    pub fn start(machine: &Machine, port: u16) -> Self {
        let process = machine.start(&["/usr/bin/python3", "-c", ECHO, &port.to_string()]);
        assert!(
            process.wait_stdout(DEADLINE, |text| text.find("listening")).is_some(),
            "{}",
            process.stderr()
        );
        Self { process }
    }

    /// Sends data on a connection to the service.
    ///
    /// # Panics
    /// If the same data does not return.
    pub fn check(mut stream: &TcpStream, data: &[u8]) {
        stream.set_read_timeout(Some(2 * DEADLINE)).expect("the timeout is not zero");
        stream.set_write_timeout(Some(2 * DEADLINE)).expect("the timeout is not zero");
        let mut returned = vec![0; data.len()];
        std::thread::scope(|scope| {
            scope.spawn(move || stream.write_all(data).expect("the service reads"));
            stream.read_exact(&mut returned).expect("the service answers");
        });
        assert!(returned == data, "the data must return unchanged");
    }
}
