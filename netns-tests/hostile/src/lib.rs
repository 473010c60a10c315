//! A malicious member, for tests against unmodified nodes.
//!
//! [`Hostile::join`] enrols with a real invite and runs the real `node::Node` on the caller's
//! socket, without a TUN. Its sessions are genuine, so every node regards it as a normal member. In
//! addition, it can do what no node would do:
//!
//! * [`Hostile::publish`] signs any record content and sends it to every node.
//! * [`Hostile::send`] sends any control message in a session, valid or not.
//! * [`Hostile::announce`] advertises any underlay address as its own.
//!
//! Add new attacks to `netns-tests/tests/membership/members.rs`; each takes a few lines.
//!
//! [`crowd`] uses a founder's keys to sign a long history without any daemon.

pub mod crowd;

use std::net::{IpAddr, SocketAddr, UdpSocket};
use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use fastpath::{Inbound, SlowInput};
use node::limits::REKEY_AFTER;
use node::state::{Contact, Leases, Network};
use node::x509::Key;
use node::{Identity, Io, JoinOutput, Joiner, Node, Output, Params, PeerView, Remote, Tables};
use ring::rand::{SecureRandom, SystemRandom};
use wire::control::Message;
use wire::handshake::Suite;
use wire::record::Content;
use wire::{Candidate, Chain, Invite, Record, Revisions, cbor};

/// Maximum length of a UDP payload.
const DATAGRAM_LENGTH_MAX: usize = 65_507;
/// Maximum number of service records and claims that it holds: more than any test publishes.
const RECORDS_MAX: usize = 10_000;
/// Timeout for an enrolment or a session on a busy machine.
const PATIENCE: Duration = Duration::from_secs(30);

/// A malicious member.
pub struct Hostile {
    /// Its keys.
    pub identity: Identity,
    /// Its membership after enrolment: network ID, credentials and secrets.
    pub network: Network,
    /// The last datagram that it sent during enrolment: the request that the issuer answered with
    /// credentials.
    pub request: Vec<u8>,
    node: Node,
    tables: Arc<Tables>,
    /// All records that it has received, the latest last.
    records: Vec<Record>,
    socket: UdpSocket,
    deadline: Instant,
}

impl Hostile {
    /// Enrols with an invite and a name, and runs a node on `socket`.
    ///
    /// # Panics
    /// If the invite is invalid, or if the issuer does not accept it within 30 s.
    #[must_use]
    pub fn join(invite: &str, name: &str, socket: UdpSocket) -> Self {
        let invite: Invite = invite.trim().parse().expect("the invite must be valid");
        let name = name.parse().expect("the name must be a DNS label");
        let identity = Identity::generate(entropy());
        let joiner = Joiner::new(
            invite,
            identity.clone(),
            name,
            false,
            entropy(),
            Instant::now(),
        );
        let (network, contacts, request) = enrol(joiner, &socket);
        let mut node = Node::new(params(&identity, &network, contacts), Instant::now());
        let tables = node.snapshot();
        let mut hostile = Self {
            identity,
            network,
            request,
            node,
            tables,
            records: vec![],
            socket,
            deadline: Instant::now(),
        };
        hostile.poll();
        hostile
    }

    /// Advertises addresses as its own. The node signs them in its member record, which every node
    /// receives.
    pub fn announce(&mut self, addresses: &[SocketAddr]) {
        let candidates = addresses
            .iter()
            .filter_map(|address| Candidate::new(*address))
            .collect();
        self.node
            .peering_mut()
            .handle_candidates(candidates, Instant::now());
        self.poll();
    }

    /// Signs `content` with its own key and the given sequence number, and sends the record to
    /// every node with a session.
    ///
    /// # Panics
    /// If the record is too long for a datagram.
    pub fn publish(&mut self, content: &Content, sequence: u64) {
        let record = content
            .sign(sequence, unix_s(), &self.identity.signing, None)
            .expect("the record must fit a datagram");
        let message = Message::Record {
            bytes: record.bytes().to_vec().into(),
            age_s: None,
        };
        for peer in self.peers() {
            self.send(peer.addresses[0], &message);
        }
    }

    /// Sends a control message to the node with the mesh address `to`. Returns `false` if there is
    /// no session.
    pub fn send(&mut self, to: IpAddr, message: &Message) -> bool {
        let sealed = self.tables.seal_control(to, &cbor::encode(message));
        sealed.is_some_and(|(remote, bytes)| self.transmit(remote, &bytes))
    }

    /// The other nodes, as a normal node lists them.
    #[must_use]
    pub fn peers(&self) -> Vec<PeerView> {
        self.node.status(Instant::now()).peers
    }

