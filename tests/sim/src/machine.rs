//! A simulated machine: its disk, its addresses, its TUN, and the Node or Joiner that runs on it.

use crate::outputs::Outputs;
use crate::underlay::Realm;
use dht::session::Session;
use ledger::Legacy;
use node::SocketId;
use node::limits::REKEY_AFTER;
use node::state::{self, Contact, Leases, Network, StateFile, decode_leases, decode_records};
use node::state::{StoredLedger, StoredRecords, decode_ledger};
use node::{DialStreams, Drops, Identity, JoinError, Joiner, Node, Params, Tables, Zone};
use registry::limits::FULL_REPLICATION_MAX;
use std::collections::{BTreeMap, VecDeque};
use std::net::{IpAddr, SocketAddr, SocketAddrV4};
use std::sync::Arc;
use std::time::{Duration, Instant};
use wire::handshake::Suite;
use wire::{Candidate, Invite, Name, NodeId, Revisions};

pub enum MachineState {
    /// The machine is off, or its daemon does not run.
    Off,
    /// The machine is enrolling.
    Joining(Box<Joining>),
    /// Its Node runs.
    Up(Box<Up>),
}

/// An enrolment in progress.
pub struct Joining {
    pub(crate) joiner: Joiner,
    pub(crate) invite: Invite,
    /// Whether the Node starts after the enrolment.
    pub(crate) starts_node: bool,
    /// When to begin with the DHT; `None` without one, and afterwards.
    pub(crate) dht_at: Option<Instant>,
}

/// A running Node, with the state that workers share with it.
pub struct Up {
    pub(crate) node: Node,
    pub(crate) tables: Arc<Tables>,
    pub(crate) drops: Arc<Drops>,
    pub(crate) shaper: fastpath::Shaper,
    /// Number of packets that the Node has staged, counted from outside.
    pub(crate) staged: usize,
}

/// A write that has not finished yet.
pub(crate) struct Write {
    pub(crate) file: StateFile,
    pub(crate) offset: usize,
    pub(crate) bytes: Vec<u8>,
    pub(crate) ticket: u64,
}

/// The state files of a machine, and the faults of its disk.
#[derive(Default)]
pub struct Disk {
    pub files: BTreeMap<StateFile, Vec<u8>>,
    pub(crate) pending: VecDeque<Write>,
    /// Failing writes per thousand.
    pub failure: u32,
    /// Duration of a write; `None` if writes finish immediately.
    pub slowness: Option<Duration>,
    /// Whether writes wait for [`World::finish_writes`](crate::World::finish_writes).
    pub is_stalled: bool,
    /// Whether the last write of each file succeeded.
    pub(crate) went_well: BTreeMap<StateFile, bool>,
    /// A file whose writes succeed, but are not kept.
    discarded: Option<StateFile>,
}

impl Disk {
    /// Replaces all files except the keys, as when a machine is restored from a backup or rolls
    /// back its state on purpose.
    pub fn restore(&mut self, mut files: BTreeMap<StateFile, Vec<u8>>) {
        files.retain(|file, _| *file != StateFile::Identity);
        self.files.retain(|file, _| *file == StateFile::Identity);
        self.files.extend(files);
    }

    /// Stops keeping a file, to save memory in a large world. The next start will not find it.
    pub fn discard(&mut self, file: StateFile) {
        self.files.remove(&file);
        self.discarded = Some(file);
    }

    /// Carries out a write. Returns false if it continues other content.
    pub(crate) fn write(&mut self, write: &Write) -> bool {
        if self.discarded == Some(write.file) {
            return true;
        }
        (write.offset == 0 || self.files.contains_key(&write.file))
            && state::write_at(
                self.files.entry(write.file).or_default(),
                write.offset,
                &write.bytes,
            )
    }

