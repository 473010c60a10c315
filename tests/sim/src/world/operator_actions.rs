//! The actions of users and operators: set up, start, stop and move machines, send packets, and
//! give commands.

use super::World;
use crate::machine::{Joining, Machine, MachineState, Up};
use crate::packets::Sent;
use crate::underlay::Realm;
use node::limits::JOINER_DHT_AFTER;
use node::state::StateFile;
use node::{
    Carriers, CommandError, Identity, InviteRequest, Joiner, Node, Params, Remote, SocketId, View,
};
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::{Duration, Instant};
use wire::{Invite, Name, NodeId};

/// The IP version of an inner packet.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Family {
    /// IPv4.
    V4,
    /// IPv6.
    V6,
}

/// A request for an invite that admits one member with any name and address within an hour.
#[must_use]
pub fn any_member() -> InviteRequest {
    InviteRequest::for_one_machine(Duration::from_secs(3600))
}

fn family_of(address: IpAddr) -> Family {
    if address.is_ipv4() {
        Family::V4
    } else {
        Family::V6
    }
}

impl World {
    /// Adds a machine on the internet and returns its number. It is off.
    pub fn add_machine(&mut self, name: Name, addresses: Vec<SocketAddr>) -> usize {
        self.add_machine_in(Realm::INTERNET, name, addresses)
    }

    /// Adds a machine to a network segment and returns its number. It is off.
    pub fn add_machine_in(
        &mut self,
        realm: Realm,
        name: Name,
        addresses: Vec<SocketAddr>,
    ) -> usize {
        let identity = Identity::generate(self.random.bytes());
        self.add_machine_as(identity, realm, name, addresses)
    }

    /// Like [`World::add_machine_in`], with given keys.
    pub fn add_machine_as(
        &mut self,
        identity: Identity,
        realm: Realm,
        name: Name,
        addresses: Vec<SocketAddr>,
    ) -> usize {
        self.secrets
            .add("a node's signing key", &identity.signing.to_bytes());
        self.secrets
            .add("a node's Noise key", &identity.noise.to_bytes());
        let canary = self.packets.canary();
        self.secrets.add("an inner packet", &canary);
        self.machines
            .push(Machine::new(name, identity, realm, addresses));
        self.underlay.handle_change();
        self.machines.len() - 1
    }

    /// Creates a network on a machine and starts its Node.
    ///
    /// # Panics
    /// If `range` is not a valid IPv4 range.
    pub fn found(&mut self, machine: usize, range: &str) {
        self.found_network(machine, range, false);
    }

    /// Like [`World::found`], for an open network.
    pub fn found_open(&mut self, machine: usize, range: &str) {
        self.found_network(machine, range, true);
    }

    fn found_network(&mut self, machine: usize, range: &str, is_open: bool) {
        let found = if is_open {
            node::found_open
        } else {
            node::found
        };
        let unix_s = self.unix_s(machine);
        let seed = self.random.bytes();
        let founder = &mut self.machines[machine];
        let home = "home".parse().expect("the name is a valid label");
        let range = range.parse().expect("the literal is an IPv4 range");
        let network = found(
            home,
            founder.name.clone(),
            range,
            &founder.identity,
            unix_s,
            seed,
        );
        self.secrets
            .add("the network secret", network.secrets.current().bytes());
        if let Some(root) = &network.root {
            self.secrets.add("the root key", &root.to_bytes());
        }
        founder.write_membership(&network, &vec![]);
        self.start(machine);
    }

    /// Starts the daemon of an enrolled machine from the files on its disk.
    pub fn start(&mut self, machine: usize) {
        self.start_node(machine, None, |_| {});
    }

    /// Like [`World::start`], for a modified daemon that changes what it has read.
    pub fn start_modified(&mut self, machine: usize, modify: impl FnOnce(&mut Params)) {
        self.start_node(machine, None, modify);
    }

