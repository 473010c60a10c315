//! Two nodes in one process, which exchange datagrams directly.

use fastpath::{Inbound, Opened, SegmentBatch, SegmentBatches, inbound, outbound};
use ledger::{Admission, Cause, Decision, Ledger, Scope, Statement};
use node::state::{Contact, Network};
use node::{HopParams, Identity, Io, Node, Output, Params, Port, Remote, Tables};
use std::collections::VecDeque;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};
use wire::credential::{Claims, Roles};
use wire::handshake::Suite;
use wire::offload::{Offload, SegmentKind, Segments};
use wire::{Chain, NetworkSecret};

const UNIX_S: u64 = 1_800_000_000;
const REMOTES: [&str; 2] = ["192.0.2.1:7000", "192.0.2.2:7000"];

/// Payload bytes in each segment of a superpacket.
pub(crate) const SEGMENT: usize = 1380;
/// Number of segments in a superpacket.
pub(crate) const SEGMENTS: usize = 46;

/// A founder and a member that knows the founder's address.
pub(crate) struct Pair {
    pub(crate) nodes: [Node; 2],
    pub(crate) tables: [Arc<Tables>; 2],
    pub(crate) now: Instant,
}

pub(crate) fn remote(at: usize) -> Remote {
    Remote::udp(
        REMOTES[at]
            .parse()
            .expect("the literal is a socket address"),
    )
}

/// Keys and memberships of the founder and of the member.
pub(crate) fn memberships() -> [(Identity, Network); 2] {
    let [a, b] = [1, 2].map(|n| Identity::generate([n; 32]));
    let name = "home".parse().expect("the literal is a valid name");
    let range = "10.7.0.0/24".parse().expect("the literal is a valid range");
    let mut network = node::found(
        name,
        "a".parse().expect("the literal is a valid name"),
        range,
        &a,
        UNIX_S,
        [3; 32],
    );
    let claims = Claims {
        node: b.node(),
        noise_key: b.noise_key(),
        name: "b".parse().expect("the literal is a valid name"),
        ipv4: "10.7.0.2/24"
            .parse()
            .expect("the literal is a valid address"),
        roles: Roles::default(),
        ..network.chain.claims().clone()
    };
    let chain: Chain = network
        .chain
        .extend(claims, b.binding(&network.id()), &a.signing)
        .expect("an admin may sign a member");
    admit(&mut network, &chain, &a);
    let member = Network {
        chain,
        root: None,
        ..network.clone()
    };
    [(a, network), (b, member)]
}

/// Adds the admission of a member to the entries with which both nodes start.
fn admit(network: &mut Network, member: &Chain, founder: &Identity) {
    let mut ledger = Ledger::new(Scope {
        root: *member.root(),
        range: member.claims().ipv4.trunc(),
        pools: vec![],
    });
    for entry in &network.entries {
        ledger.insert(entry).expect("parents come first");
    }

    let admission = Admission::of(member.claims(), member.binding());
    let statement = Statement {
        decision: Decision::Admit(Box::new(admission)),
        cause: Cause::Duty,
        through: None,
    };
    let written = ledger.write(&statement, &founder.signing, UNIX_S);
    written.expect("the ledger has room");
    network.entries = ledger.entries().collect();
}