    /// Whether the last write of a file failed or has not finished.
    #[must_use]
    pub fn has_failed(&self, file: StateFile) -> bool {
        self.went_well.get(&file) == Some(&false)
            || self.pending.iter().any(|write| write.file == file)
    }
}

/// A simulated machine.
pub struct Machine {
    /// The name that it requests.
    pub name: Name,
    /// Whether it accepts no other name.
    pub requires_name: bool,
    /// Its keys.
    pub identity: Identity,
    /// Its files.
    pub disk: Disk,
    /// Its underlay addresses. It sends from the first of each family. With two of IPv6, that one is
    /// a temporary address (RFC 8981), which its daemon does not advertise.
    pub addresses: Vec<SocketAddr>,
    /// The addresses that its daemon assumes. They differ from `addresses` if a NAT has changed the
    /// port.
    pub believed: Vec<SocketAddr>,
    /// The network segment that it is in.
    pub(crate) realm: Realm,
    /// Ports of its spare sockets.
    pub(crate) sockets: BTreeMap<SocketId, u16>,
    /// Its current state.
    pub state: MachineState,
    pub(crate) is_suspended: bool,
    /// The client of its Node or Joiner, in a world with a DHT.
    pub(crate) dht: Option<Box<Session>>,
    /// The DHT nodes that its daemon has saved.
    pub(crate) dht_contacts: Vec<SocketAddrV4>,
    /// Result of the latest enrolment.
    pub joined: Option<Result<NodeId, JoinError>>,
    /// Results of name lookups since its Node started.
    pub found: BTreeMap<Name, Option<Arc<Zone>>>,
    /// Maximum number of service records and claims that it holds before it switches to a smaller
    /// shard.
    pub full_replication_max: usize,
    /// Age at which it replaces sessions.
    pub rekey_after: Duration,
    /// Cipher suites that it prefers.
    pub suites: Vec<Suite>,
    /// Protocol revisions that it speaks.
    pub revisions: Revisions,
    /// When it dials peers over TCP. No such connection succeeds.
    pub streams: DialStreams,
    /// Seconds that its clock is ahead.
    pub clock_ahead_s: i64,
    pub outputs: Outputs,
    /// Number of starts of the Node, which identifies events that belong to an earlier run.
    pub(crate) incarnation: u32,
    /// The deadline of its Node or Joiner.
    pub wake: Option<Instant>,
    /// Its activity counters.
    pub activity: Activity,
    /// Bytes of UDP payload received.
    pub received: u64,
}

/// Activity counters of a machine.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Activity {
    /// Number of deadlines that have woken it.
    pub wakes: u64,
    /// Number of datagrams sent.
    pub datagrams: u64,
    /// Bytes of UDP payload sent.
    pub bytes: u64,
    /// Number of datagrams that it has relayed for others. They are included in `datagrams`.
    pub carried: u64,
    /// Number of datagrams received.
    pub received_datagrams: u64,
    /// Bytes of UDP payload received.
    pub received_bytes: u64,
    /// Bytes to and from the DHT, with the headers of IP and UDP. The other counters omit them.
    pub dht_bytes: u64,
}

impl Activity {
    pub(crate) fn count_dht(&mut self, datagram: &[u8]) {
        self.dht_bytes += 28 + datagram.len() as u64;
    }
}

impl Machine {
    pub(crate) fn new(
        name: Name,
        identity: Identity,
        realm: Realm,
        addresses: Vec<SocketAddr>,
    ) -> Self {
        Self {
            name,
            requires_name: false,
            identity,
            disk: Disk::default(),
            believed: addresses.clone(),
            addresses,
            realm,
            sockets: BTreeMap::new(),
            state: MachineState::Off,
            is_suspended: false,
            dht: None,
            dht_contacts: vec![],
            joined: None,
            found: BTreeMap::new(),
            full_replication_max: FULL_REPLICATION_MAX,
            rekey_after: REKEY_AFTER,
            suites: vec![Suite::Aes256Gcm, Suite::ChaCha20Poly1305],
            clock_ahead_s: 0,
            revisions: Revisions::OURS,
            streams: DialStreams::Never,
            outputs: Outputs::default(),
            incarnation: 0,
            wake: None,
            activity: Activity::default(),
            received: 0,
        }
    }