    /// `punched` is the issuer, and the path to it that the enrolment has just opened.
    pub(super) fn start_node(
        &mut self,
        machine: usize,
        punched: Option<(NodeId, Remote)>,
        modify: impl FnOnce(&mut Params),
    ) {
        if self.is_up(machine) || !self.machines[machine].is_enrolled() {
            return;
        }
        let unix_s = self.unix_s(machine);
        let seed = self.random.bytes();
        let now = self.now();
        let started = &mut self.machines[machine];
        started.incarnation += 1;
        started.wake = None;
        let is_kept = |id: &SocketId| matches!(punched, Some((_, Remote::Udp { socket, .. })) if socket == *id);
        started.sockets.retain(|id, _| is_kept(id));
        started.disk.pending.clear();
        started.disk.went_well.clear();
        started.believed.clone_from(&started.addresses);
        let candidates = started.candidates();
        let mut params = started.params(seed, unix_s);
        modify(&mut params);
        let mut node = Node::new(params, now);
        node.peering_mut().handle_sources(started.sources());
        node.peering_mut().handle_candidates(candidates, now);
        if self.mainline.is_some() {
            let carriers = Carriers {
                lan: false,
                dht: true,
            };
            node.peering_mut().handle_carriers(carriers, now);
        }
        if let Some((issuer, path)) = punched {
            node.peering_mut().handle_enrolment_path(issuer, path, now);
        }
        node.peering_mut().handle_shaping(node::ShapingParams {
            is_enabled: self.shapes,
            uplinks: vec![],
        });
        let tables = node.snapshot();
        let drops = node.drops();
        let shaper = fastpath::Shaper::several(1, &drops, now)
            .next()
            .expect("there is one");
        started.state = MachineState::Up(Box::new(Up {
            node,
            tables,
            drops,
            shaper,
            staged: 0,
        }));
        self.trace.note(self.at, machine, "starts", &[]);
        self.start_dht(machine);
        self.drive(machine);
    }

    /// Makes a machine's wall clock wrong by this many seconds.
    pub fn set_clock(&mut self, machine: usize, ahead_s: i64) {
        self.trace.note(
            self.at,
            machine,
            &format!("has a clock that is {ahead_s} s ahead"),
            &[],
        );
        self.machines[machine].clock_ahead_s = ahead_s;
        let unix_s = self.unix_s(machine);
        let now = self.now();
        if let Some(up) = self.machines[machine].up() {
            up.node.handle_wall_clock(unix_s, now);
            self.drive(machine);
        }
    }

    /// Kills the daemon without notice, and aborts all unfinished writes.
    pub fn kill(&mut self, machine: usize) {
        self.trace.note(self.at, machine, "is killed", &[]);
        let killed = &mut self.machines[machine];
        killed.incarnation += 1;
        killed.state = MachineState::Off;
        killed.wake = None;
        killed.dht = None;
        killed.sockets.clear();
        killed.found.clear();
        killed.disk.pending.clear();
    }

    /// Stops the daemon, like `hopmesh down`.
    pub fn stop(&mut self, machine: usize) {
        let now = self.now();
        if let Some(up) = self.machines[machine].up() {
            up.node.close(now);
            self.flush(machine, StateFile::Records);
        }
        self.kill(machine);
    }

    /// Closes a machine's lid: it does nothing and receives nothing until [`World::resume`].
    pub fn suspend(&mut self, machine: usize) {
        self.trace.note(self.at, machine, "is suspended", &[]);
        self.machines[machine].is_suspended = true;
    }

    /// Tells a machine's Node that it has slept.
    pub fn resume(&mut self, machine: usize) {
        let (unix_s, now) = (self.unix_s(machine), self.now());
        self.machines[machine].is_suspended = false;
        if let Some(up) = self.machines[machine].up() {
            up.node.handle_wall_clock(unix_s, now);
            up.node.handle_resume(now);
            self.drive(machine);
        }
    }