impl Pair {
    /// Two nodes without a session.
    pub(crate) fn strangers(suite: Suite) -> Self {
        #[expect(
            clippy::disallowed_methods,
            reason = "virtual time counts from any instant"
        )]
        let now = Instant::now();
        let memberships = memberships();
        let founder = Contact {
            node: memberships[0].0.node(),
            noise_key: memberships[0].0.noise_key(),
            candidates: remote(0).candidate().into_iter().collect(),
        };
        let mut nodes = memberships.map(|(identity, network)| node(identity, network, suite, now));
        nodes[1]
            .peering_mut()
            .learn_contact(&founder, nat::Source::Invite, now);
        let tables = nodes.each_mut().map(Node::snapshot);
        Self { nodes, tables, now }
    }

    /// The tables of a node that keeps this many previous network secrets.
    pub(crate) fn with_earlier_secrets(count: u32) -> Arc<Tables> {
        #[expect(
            clippy::disallowed_methods,
            reason = "virtual time counts from any instant"
        )]
        let now = Instant::now();
        let [(identity, mut network), _] = memberships();
        for epoch in 2..2 + count {
            network
                .secrets
                .replace(NetworkSecret::new(epoch, [epoch as u8; 32]), UNIX_S);
        }
        node(identity, network, Suite::Aes256Gcm, now).snapshot()
    }

    /// Two nodes with a session.
    pub(crate) fn connected(suite: Suite) -> Self {
        let mut pair = Self::strangers(suite);
        pair.connect();
        assert!((0..2).all(|at| {
            pair.nodes[at]
                .status(pair.now)
                .peers
                .iter()
                .all(|peer| peer.remote.is_some())
        }));
        pair
    }

    /// Delivers datagrams until neither node sends any more.
    pub(crate) fn connect(&mut self) {
        let mut flights = VecDeque::new();
        (0..2).for_each(|at| self.poll(at, &mut flights));
        while let Some((to, mut bytes)) = flights.pop_front() {
            let from = remote(1 - to);
            match inbound(&self.tables[to], &mut bytes, from) {
                Inbound::Slow(input, from) => self.nodes[to].handle_slow(input, from, self.now),
                Inbound::Packet(..)
                | Inbound::Fragment(..)
                | Inbound::Forward(..)
                | Inbound::Answer(_)
                | Inbound::Shaped(..)
                | Inbound::WireGuard
                | Inbound::Drop(_) => {}
            }
            self.poll(to, &mut flights);
        }
    }

    fn poll(&mut self, at: usize, flights: &mut VecDeque<(usize, Vec<u8>)>) {
        loop {
            match self.nodes[at].poll_output(self.now) {
                Output::Io(Io::Transmit { bytes, .. }) => flights.push_back((1 - at, bytes)),
                Output::Publish(tables) => self.tables[at] = tables,
                Output::Wait(..) => return,
                Output::Io(Io::TransmitWhole { .. })
                | Output::Io(Io::InterfaceMtu(_))
                | Output::Io(Io::Dial(_))
                | Output::Io(Io::CloseStream(_))
                | Output::Io(Io::OpenSockets { .. })
                | Output::Io(Io::CloseSockets { .. })
                | Output::Io(Io::Beacon(_))
                | Output::Io(Io::Dht(_))
                | Output::Io(Io::Release(_))
                | Output::Broadcast { .. }
                | Output::Io(Io::Unreachable { .. })
                | Output::Persist { .. }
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

    /// An IPv4 packet of this length from one node to the other.
    pub(crate) fn packet(&self, from: usize, length: usize) -> Vec<u8> {
        let [source, destination] =
            [from, 1 - from].map(|at| match self.tables[at].own_addresses()[0] {
                IpAddr::V4(address) => address.octets(),
                IpAddr::V6(_) => panic!("IPv4 comes first"),
            });
        let [high, low] = (length as u16).to_be_bytes();
        let head = [0x45, 0, high, low, 0, 0, 0, 0, 64, 17, 0, 0];
        let mut packet = vec![0; length];
        packet[..20].copy_from_slice(&[&head[..], &source, &destination].concat());
        packet
    }

    /// A TCP superpacket that consists of [`SEGMENTS`] segments.
    pub(crate) fn superpacket(&self, from: usize) -> (Offload, Vec<u8>) {
        let mut packet = self.packet(from, 40 + SEGMENTS * SEGMENT);
        packet[9] = 6;
        packet[20 + 12..20 + 14].copy_from_slice(&[0x50, 0x10]);
        let size = u16::try_from(SEGMENT).expect("a segment is short");
        let segments = Some(Segments {
            kind: SegmentKind::Tcp4,
            size,
            headers: 40,
        });
        (
            Offload {
                checksum: None,
                segments,
            },
            packet,
        )
    }

    /// The segments of a superpacket after decryption, in one buffer, with the headers and tags of
    /// their datagrams between them.
    pub(crate) fn parts(&self) -> (Vec<u8>, Vec<Opened>) {
        let tables = &self.tables[0];
        let mut batches = SegmentBatches::new();
        let mut datagrams = vec![];
        let (offload, mut packet) = self.superpacket(0);
        let mut keep = |segment_batch: &SegmentBatch| {
            datagrams.extend(segment_batch.datagrams().map(<[u8]>::to_vec))
        };
        outbound(
            tables,
            Port::Host,
            offload,
            &mut packet,
            &mut batches,
            &mut keep,
        );
        batches.flush(&mut keep);
        let mut bytes = vec![];
        let mut all = vec![];
        for mut datagram in datagrams {
            let Inbound::Packet(opened, _) = inbound(&self.tables[1], &mut datagram, remote(0))
            else {
                panic!("a sealed datagram must open")
            };
            let range = bytes.len() + opened.range.start..bytes.len() + opened.range.end;
            all.push(Opened { range, ..opened });
            bytes.extend(datagram);
        }
        (bytes, all)
    }
}

fn node(identity: Identity, network: Network, suite: Suite, now: Instant) -> Node {
    let seed = identity.node().0;
    let params = Params {
        identity,
        network,
        ledger: node::state::StoredLedger::default(),
        invites: vec![],
        records: node::state::StoredRecords::default(),
        contacts: vec![],
        guests: vec![],
        app_records: vec![],
        published_services: vec![],
        leases: node::state::Leases::default(),
        last_seen: vec![],
        legacy: <_>::default(),
        rekey_after: Duration::from_secs(120),
        suites: vec![suite],
        revisions: wire::Revisions::OURS,
        hop: HopParams::default(),
        exit: node::ExitParams::default(),
        full_replication_max: registry::limits::FULL_REPLICATION_MAX,
        streams: node::DialStreams::Never,
        mtu_max: node::MTU_ASSUMED,
        test_port: 1,
        seed,
        unix_s: UNIX_S,
    };
    Node::new(params, now)
}