    #[must_use]
    pub fn id(&self) -> NodeId {
        self.identity.node()
    }

    /// Whether its Node runs.
    #[must_use]
    pub fn is_up(&self) -> bool {
        matches!(self.state, MachineState::Up(_))
    }

    /// Whether it has credentials.
    #[must_use]
    pub fn is_enrolled(&self) -> bool {
        self.disk.files.contains_key(&StateFile::Network)
    }

    /// The Node, while it runs.
    #[must_use]
    pub fn node(&self) -> Option<&Node> {
        match &self.state {
            MachineState::Up(up) => Some(&up.node),
            MachineState::Off | MachineState::Joining(_) => None,
        }
    }

    /// The Node, for inputs whose outputs may wait until it next runs.
    pub fn node_mut(&mut self) -> Option<&mut Node> {
        Some(&mut self.up()?.node)
    }

    /// Replaces the tables until its Node publishes others, as a modified daemon might.
    pub fn set_tables(&mut self, tables: Arc<Tables>) {
        if let Some(up) = self.up() {
            up.tables = tables;
        }
    }

    /// The tables that its Node has published last.
    #[must_use]
    pub fn tables(&self) -> Option<&Arc<Tables>> {
        match &self.state {
            MachineState::Up(up) => Some(&up.tables),
            MachineState::Off | MachineState::Joining(_) => None,
        }
    }

    #[must_use]
    pub fn joiner(&self) -> Option<&Joiner> {
        match &self.state {
            MachineState::Joining(joining) => Some(&joining.joiner),
            MachineState::Off | MachineState::Up(_) => None,
        }
    }

    #[must_use]
    pub fn is_suspended(&self) -> bool {
        self.is_suspended
    }

    /// Its membership, as it is on its disk.
    #[must_use]
    pub fn network(&self) -> Option<Network> {
        Network::decode(self.disk.files.get(&StateFile::Network)?, &self.identity).ok()
    }

    pub(crate) fn up(&mut self) -> Option<&mut Up> {
        match &mut self.state {
            MachineState::Up(up) => Some(up),
            MachineState::Off | MachineState::Joining(_) => None,
        }
    }

    /// The admin that signed its credentials; `None` if it has none, or if the root key signed
    /// them.
    #[must_use]
    pub fn signer(&self) -> Option<NodeId> {
        self.network()?.chain.admin().map(|admin| admin.node)
    }

    pub(crate) fn candidates(&self) -> Vec<Candidate> {
        let mut stable = self.believed.clone();
        if let [temporary, _] = *Vec::from_iter(self.believed.iter().filter(|it| it.is_ipv6())) {
            stable.retain(|address| address != temporary);
        }
        stable.into_iter().filter_map(Candidate::new).collect()
    }

    /// The addresses from which it sends.
    pub(crate) fn sources(&self) -> Vec<Candidate> {
        let first = |is_ipv6| self.believed.iter().find(|it| it.is_ipv6() == is_ipv6);
        let firsts = [true, false].into_iter().filter_map(first);
        firsts.filter_map(|it| Candidate::new(*it)).collect()
    }

    /// The local address of a socket, in the same family as `remote`.
    pub(crate) fn address_towards(
        &self,
        remote: SocketAddr,
        socket: SocketId,
    ) -> Option<SocketAddr> {
        let mut own = *self
            .addresses
            .iter()
            .find(|own| own.is_ipv4() == remote.is_ipv4())?;
        match socket {
            SocketId::MAIN => {}
            SocketId::TEST => own.set_port(test_port(own)),
            spare => own.set_port(*self.sockets.get(&spare)?),
        }
        Some(own)
    }