    /// Changes the underlay addresses of a machine. If its daemon does not notice, a NAT has
    /// assigned another port.
    pub fn roam(&mut self, machine: usize, addresses: Vec<SocketAddr>, notices: bool) {
        self.trace
            .note(self.at, machine, &format!("roams to {addresses:?}"), &[]);
        let now = self.now();
        self.underlay.handle_change();
        let roamed = &mut self.machines[machine];
        roamed.addresses = addresses;
        if notices {
            roamed.believed.clone_from(&roamed.addresses);
            let (sources, candidates) = (roamed.sources(), roamed.candidates());
            if let Some(up) = roamed.up() {
                up.node.peering_mut().handle_sources(sources);
                up.node.peering_mut().handle_candidates(candidates, now);
            }
            self.drive(machine);
        }
    }

    /// Moves a machine to another segment with new addresses. Its daemon notices.
    pub fn carry_to(&mut self, machine: usize, realm: Realm, addresses: Vec<SocketAddr>) {
        self.machines[machine].realm = realm;
        self.roam(machine, addresses, true);
    }

    /// Runs a command on the Node of a machine; `None` if it does not run.
    pub fn command<T>(
        &mut self,
        machine: usize,
        command: impl FnOnce(&mut Node, Instant) -> Result<T, CommandError>,
    ) -> Option<Result<T, CommandError>> {
        let now = self.now();
        let result = command(&mut self.machines[machine].up()?.node, now);
        let what = result
            .as_ref()
            .err()
            .map_or("obeys".to_owned(), |error| format!("says: {error}"));
        self.trace.note(self.at, machine, &what, &[]);
        self.drive(machine);
        Some(result)
    }

    /// Dismisses all decisions that do not hold. A member only ends its own holds.
    pub fn dismiss(&mut self, machine: usize) {
        self.audit.handle_release(machine);
        self.command(machine, |node, now| node.membership_mut().dismiss(&[], now));
    }

    /// Creates an invite and saves it before returning it. Returns `None` if the machine is not an
    /// admin or cannot write.
    pub fn invite(&mut self, machine: usize, request: &InviteRequest) -> Option<Invite> {
        self.machines[machine].up()?.node.take_unsaved();
        let invite = self
            .command(machine, |node, now| {
                node.membership_mut().invite(request, now)
            })?
            .ok()?;
        let is_written = self.flush(machine, StateFile::Invites);
        if self.machines[machine].up()?.node.take_unsaved() || !is_written {
            self.machines[machine]
                .up()?
                .node
                .membership_mut()
                .forget_invite(&invite.id);
            self.drive(machine);
            return None;
        }
        self.secrets.add("an invite's secret", &*invite.secret);
        Some(invite)
    }

    /// Starts to enrol a machine that is off.
    pub fn join(&mut self, machine: usize, invite: &Invite) {
        self.start_joiner(machine, invite, true);
    }

    /// Like [`World::join`], but the machine is off again when it has its credentials.
    pub fn enrol(&mut self, machine: usize, invite: &Invite) {
        self.start_joiner(machine, invite, false);
    }

    fn start_joiner(&mut self, machine: usize, invite: &Invite, starts_node: bool) {
        let seed = self.random.bytes();
        let now = self.now();
        let joiner = &mut self.machines[machine];
        let identity = joiner.identity.clone();
        let name = joiner.name.clone();
        let state = Joiner::new(
            invite.clone(),
            identity,
            name,
            joiner.requires_name,
            seed,
            now,
        );
        joiner.incarnation += 1;
        joiner.wake = None;
        joiner.joined = None;
        joiner.state = MachineState::Joining(Box::new(Joining {
            joiner: state,
            invite: invite.clone(),
            starts_node,
            dht_at: self.mainline.as_ref().map(|_| now + JOINER_DHT_AFTER),
        }));
        self.trace.note(self.at, machine, "wants to join", &[]);
        self.drive(machine);
    }

    /// The status of a machine's Node; `None` if it does not run.
    #[must_use]
    pub fn view(&self, machine: usize) -> Option<View> {
        self.machines[machine]
            .node()
            .map(|node| node.status(self.now()))
    }

