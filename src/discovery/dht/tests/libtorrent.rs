//! Tests against libtorrent, the most common implementation of the Mainline DHT. It must store our
//! values, find them by our keys, and report the address of our data socket.

use std::io::{BufRead, BufReader, Write};
use std::process::{Child, ChildStdin, ChildStdout, Command, Stdio};

use mainline::Testnet;
use wire::rendezvous::Slot;
use wire::{NetworkSecret, NodeId};

use super::{check_meeting, entered};

/// A libtorrent node, with Debian's Python.
struct Libtorrent {
    process: Child,
    commands: Option<ChildStdin>,
    answers: BufReader<ChildStdout>,
    address: String,
}

impl Libtorrent {
    fn start() -> Self {
        let script = concat!(
            env!("CARGO_MANIFEST_DIR"),
            "/src/discovery/dht/tests/other_node.py"
        );
        // Use Debian's Python, which has the package. PATH may contain another one.
        let mut python = Command::new("/usr/bin/python3");
        python
            .arg(script)
            .stdin(Stdio::piped())
            .stdout(Stdio::piped());
        let mut process = python.spawn().expect("python3 is installed");
        let commands = process.stdin.take();
        let answers = BufReader::new(process.stdout.take().unwrap());
        let mut node = Self {
            process,
            commands,
            answers,
            address: String::new(),
        };
        let port = node.answer("listening ");
        node.address = format!("127.0.0.1:{port}");
        node
    }

    fn command(&mut self, line: &str) {
        let commands = self.commands.as_mut().unwrap();
        writeln!(commands, "{line}").unwrap();
    }

    /// The rest of the next line after the prefix `words`.
    fn answer(&mut self, words: &str) -> String {
        let mut line = String::new();
        self.answers.read_line(&mut line).unwrap();
        let rest = line.trim_end().strip_prefix(words);
        rest.unwrap_or_else(|| {
            panic!(
                "expected {words:?}, got {line:?}: is the Debian package python3-libtorrent \
                installed?"
            )
        })
        .to_owned()
    }

    /// The sequence number and the value that libtorrent finds for a key.
    fn get(&mut self, public_key: &[u8; 32]) -> (u64, Vec<u8>) {
        self.command(&format!("get {}", hex(public_key)));
        let answer = self.answer("value ");
        let (sequence, value) = answer.split_once(' ').unwrap();
        let bytes = (0..value.len() / 2)
            .map(|at| u8::from_str_radix(&value[2 * at..2 * at + 2], 16).unwrap());
        (sequence.parse().unwrap(), bytes.collect())
    }
}

impl Drop for Libtorrent {
    fn drop(&mut self) {
        drop(self.commands.take());
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}

fn slot() -> Slot {
    Slot::of_address_record(&NetworkSecret::new(1, [7; 32]), 1, &NodeId([1; 32]))
}

/// The libtorrent nodes and the others form one DHT as far as possible. The other nodes use a crate
/// that answers only four-byte transaction IDs, and libtorrent uses two bytes. So a libtorrent node
/// can query only the other libtorrent node.
#[tokio::test]
#[ignore = "needs libtorrent: `cargo xtask test` runs it"]
async fn libtorrent_finds_what_we_store_among_all_nodes() {
    // A value goes to the eight closest nodes, which must include both libtorrent nodes.
    const OTHER_NODES: u32 = 6;
    let network = Testnet::builder(OTHER_NODES as usize).build().unwrap();
    let first = Libtorrent::start();
    let mut second = Libtorrent::start();
    second.command(&format!("node {}", first.address.replace(':', " ")));
    second.command("knows 1");
    second.answer("knows 1");
    let entries = [first.address.clone(), network.bootstrap[0].clone()];
    // The value is binary, like sealed address records.
    let value: Vec<u8> = (0..=255).collect();
    // The other nodes do not lead to libtorrent, so a client misses it if they answer much sooner.
    let mut attempts = 1..10;
    while entered(&entries)
        .await
        .put(*slot().seed(), &value, 1_800_000_000)
        .await
        <= OTHER_NODES
    {
        assert!(
            attempts.next().is_some(),
            "the nodes of both implementations must accept the value"
        );
    }
    assert_eq!(second.get(&slot().public_key()), (1_800_000_000, value));
}

#[tokio::test]
#[ignore = "needs libtorrent: `cargo xtask test` runs it"]
async fn a_client_discovers_a_second_libtorrent_node_through_the_first() {
    let first = Libtorrent::start();
    let mut second = Libtorrent::start();
    second.command(&format!("node {}", first.address.replace(':', " ")));
    second.command("knows 1");
    second.answer("knows 1");
    let mut a = entered(std::slice::from_ref(&second.address)).await;
    assert_eq!(a.put(*slot().seed(), b"x", 1).await, 2);
    assert_eq!(second.get(&slot().public_key()), (1, b"x".to_vec()));
}

#[tokio::test]
#[ignore = "needs libtorrent: `cargo xtask test` runs it"]
async fn libtorrent_keeps_what_we_store() {
    let libtorrent = Libtorrent::start();
    let entry = [libtorrent.address.clone()];
    let mut a = entered(&entry).await;
    let mut b = entered(&entry).await;
    let seed = *slot().seed();
    assert_eq!(
        a.put(seed, b"one", 1).await,
        1,
        "the only node must store the value"
    );
    assert_eq!(b.put(seed, b"two", 2).await, 1);
    assert_eq!(a.get(seed).await, [b"two"]);
    assert_eq!(
        a.put(seed, b"one", 1).await,
        0,
        "the node must refuse a value that is not newer"
    );
}

#[tokio::test]
#[ignore = "needs libtorrent: `cargo xtask test` runs it"]
async fn two_clients_meet_at_libtorrent() {
    let libtorrent = Libtorrent::start();
    check_meeting([std::slice::from_ref(&libtorrent.address); 2]).await;
}