    /// The credentials of the node `name`, from its member record.
    ///
    /// # Panics
    /// If the record does not arrive within 30 s.
    pub fn credentials_of(&mut self, name: &str) -> Chain {
        let end = Instant::now() + PATIENCE;
        loop {
            let contents = self
                .records
                .iter()
                .rev()
                .filter_map(|record| record.content(&self.network.id()).ok());
            let mut chains = contents.filter_map(|content| {
                let Content::Member { chain, .. } = content else {
                    return None;
                };
                Some(chain)
            });
            if let Some(chain) = chains.find(|chain| chain.claims().name.as_str() == name) {
                return chain;
            }
            assert!(Instant::now() < end, "no record of {name}");
            self.step(end);
        }
    }

    /// Behaves like a normal node for a while.
    pub fn run(&mut self, duration: Duration) {
        let end = Instant::now() + duration;
        while Instant::now() < end {
            self.step(end);
        }
    }

    /// Behaves like a normal node until it has sessions with `count` others.
    ///
    /// # Panics
    /// If this takes longer than 30 s.
    pub fn connect(&mut self, count: usize) {
        let end = Instant::now() + PATIENCE;
        while self
            .peers()
            .iter()
            .filter(|peer| peer.state == node::PeerState::Connected)
            .count()
            < count
        {
            assert!(
                Instant::now() < end,
                "no session with {count} nodes: {:?}",
                self.peers()
            );
            self.step(end);
        }
    }

    /// Receives one datagram, or waits until the next deadline.
    fn step(&mut self, end: Instant) {
        if let Some((from, mut bytes)) = receive(&self.socket, self.deadline.min(end)) {
            let now = Instant::now();
            match fastpath::inbound(&self.tables, &mut bytes, from) {
                Inbound::Slow(input, from) => {
                    self.records.extend(record_in(&input));
                    self.node.handle_slow(input, from, now);
                }
                Inbound::Packet(_, notice) | Inbound::Fragment(_, notice) => {
                    if let Some((notice, from)) = notice {
                        self.node.handle_slow(notice, from, now);
                    }
                }
                Inbound::Forward(..)
                | Inbound::Shaped(..)
                | Inbound::Answer(_)
                | Inbound::WireGuard
                | Inbound::Drop(_) => {}
            }
        }
        self.poll();
    }

    /// Carries out the outputs of the node. There is no TUN, disk, TCP stream or DHT.
    fn poll(&mut self) {
        loop {
            match self.node.poll_output(Instant::now()) {
                Output::Io(Io::Transmit { remote, bytes, .. })
                | Output::Io(Io::TransmitWhole { remote, bytes, .. }) => {
                    self.transmit(remote, &bytes);
                }
                Output::Publish(tables) => self.tables = tables,
                Output::Persist { ticket, .. } => {
                    self.node.handle_persisted(ticket, true, Instant::now())
                }
                Output::Wait(deadline, _) => {
                    self.deadline = deadline;
                    return;
                }
                Output::Io(Io::InterfaceMtu(_))
                | Output::Io(Io::Dial(_))
                | Output::Io(Io::CloseStream(_))
                | Output::Io(Io::OpenSockets { .. })
                | Output::Io(Io::CloseSockets { .. })
                | Output::Io(Io::Beacon(_))
                | Output::Io(Io::Dht(_))
                | Output::Io(Io::Release(_))
                | Output::Broadcast { .. }
                | Output::Io(Io::Unreachable { .. })
                | Output::Io(Io::PingDone { .. })
                | Output::Answered { .. }
                | Output::Addresses(_)
                | Output::Guests(_)
                | Output::Routes(_)
                | Output::Zone(_)
                | Output::AppRecords(_)
                | Output::Found { .. }
                | Output::Proofs(_)
                | Output::Event(_) => {}
            }
        }
    }

    fn transmit(&self, remote: Remote, bytes: &[u8]) -> bool {
        remote
            .address()
            .is_some_and(|address| self.socket.send_to(bytes, address).is_ok())
    }
}

/// The record in a control message, if there is one.
fn record_in(input: &SlowInput) -> Option<Record> {
    let SlowInput::Control { message, .. } = input else {
        return None;
    };
    let Ok(Message::Record { bytes, .. }) = cbor::decode(message) else {
        return None;
    };
    Record::verify(&bytes).ok()
}