    #[must_use]
    pub fn mesh_address(&self, machine: usize, family: Family) -> Option<IpAddr> {
        let own = self.machines[machine].node()?.membership().claims();
        Some(match family {
            Family::V4 => IpAddr::V4(own.ipv4.addr()),
            Family::V6 => IpAddr::V6(own.ipv6()),
        })
    }

    /// Sends an inner packet from one machine to another. Returns its number.
    pub fn send(&mut self, from: usize, to: usize, family: Family) -> Option<usize> {
        self.send_packet(from, to, family, false)
    }

    /// Like [`World::send`], for a TCP segment. All segments between two addresses belong to one
    /// flow.
    pub fn send_segment(&mut self, from: usize, to: usize, family: Family) -> Option<usize> {
        self.send_packet(from, to, family, true)
    }

    fn send_packet(
        &mut self,
        from: usize,
        to: usize,
        family: Family,
        is_tcp: bool,
    ) -> Option<usize> {
        let source = self.mesh_address(from, family)?;
        let destination = self.mesh_address(to, family)?;
        let number = self.enter(from, to, source, destination, false, is_tcp);
        let packet = self.packets.get(number).bytes.clone();
        self.outbound(from, packet);
        self.drive(from);
        Some(number)
    }

    /// A malicious member sends a packet with a forged source address. Returns its number.
    pub fn spoof(&mut self, from: usize, to: usize, source: IpAddr) -> Option<usize> {
        let destination = self.mesh_address(to, family_of(source))?;
        self.lie(from, to, source, destination)
    }

    /// A malicious member sends a packet with a destination address that the receiver does not own.
    /// Returns its number.
    pub fn misdirect(&mut self, from: usize, to: usize, destination: IpAddr) -> Option<usize> {
        let source = self.mesh_address(from, family_of(destination))?;
        self.lie(from, to, source, destination)
    }

    fn lie(
        &mut self,
        from: usize,
        to: usize,
        source: IpAddr,
        destination: IpAddr,
    ) -> Option<usize> {
        let receiver = self.mesh_address(to, family_of(destination))?;
        let number = self.enter(from, to, source, destination, true, false);
        let packet = self.packets.get(number).bytes.clone();
        let up = self.machines[from].up()?;
        let lies = Arc::new(up.tables.with_spoofed_route(source, destination, receiver));
        let truth = std::mem::replace(&mut up.tables, lies);
        self.outbound(from, packet);
        if let Some(up) = self.machines[from].up() {
            up.tables = truth;
        }
        self.drive(from);
        Some(number)
    }

    fn enter(
        &mut self,
        from: usize,
        to: usize,
        source: IpAddr,
        destination: IpAddr,
        is_spoofed: bool,
        is_tcp: bool,
    ) -> usize {
        let length = self.random.below(200);
        let filling = self.random.vector(length);
        let at = self.at;
        let sent = Sent {
            from,
            to,
            source,
            destination,
            at,
            is_spoofed,
            arrived: None,
            refused: false,
            bytes: vec![],
        };
        self.packets.enter(sent, is_tcp, &filling)
    }

    /// Delivers a datagram from any address to a machine, at once.
    pub fn inject(&mut self, machine: usize, from: Remote, bytes: Vec<u8>) {
        self.trace
            .note(self.at, machine, "gets a stranger's", &bytes);
        self.arrive(machine, from, bytes, false);
    }

    /// A random recent datagram: source, destination and content.
    pub fn overheard(&mut self) -> Option<(SocketAddr, SocketAddr, Vec<u8>)> {
        if self.overheard.is_empty() {
            return None;
        }
        let at = self.random.below(self.overheard.len());
        Some(self.overheard[at].clone())
    }

    /// The machine that runs a node.
    #[must_use]
    pub fn machine_of(&self, node: &NodeId) -> Option<usize> {
        self.machines
            .iter()
            .position(|machine| machine.id() == *node)
    }
}
