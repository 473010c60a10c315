//! The machines of the lab.

use component::Event;
use component::state::{self, StateFile};
use directory::state::{Leases, decode_leases, decode_records};
use fastpath::Tables;
use keys::Identity;
use membership::state::Network;
use membership::{JoinError, Joiner};
use nat::Remote;
use node::{Node, Params};
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};
use wire::Revisions;
use wire::enrolment::Contact;
use wire::handshake::Suite;
use wire::icmp::Unreachable;

/// A datagram on its way.
#[derive(Clone)]
pub(crate) struct Flight {
    pub(crate) from: Remote,
    pub(crate) to: Remote,
    pub(crate) bytes: Vec<u8>,
    pub(crate) ttl: Option<u8>,
}

/// A machine with a node, and all outputs of that node.
pub(crate) struct Machine {
    pub(crate) node: Node,
    pub(crate) remote: Remote,
    pub(crate) tables: Arc<Tables>,
    pub(crate) is_up: bool,
    /// Error of its wall clock, in seconds.
    pub(super) clock_ahead_s: i64,
    /// The result of each write; `None` delays writes.
    pub(crate) disk: Option<bool>,
    /// The ticket, the file, the offset and the bytes of each delayed write.
    pub(crate) held_writes: Vec<(u64, StateFile, usize, Vec<u8>)>,
    /// The file, the offset and the size of each successful write.
    pub(crate) writes: Vec<(StateFile, usize, usize)>,
    pub(crate) files: BTreeMap<StateFile, Vec<u8>>,
    pub(crate) tun: Vec<Vec<u8>>,
    /// Packets received for its guests, by their positions.
    pub(crate) for_guests: Vec<(u32, Vec<u8>)>,
    pub(crate) hosted: naming::HostedGuests,
    pub(crate) unreachable: Vec<(Vec<u8>, Unreachable)>,
    pub(crate) too_big: Vec<(Vec<u8>, u16)>,
    /// Requested changes of the interface.
    pub(crate) mtus: Vec<u16>,
    pub(crate) events: Vec<Event>,
    pub(crate) pings: Vec<(u64, Option<(Duration, Remote)>)>,
    /// Results of its requests about devices.
    pub(crate) answers: Vec<Result<node::Granted, component::CommandError>>,
    pub(crate) addresses: Vec<Vec<IpAddr>>,
    /// Requested changes of the host for subnets.
    pub(crate) host_routes: naming::HostRoutes,
    /// Requests to the DHT.
    pub(crate) dht: Vec<dht::session::Request>,
    /// When it opens streams, from its next start on.
    pub(crate) streams: overlay::DialStreams,
    pub(crate) dials: Vec<overlay::StreamAddress>,
    pub(crate) closed_streams: Vec<u32>,
    pub(crate) wake_ups: usize,
    /// Results of name lookups.
    pub(crate) found: Vec<(wire::Name, Option<Arc<registry::zone::Zone>>)>,
    pub(crate) full_replication_max: usize,
    pub(crate) rekey_after: Duration,
    pub(crate) suites: Vec<Suite>,
    /// The revisions that it supports from its next start on.
    pub(crate) revisions: Revisions,
    pub(crate) identity: Identity,
    pub(crate) network: Network,
    pub(crate) deadline: Instant,
}

impl Machine {
    pub(crate) fn identity(&self) -> Identity {
        self.identity.clone()
    }

    /// Returns whether the write has succeeded.
    pub(super) fn write(&mut self, file: StateFile, offset: usize, bytes: &[u8]) -> bool {
        let mut content = self.files.get(&file).cloned().unwrap_or_default();
        let is_written = state::write_at(&mut content, offset, bytes);
        if is_written {
            self.files.insert(file, content);
            self.writes.push((file, offset, bytes.len()));
        }
        is_written
    }

    pub(crate) fn noise_key(&self) -> wire::NoisePublicKey {
        self.identity.noise_key()
    }

    pub(crate) fn network(&self) -> &Network {
        &self.network
    }
}

/// A machine that wants to join.
pub(crate) struct Applicant {
    pub(crate) outcome: Option<Result<(Network, Vec<Contact>), JoinError>>,
    pub(crate) remote: Remote,
    pub(crate) joiner: Joiner,
    /// Requests to the DHT.
    pub(crate) dht: Vec<dht::session::Request>,
    /// The instructions for the person who logs in.
    pub(crate) prompts: Vec<membership::LoginPrompt>,
    pub(super) identity: Identity,
    pub(super) deadline: Instant,
}

impl Applicant {
    pub(super) fn is_busy(&self) -> bool {
        self.outcome.is_none()
    }
}

/// The parameters of a node with the usual settings, which starts from these files.
pub(crate) fn params_of(
    identity: &Identity,
    network: &Network,
    files: &BTreeMap<StateFile, Vec<u8>>,
    unix_s: u64,
) -> Params {
    let file = |file| files.get(&file).map(Vec::as_slice);
    let mut seed = identity.node().0;
    seed[0] ^= identity.starts as u8;
    seed[1] ^= identity.head_start_s as u8;
    Params {
        identity: identity.clone(),
        network: network.clone(),
        ledger: file(StateFile::Ledger).map_or_else(Default::default, |bytes| {
            membership::state::decode_ledger(bytes.to_vec()).unwrap()
        }),
        invites: file(StateFile::Invites).map_or(vec![], |bytes| state::decode(bytes).unwrap()),
        records: file(StateFile::Records)
            .map_or_else(Default::default, |bytes| decode_records(bytes).unwrap()),
        contacts: file(StateFile::Contacts).map_or(vec![], |bytes| state::decode(bytes).unwrap()),
        published_services: file(StateFile::Services)
            .map_or(vec![], |bytes| state::decode(bytes).unwrap()),
        guests: file(StateFile::Guests).map_or(vec![], |bytes| state::decode(bytes).unwrap()),
        app_records: file(StateFile::AppRecords)
            .map_or(vec![], |bytes| state::decode(bytes).unwrap()),
        leases: file(StateFile::Leases)
            .map_or_else(Leases::default, |bytes| decode_leases(bytes).unwrap()),
        last_seen: file(StateFile::LastSeen).map_or(vec![], |bytes| state::decode(bytes).unwrap()),
        legacy: file(StateFile::Legacy)
            .map_or_else(Default::default, |bytes| wire::cbor::decode(bytes).unwrap()),
        rekey_after: overlay::limits::REKEY_AFTER,
        full_replication_max: registry::limits::FULL_REPLICATION_MAX,
        hop: overlay::HopParams::default(),
        exit: naming::ExitParams::default(),
        streams: overlay::DialStreams::Never,
        mtu_max: nat::MTU_MAX,
        test_port: 1,
        suites: vec![Suite::Aes256Gcm, Suite::ChaCha20Poly1305],
        revisions: Revisions::OURS,
        seed,
        unix_s,
    }
}
