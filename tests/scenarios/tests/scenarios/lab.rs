//! An in-memory network for the tests of this crate: nodes and joiners in virtual time, with
//! configurable loss.
//!
//! Every machine has one underlay address, `192.0.2.N:7000`. After every poll, the lab checks that
//! the next deadline is in the future, so that no test passes with a Node that would spin.

mod dht;
mod entries;
mod flight;
mod legacy;
mod machine;

pub(crate) use dht::{Store, enter_dht, entered, tell};
pub(crate) use entries::admission;
pub(crate) use flight::GROUP;
pub(crate) use machine::{Applicant, Flight, Machine, params_of};

use component::PeerState;
use component::state::StateFile;
use fastpath::{Outbound, SegmentBatches};
use keys::Identity;
use membership::state::Network;
use membership::{InviteRequest, JoinError, Joiner};
use nat::{Remote, Source};
use node::{DropReason, Node, Params, PeerView, View};
use overlay::fixture;
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};
use wire::datagram::Datagram;
use wire::enrolment::Contact;
use wire::invite::InviteRole;
use wire::{Invite, Name, NodeId, Revisions};

/// The wall clock when a lab begins, seconds since 1970.
pub(crate) const UNIX_S: u64 = 1_800_000_000;
const LATENCY: Duration = Duration::from_millis(10);

/// The network and all its machines.
pub(crate) struct Lab {
    pub(crate) now: Instant,
    pub(crate) machines: Vec<Machine>,
    pub(crate) applicants: Vec<Applicant>,
    pub(crate) latency: Duration,
    /// A machine that is further away than others.
    pub(crate) far: Option<Remote>,
    /// Decides whether a datagram is lost.
    pub(crate) lose: Box<dyn FnMut(&Flight) -> bool>,
    /// All datagrams that were sent, including lost ones.
    pub(crate) sent: Vec<Flight>,
    /// Whether joiners reach the LAN's multicast group.
    pub(crate) is_lan: bool,
    /// The longest datagram that a machine sends in one piece.
    pub(crate) datagram_max: usize,
    /// The setting for machines that are added from now on.
    pub(crate) full_replication_max: usize,
    began: Instant,
    /// Send buffers, shared by all machines.
    batches: SegmentBatches,
    flights: BTreeMap<(Instant, usize), Flight>,
}

fn underlay(n: usize) -> Remote {
    Remote::udp(([192, 0, 2, n as u8], 7000).into())
}

/// An inner packet without a transport header: the fast path looks no further than the addresses.
pub(crate) fn packet(source: IpAddr, destination: IpAddr, payload: &[u8]) -> Vec<u8> {
    match (source, destination) {
        (IpAddr::V4(source), IpAddr::V4(destination)) => {
            let length = (20 + payload.len() as u16).to_be_bytes();
            let head = [0x45, 0, length[0], length[1], 0, 0, 0, 0, 64, 253, 0, 0];
            [&head[..], &source.octets(), &destination.octets(), payload].concat()
        }
        (IpAddr::V6(source), IpAddr::V6(destination)) => {
            let length = (payload.len() as u16).to_be_bytes();
            let head = [0x60, 0, 0, 0, length[0], length[1], 253, 64];
            [&head[..], &source.octets(), &destination.octets(), payload].concat()
        }
        _ => panic!("both addresses must be of one family"),
    }
}

/// A request for an invite whose joiner chooses its own name.
pub(crate) fn any_member() -> InviteRequest {
    InviteRequest::for_one_machine(Duration::from_secs(3600))
}

impl Lab {
    /// A lab with the founder `a` of the network `home`, 10.7.0.0/24.
    pub(crate) fn new() -> Self {
        Self::in_range("10.7.0.0/24")
    }