/// Sends the first message of an enrolment, like a joiner that does not continue, and returns its
/// length in bytes.
///
/// # Panics
/// If the invite is invalid.
pub fn begin_enrolment(invite: &str, socket: &UdpSocket) -> usize {
    let invite: Invite = invite.trim().parse().expect("the invite must be valid");
    let name = "nobody".parse().expect("the name must be a DNS label");
    let mut joiner = Joiner::new(
        invite,
        Identity::generate(entropy()),
        name,
        false,
        entropy(),
        Instant::now(),
    );
    loop {
        match joiner.poll_output(Instant::now()) {
            JoinOutput::Transmit { remote, bytes } => {
                if remote
                    .address()
                    .is_some_and(|address| socket.send_to(&bytes, address).is_ok())
                {
                    return bytes.len();
                }
            }
            JoinOutput::Wait(_) | JoinOutput::Done(..) | JoinOutput::Failed(_) => return 0,
            JoinOutput::Knock { .. }
            | JoinOutput::OpenSockets { .. }
            | JoinOutput::CloseSockets { .. }
            | JoinOutput::Group(_)
            | JoinOutput::Dht(_)
            | JoinOutput::Prompt(_)
            | JoinOutput::Renewed(_) => {}
        }
    }
}

fn enrol(mut joiner: Joiner, socket: &UdpSocket) -> (Network, Vec<Contact>, Vec<u8>) {
    let mut last = vec![];
    loop {
        match joiner.poll_output(Instant::now()) {
            JoinOutput::Transmit { remote, bytes } => {
                let address = remote.address().expect("the remote must be a UDP address");
                // The invite may contain addresses of both families, and the socket supports only
                // one.
                let _sent = socket.send_to(&bytes, address);
                last = bytes;
            }
            JoinOutput::Knock { .. }
            | JoinOutput::OpenSockets { .. }
            | JoinOutput::CloseSockets { .. }
            | JoinOutput::Group(_)
            | JoinOutput::Dht(_)
            | JoinOutput::Prompt(_)
            | JoinOutput::Renewed(_) => {}
            JoinOutput::Done(network, contacts) => return (*network, contacts, last),
            JoinOutput::Failed(error) => panic!("not accepted: {error}"),
            JoinOutput::Wait(deadline) => {
                if let Some((from, bytes)) = receive(socket, deadline) {
                    joiner.handle_datagram(&bytes, from, Instant::now());
                }
            }
        }
    }
}

/// Receives the next datagram; `None` at the deadline.
fn receive(socket: &UdpSocket, deadline: Instant) -> Option<(Remote, Vec<u8>)> {
    let left = deadline
        .saturating_duration_since(Instant::now())
        .max(Duration::from_millis(1));
    socket
        .set_read_timeout(Some(left))
        .expect("the timeout is not zero");
    let mut buffer = vec![0; DATAGRAM_LENGTH_MAX];
    let (length, from) = socket.recv_from(&mut buffer).ok()?;
    buffer.truncate(length);
    Some((Remote::udp(from), buffer))
}

fn params(identity: &Identity, network: &Network, contacts: Vec<Contact>) -> Params {
    Params {
        identity: identity.clone(),
        network: network.clone(),
        ledger: node::state::StoredLedger::default(),
        invites: vec![],
        records: node::state::StoredRecords::default(),
        contacts,
        published_services: vec![],
        guests: vec![],
        app_records: vec![],
        leases: Leases::default(),
        last_seen: vec![],
        legacy: <_>::default(),
        rekey_after: REKEY_AFTER,
        suites: vec![Suite::ChaCha20Poly1305],
        revisions: Revisions::OURS,
        hop: node::HopParams::default(),
        exit: node::ExitParams::default(),
        full_replication_max: RECORDS_MAX,
        streams: node::DialStreams::Never,
        mtu_max: node::MTU_MAX,
        test_port: 1,
        seed: entropy(),
        unix_s: unix_s(),
    }
}

fn entropy() -> [u8; 32] {
    let mut seed = [0; 32];
    SystemRandom::new()
        .fill(&mut seed)
        .expect("the kernel has entropy");
    seed
}

/// The wall clock in seconds since 1970.
#[must_use]
pub fn unix_s() -> u64 {
    SystemTime::now()
        .duration_since(UNIX_EPOCH)
        .expect("the clock must be after 1970")
        .as_secs()
}

/// The private keys of the CA and of the admin's intermediate in PKCS #8, from the stolen state
/// files of a founder.
///
/// # Panics
/// If the files are not those of a machine with the root key.
#[must_use]
pub fn certificate_keys(identity: &[u8], network: &[u8], zone: &str) -> [Vec<u8>; 2] {
    let identity = Identity::decode(identity).expect("the file must be an identity");
    let network = Network::decode(network, &identity).expect("the file must be its membership");
    let root = network.root.expect("the machine must have the root key");
    [
        Key::of_authority(&root, zone, 0),
        Key::of_issuer(&root, zone, 0),
    ]
    .map(|key| key.to_pkcs8().to_vec())
}