    /// Whether an IP address belongs to this machine.
    pub(crate) fn has_address(&self, ip: IpAddr) -> bool {
        self.addresses.iter().any(|own| own.ip() == ip)
    }

    /// The socket that receives datagrams for an address of this machine.
    pub(crate) fn socket_at(&self, to: SocketAddr) -> Option<SocketId> {
        if self.addresses.contains(&to) {
            return Some(SocketId::MAIN);
        }
        if self
            .addresses
            .iter()
            .any(|own| own.ip() == to.ip() && test_port(*own) == to.port())
        {
            return Some(SocketId::TEST);
        }
        let spare = self.sockets.iter().find(|(_, port)| **port == to.port())?;
        self.has_address(to.ip()).then_some(*spare.0)
    }

    /// Writes the result of an enrolment or of creating a network.
    pub(crate) fn write_membership(&mut self, network: &Network, contacts: &Vec<Contact>) {
        self.disk
            .files
            .insert(StateFile::Network, network.encode().to_vec());
        self.disk
            .files
            .insert(StateFile::Contacts, state::encode(contacts).to_vec());
    }

    /// The parameters with which the daemon starts its Node, read from the disk. The new start
    /// count is written first.
    pub(crate) fn params(&mut self, seed: [u8; 32], unix_s: u64) -> Params {
        self.identity.starts += 1;
        self.disk
            .files
            .insert(StateFile::Identity, self.identity.encode().to_vec());
        let file = |file: StateFile| {
            self.disk
                .files
                .get(&file)
                .map_or(&b"\x80"[..], Vec::as_slice)
        };
        let mut identity =
            Identity::decode(file(StateFile::Identity)).expect("the file was just written");
        identity.head_start_s = self.identity.head_start_s;
        Params {
            network: Network::decode(file(StateFile::Network), &identity)
                .expect("a Node wrote the file"),
            ledger: self
                .disk
                .files
                .get(&StateFile::Ledger)
                .map_or_else(StoredLedger::default, |bytes| {
                    decode_ledger(bytes.clone()).expect("a Node wrote the file")
                }),
            invites: state::decode(file(StateFile::Invites)).expect("a Node wrote the file"),
            records: self
                .disk
                .files
                .get(&StateFile::Records)
                .map_or_else(StoredRecords::default, |bytes| {
                    decode_records(bytes).expect("a Node wrote the file")
                }),
            contacts: state::decode(file(StateFile::Contacts)).expect("a Node wrote the file"),
            published_services: state::decode(file(StateFile::Services))
                .expect("a Node wrote the file"),
            guests: state::decode(file(StateFile::Guests)).expect("a Node wrote the file"),
            app_records: state::decode(file(StateFile::AppRecords)).expect("a Node wrote the file"),
            last_seen: state::decode(file(StateFile::LastSeen)).expect("a Node wrote the file"),
            leases: self
                .disk
                .files
                .get(&StateFile::Leases)
                .map_or_else(Leases::default, |bytes| {
                    decode_leases(bytes).expect("a Node wrote the file")
                }),
            identity,
            rekey_after: self.rekey_after,
            suites: self.suites.clone(),
            legacy: self
                .disk
                .files
                .get(&StateFile::Legacy)
                .map_or_else(Legacy::default, |bytes| {
                    wire::cbor::decode(bytes).expect("a Node wrote the file")
                }),
            revisions: self.revisions,
            full_replication_max: self.full_replication_max,
            hop: node::HopParams::default(),
            exit: node::ExitParams::default(),
            streams: self.streams,
            mtu_max: node::MTU_MAX,
            test_port: self.addresses.first().map_or(0, |own| test_port(*own)),
            seed,
            unix_s,
        }
    }
}

/// The port of the socket from which other nodes are dialled back: the port after the main port, as
/// in the daemon.
fn test_port(main: SocketAddr) -> u16 {
    main.port() + 1
}