    /// The same with another range.
    pub(crate) fn in_range(range: &str) -> Self {
        #[expect(
            clippy::disallowed_methods,
            reason = "virtual time counts from any instant"
        )]
        let now = Instant::now();
        let mut lab = Self {
            now,
            machines: vec![],
            applicants: vec![],
            latency: LATENCY,
            far: None,
            lose: Box::new(|_| false),
            sent: vec![],
            is_lan: false,
            datagram_max: 1472,
            full_replication_max: registry::limits::FULL_REPLICATION_MAX,
            began: now,
            batches: SegmentBatches::new(),
            flights: BTreeMap::new(),
        };
        let identity = Identity::generate([1; 32]);
        let name = "home".parse().unwrap();
        let range = range.parse().unwrap();
        let network = membership::found(
            name,
            "a".parse().unwrap(),
            range,
            &identity,
            UNIX_S,
            [2; 32],
        );
        lab.add(identity, network, underlay(1), &[]);
        lab
    }

    /// A lab with the founder and members of these names, all connected to each other.
    pub(crate) fn with(names: &[&str]) -> Self {
        let mut lab = Self::new();
        names.iter().for_each(|name| {
            lab.enrol(name);
        });
        lab.run(Duration::from_secs(3));
        for i in 0..lab.machines.len() {
            for j in (0..lab.machines.len()).filter(|j| *j != i) {
                assert!(lab.connected(i, j), "{i} must be connected to {j}");
            }
        }
        lab
    }

    /// A lab whose founder, admin `b`, and member `c` are connected.
    pub(crate) fn with_two_admins() -> Self {
        let mut lab = Self::new();
        lab.enrol_admin("b");
        lab.enrol("c");
        lab.run(Duration::from_secs(5));
        assert!(lab.connected(0, 1) && lab.connected(1, 2) && lab.connected(0, 2));
        lab
    }

    fn add(&mut self, identity: Identity, network: Network, remote: Remote, contacts: &[Contact]) {
        let full_replication_max = self.full_replication_max;
        let params = params_of(&identity, &network, &BTreeMap::new(), self.unix_s());
        let rekey_after = params.rekey_after;
        let suites = params.suites.clone();
        let mut node = Node::new(
            Params {
                full_replication_max,
                ..params
            },
            self.now,
        );
        let mut machine = Machine {
            tables: node.snapshot(),
            node,
            remote,
            is_up: true,
            clock_ahead_s: 0,
            disk: Some(true),
            held_writes: vec![],
            writes: vec![],
            files: BTreeMap::new(),
            tun: vec![],
            for_guests: vec![],
            hosted: naming::HostedGuests::new(),
            unreachable: vec![],
            too_big: vec![],
            mtus: vec![],
            events: vec![],
            pings: vec![],
            answers: vec![],
            addresses: vec![],
            host_routes: naming::HostRoutes::default(),
            dht: vec![],
            streams: overlay::DialStreams::Never,
            dials: vec![],
            closed_streams: vec![],
            wake_ups: 0,
            found: vec![],
            full_replication_max,
            rekey_after,
            suites,
            revisions: Revisions::OURS,
            identity,
            network,
            deadline: self.now,
        };
        machine
            .node
            .peering_mut()
            .handle_candidates(remote.candidate().into_iter().collect(), self.now);
        for contact in contacts {
            machine
                .node
                .peering_mut()
                .learn_contact(contact, Source::Invite, self.now);
        }
        self.machines.push(machine);
        self.poll(self.machines.len() - 1);
    }

    /// The true wall clock, in seconds since 1970.
    pub(crate) fn unix_s(&self) -> u64 {
        UNIX_S + (self.now - self.began).as_secs()
    }

    /// Makes a machine's wall clock wrong by this many seconds, also after a restart.
    pub(crate) fn set_clock(&mut self, at: usize, ahead_s: i64) {
        self.machines[at].clock_ahead_s = ahead_s;
        let unix_s = self.unix_s().saturating_add_signed(ahead_s);
        if self.machines[at].is_up {
            self.command(at, |node, now| node.handle_wall_clock(unix_s, now));
        }
    }

    /// Kills a machine's daemon and restarts it from its state files.
    pub(crate) fn restart(&mut self, at: usize) {
        let now = self.now;
        let unix_s = self
            .unix_s()
            .saturating_add_signed(self.machines[at].clock_ahead_s);
        let machine = &mut self.machines[at];
        machine.identity.starts += 1;
        if let Some(bytes) = machine.files.get(&StateFile::Network) {
            machine.network = Network::decode(bytes, &machine.identity).unwrap();
        }
        let params = Params {
            rekey_after: machine.rekey_after,
            suites: machine.suites.clone(),
            full_replication_max: machine.full_replication_max,
            revisions: machine.revisions,
            streams: machine.streams,
            ..params_of(&machine.identity, &machine.network, &machine.files, unix_s)
        };
        machine.node = Node::new(params, now);
        machine.tables = machine.node.snapshot();
        machine.is_up = true;
        machine
            .node
            .peering_mut()
            .handle_candidates(machine.remote.candidate().into_iter().collect(), now);
        self.poll(at);
    }

    /// Lets machine `at` begin a session with its earlier secret, which the responder does not see in
    /// use: all control messages are lost from now on.
    pub(crate) fn begin_unused_session(&mut self, at: usize, responder: usize) {
        let (node, remote) = (self.id(responder), self.machines[responder].remote);
        self.lose = Box::new(move |flight| match Datagram::parse(&flight.bytes) {
            Some(Datagram::Control(_)) => true,
            Some(Datagram::Initiation(_)) => flight.from == remote,
            _ => false,
        });
        self.machines[at].is_up = true;
        self.poll(at);
        self.command(at, |own, now| {
            fixture::peer(own.components_mut().peering, &node).retry_now(now);
        });
        self.run(Duration::from_millis(250));
    }

    /// Like [`Lab::restart`], with another start counter. A lower one simulates a restored backup.
    pub(crate) fn restart_as_start(&mut self, at: usize, starts: u64) {
        self.machines[at].identity.starts = starts - 1;
        self.restart(at);
    }

    /// Copies a machine with its keys and state files, and starts the copy at another address.
    /// Returns its position.
    pub(crate) fn clone_machine(&mut self, at: usize) -> usize {
        let machine = &self.machines[at];
        let mut identity = machine.identity.clone();
        let network = machine.network.clone();
        let files = machine.files.clone();
        identity.starts += 100;
        self.add(identity, network, underlay(self.machines.len() + 100), &[]);
        let clone = self.machines.len() - 1;
        self.machines[clone].files = files;
        self.restart(clone);
        clone
    }

    /// Restarts a machine with new keys and its other state files.
    pub(crate) fn restart_as(&mut self, at: usize, identity: Identity, network: &Network) {
        let machine = &mut self.machines[at];
        machine.identity = identity;
        machine
            .files
            .insert(StateFile::Network, network.encode().to_vec());
        machine.files.remove(&StateFile::Invites);
        self.restart(at);
    }

    /// Moves a machine to another address. A running machine notices that; its peers still have the
    /// old address.
    pub(crate) fn carry(&mut self, at: usize, host: usize) {
        self.machines[at].remote = underlay(host);
        let candidates: Vec<_> = self.machines[at].remote.candidate().into_iter().collect();
        if self.machines[at].is_up {
            self.command(at, |node, now| {
                node.peering_mut().handle_candidates(candidates, now)
            });
        }
    }

    /// Replaces a machine's credentials with those of another machine, from its next start on.
    pub(crate) fn show_credentials_of(&mut self, at: usize, other: usize) {
        self.machines[at].files.remove(&StateFile::Records);
        self.machines[at].network.chain = self.machines[other].network.chain.clone();
    }

    /// Invites a new machine and waits until it has joined. Returns its position.
    pub(crate) fn enrol(&mut self, name: &str) -> usize {
        self.enrol_within(name, Duration::from_secs(1))
    }

    pub(crate) fn enrol_within(&mut self, name: &str, patience: Duration) -> usize {
        let invite = self.invite(0, &any_member());
        let applicant = self.apply(&invite, name);
        self.run(patience);
        self.move_in(applicant)
    }

    /// Enrols a machine as an admin and returns its position.
    pub(crate) fn enrol_admin(&mut self, name: &str) -> usize {
        let invite = self.invite(
            0,
            &InviteRequest {
                role: InviteRole::Admin,
                ..any_member()
            },
        );
        let applicant = self.apply(&invite, name);
        self.run(Duration::from_secs(1));
        let at = self.move_in(applicant);

        // It is an admin once it has received its grant.
        self.run(Duration::from_secs(1));
        at
    }

    /// Lets the writes succeed that a machine has begun while its disk delayed them.
    pub(crate) fn finish_writes(&mut self, at: usize) {
        for (ticket, file, offset, bytes) in std::mem::take(&mut self.machines[at].held_writes) {
            let written = self.machines[at].write(file, offset, &bytes);
            self.command(at, |node, now| node.handle_persisted(ticket, written, now));
        }
    }

    pub(crate) fn invite(&mut self, at: usize, request: &InviteRequest) -> Invite {
        self.command(at, |node, now| node.membership_mut().invite(request, now))
            .unwrap()
    }

    /// Starts the enrolment of a new machine. Returns its position among the applicants.
    pub(crate) fn apply(&mut self, invite: &Invite, name: &str) -> usize {
        let n = self.applicants.len() as u8 + 10;
        self.apply_as(Identity::generate([n; 32]), invite, name, false)
    }

    /// Like [`Lab::apply`], with given keys. The joiner may insist on its name.
    pub(crate) fn apply_as(
        &mut self,
        identity: Identity,
        invite: &Invite,
        name: &str,
        requires_exact_name: bool,
    ) -> usize {
        let n = self.applicants.len() + 10;
        let name: Name = name.parse().unwrap();
        let joiner = Joiner::new(
            invite.clone(),
            identity.clone(),
            name,
            requires_exact_name,
            [n as u8 + 100; 32],
            self.now,
        );
        let remote = underlay(n);
        let outcome = None;
        let dht = vec![];
        let deadline = self.now;
        self.applicants.push(Applicant {
            outcome,
            remote,
            joiner,
            dht,
            prompts: vec![],
            identity,
            deadline,
        });
        self.poll_applicant(n - 10);
        n - 10
    }

    /// Passes an input to an applicant, and carries out its outputs.
    pub(crate) fn ask_applicant<R>(
        &mut self,
        at: usize,
        tell: impl FnOnce(&mut Joiner, Instant) -> R,
    ) -> R {
        let result = tell(&mut self.applicants[at].joiner, self.now);
        self.poll_applicant(at);
        result
    }

    pub(crate) fn identity_of(&self, applicant: usize) -> Identity {
        self.applicants[applicant].identity.clone()
    }

    /// Starts a node for an accepted applicant. Returns its position among the machines.
    pub(crate) fn move_in(&mut self, applicant: usize) -> usize {
        let Applicant {
            outcome,
            identity,
            remote,
            ..
        } = &mut self.applicants[applicant];
        let (network, contacts) = outcome
            .clone()
            .expect("the joiner must have an answer")
            .expect("the joiner must be accepted");
        let identity = identity.clone();
        let remote = *remote;
        self.add(identity, network, remote, &contacts);
        self.machines.len() - 1
    }

    /// The refusal that an applicant got.
    pub(crate) fn refusal_of(&self, applicant: usize) -> JoinError {
        match &self.applicants[applicant].outcome {
            Some(Err(error)) => *error,
            Some(Ok(_)) => panic!("the joiner must be refused"),
            None => panic!("the joiner must have an outcome"),
        }
    }

    /// Runs a command on a node.
    pub(crate) fn command<R>(
        &mut self,
        at: usize,
        wish: impl FnOnce(&mut Node, Instant) -> R,
    ) -> R {
        let result = wish(&mut self.machines[at].node, self.now);
        self.poll(at);
        result
    }

    pub(crate) fn view(&self, at: usize) -> View {
        self.machines[at].node.status(self.now)
    }

    /// The problems of a machine, in words.
    pub(crate) fn problems(&self, at: usize) -> Vec<String> {
        self.view(at)
            .problems
            .iter()
            .map(ToString::to_string)
            .collect()
    }

    pub(crate) fn id(&self, at: usize) -> NodeId {
        self.machines[at].identity.node()
    }

    /// How machine `at` sees machine `other`.
    pub(crate) fn peer(&self, at: usize, other: usize) -> Option<PeerView> {
        let id = self.id(other);
        self.view(at).peers.into_iter().find(|peer| peer.node == id)
    }

    pub(crate) fn connected(&self, at: usize, other: usize) -> bool {
        self.peer(at, other)
            .is_some_and(|peer| peer.state == PeerState::Connected)
    }

    /// IPv4 and IPv6 mesh address.
    pub(crate) fn mesh(&self, at: usize) -> [IpAddr; 2] {
        let claims = self.view(at).own;
        [IpAddr::V4(claims.ipv4.addr()), IpAddr::V6(claims.ipv6())]
    }

    pub(crate) fn drops(&self, at: usize, reason: DropReason) -> u64 {
        self.machines[at].node.drops().of(reason)
    }

    /// The session with which `at` encrypts packets for `other`.
    pub(crate) fn session(
        &self,
        at: usize,
        other: usize,
    ) -> Option<Arc<fastpath::session::Session>> {
        let tables = &self.machines[at].tables;
        let position = tables.routes.table.lookup(self.mesh(other)[1])?;
        tables.peer(position)?.session.clone()
    }

    /// The session for control messages, which needs no post-quantum secret.
    pub(crate) fn control_session(
        &self,
        at: usize,
        other: usize,
    ) -> Arc<fastpath::session::Session> {
        let peer = self.machines[at]
            .node
            .components()
            .peering
            .peers()
            .get(&self.id(other));
        fixture::session(peer.unwrap()).unwrap()
    }

    /// Sends an IPv4 packet from a local program of one machine to another machine.
    pub(crate) fn send(&mut self, from: usize, to: usize, payload: &[u8]) -> Outbound {
        let packet = packet(self.mesh(from)[0], self.mesh(to)[0], payload);
        let outcome = self.outbound(from, &packet);
        self.poll(from);
        outcome
    }

    /// Payloads of the packets that have come out of a machine's TUN, which is empty afterwards.
    pub(crate) fn received(&mut self, at: usize) -> Vec<Vec<u8>> {
        let header = |packet: &Vec<u8>| if packet[0] >> 4 == 4 { 20 } else { 40 };
        self.machines[at]
            .tun
            .drain(..)
            .map(|packet| packet[header(&packet)..].to_vec())
            .collect()
    }
}
