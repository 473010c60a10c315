//! Tests the command `hopmeshd dht-node`.

#![expect(
    clippy::unwrap_used,
    reason = "in a test, a panic that names the line is what is wanted"
)]

use std::io::{BufRead, BufReader, Read};
use std::net::{SocketAddr, UdpSocket};
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use dht::{Client, Effort, Event, Id, Item, Output};
use ed25519_dalek::SigningKey;
use rustix::process::{Pid, Signal, kill_process};
use wire::bencode::Value;

/// Timeout for responses.
const PATIENCE: Duration = Duration::from_secs(60);

/// A running `hopmeshd dht-node` on a free loopback port.
struct DhtNode {
    process: Child,
    address: String,
}

impl DhtNode {
    fn start(arguments: &[&str]) -> Self {
        let mut command = Command::new(env!("CARGO_BIN_EXE_hopmeshd"));
        command
            .args(["dht-node", "--listen", "127.0.0.1:0"])
            .args(arguments)
            .stdout(Stdio::piped());
        let mut process = command.spawn().unwrap();
        let mut line = String::new();
        BufReader::new(process.stdout.as_mut().unwrap())
            .read_line(&mut line)
            .unwrap();
        let address = line
            .trim_end()
            .strip_prefix("DHT node listens on ")
            .unwrap_or_else(|| panic!("{line:?}"));
        Self {
            address: address.to_owned(),
            process,
        }
    }

    /// Ends the process with a signal and returns its exit code.
    fn end(mut self, signal: Signal) -> Option<i32> {
        kill_process(Pid::from_child(&self.process), signal).unwrap();
        self.process.wait().unwrap().code()
    }
}

impl Drop for DhtNode {
    fn drop(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

/// A DHT client that reads and writes one item.
struct Member {
    client: Client,
    socket: UdpSocket,
    key: SigningKey,
}

impl Member {
    fn new(bootstrap: &DhtNode) -> Self {
        let mut client = Client::with_effort([1; 32], Effort::Light);
        client.add_nodes(&[bootstrap.address.parse().unwrap()]);
        Self {
            client,
            socket: UdpSocket::bind("127.0.0.1:0").unwrap(),
            key: SigningKey::from_bytes(&[1; 32]),
        }
    }

    /// Stores a value and returns the number of nodes that accepted it.
    fn put(&mut self, value: &[u8], sequence: i64) -> usize {
        self.client
            .put(Item::sign(&self.key, b"", sequence, value.to_vec()));
        self.finish().1
    }

    fn get(&mut self) -> Vec<Vec<u8>> {
        self.client
            .get_versions(self.key.verifying_key().as_bytes());
        self.finish().0
    }

    /// Looks for nodes until `count` of them have answered.
    fn await_nodes(&mut self, count: usize) {
        let deadline = Instant::now() + PATIENCE;
        while self.client.nodes().len() < count {
            assert!(Instant::now() < deadline, "the nodes must find each other");
            self.client.get_peers(Id([0; 20]));
            self.finish();
        }
    }

    /// Runs the operation to its end. Returns the values that it has read, and the number of nodes
    /// that it has written to.
    fn finish(&mut self) -> (Vec<Vec<u8>>, usize) {
        let mut values = Vec::new();
        loop {
            let now = Instant::now();
            match self.client.poll_output(now) {
                Output::Send { to, datagram } => _ = self.socket.send_to(&datagram, to).unwrap(),
                Output::Wait(deadline) => self.receive(deadline.unwrap() - now),
                Output::Event(_, Event::Item(item)) => values.push(item.value),
                Output::Event(_, Event::Done { stored }) => return (values, stored),
                Output::Event(..) | Output::Reflexive(_) => {}
            }
        }
    }

    fn receive(&mut self, timeout: Duration) {
        let mut buffer = [0; 2048];
        self.socket.set_read_timeout(Some(timeout)).unwrap();
        if let Ok((length, SocketAddr::V4(from))) = self.socket.recv_from(&mut buffer) {
            self.client
                .handle_datagram(from, &buffer[..length], Instant::now());
        }
    }
}

/// Pings a DHT node from a new socket. Returns the address of the socket, and the address that the
/// node sees.
fn ping(node: &str) -> (SocketAddr, SocketAddr) {
    let socket = UdpSocket::bind("127.0.0.1:0").unwrap();
    socket.set_read_timeout(Some(PATIENCE)).unwrap();
    let ping = b"d1:ad2:id20:abcdefghij0123456789e1:q4:ping2:roi1e1:t4:hop!1:y1:qe";
    socket.send_to(ping, node).unwrap();
    let mut buffer = [0; 2048];
    let (length, from) = socket.recv_from(&mut buffer).unwrap();
    assert_eq!(from, node.parse().unwrap());
    let seen = Value(&buffer[..length]).field("ip").and_then(Value::array);
    let [ip @ .., high, low]: [u8; 6] = seen.unwrap();
    let seen = SocketAddr::from((ip, u16::from_be_bytes([high, low])));
    (socket.local_addr().unwrap(), seen)
}

#[test]
fn one_node_forms_a_dht_and_a_second_keeps_it_alive() {
    let first = DhtNode::start(&[]);
    let (ours, seen) = ping(&first.address);
    assert_eq!(seen, ours);
    let mut a = Member::new(&first);
    assert_eq!(a.put(b"x", 1), 1);
    assert_eq!(a.get(), [b"x"]);

    let second = DhtNode::start(&["--bootstrap", &first.address]);
    let mut b = Member::new(&second);
    b.await_nodes(2);
    assert_eq!(b.get(), [b"x"], "the second node must know the first");
    assert_eq!(b.put(b"y", 2), 2);

    assert_eq!(first.end(Signal::TERM), Some(0));
    assert_eq!(b.get(), [b"y"]);
    assert_eq!(second.end(Signal::INT), Some(0));
}

#[test]
fn a_port_in_use_fails_with_a_message() {
    let first = DhtNode::start(&[]);
    let mut command = Command::new(env!("CARGO_BIN_EXE_hopmeshd"));
    command
        .args(["dht-node", "--listen", &first.address])
        .stderr(Stdio::piped());
    let mut process = command.spawn().unwrap();
    let mut said = String::new();
    process
        .stderr
        .take()
        .unwrap()
        .read_to_string(&mut said)
        .unwrap();
    assert_eq!(process.wait().unwrap().code(), Some(1));
    assert!(
        said.contains(&format!("cannot serve the DHT at {}: ", first.address)),
        "{said}"
    );
}
