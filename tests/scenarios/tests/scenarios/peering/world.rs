//! Machines that consist of peering only, and the network between them. The outputs are carried out
//! as by a Node whose records reach all others at once.

use crate::tests::lab::{admission, ledger_of, params_of};
use crate::{Output, Params};
use directory::Directory;
use fastpath;
use fastpath::{Inbound, SlowInput, Tables};
use keys::{Identity, Random};
use ledger::StoredLedger;
use membership::state::Network;
use membership::{Membership, found};
use naming::{ExitParams, Naming};
use nat::{Remote, SocketId};
use overlay::{Context, Peer, Peering, PeeringOutput, Roster, Transport, handle_cookie_reply};
use registry::Zone;
use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::time::{Duration, Instant};
use wire::control::Message;
use wire::datagram::Datagram;
use wire::{Candidate, Claims, NodeId, Roles, cbor};

const UNIX_S: u64 = 1_800_000_000;
const LATENCY: Duration = Duration::from_millis(10);
/// Port of the main socket. The other sockets have the next ones.
const PORT: u16 = 7000;
/// Each machine is in another network.
const ADDRESSES: [[u8; 4]; 3] = [[198, 51, 100, 1], [203, 0, 113, 1], [192, 0, 2, 1]];

pub(super) struct Machine {
    pub(super) id: NodeId,
    pub(super) peering: Peering,
    pub(super) transport: Transport,
    /// Outputs that are not carried out here, since they were last checked.
    pub(super) outputs: Vec<PeeringOutput>,
    pub(super) membership: Membership,
    identity: Identity,
    directory: Directory,
    naming: Naming,
    random: Random,
    tables: Tables,
    ip: IpAddr,
}

struct Flight {
    from: SocketAddr,
    to: SocketAddr,
    bytes: Vec<u8>,
}

pub(super) struct World {
    pub(super) now: Instant,
    pub(super) machines: Vec<Machine>,
    /// Pairs of machines whose datagrams to each other are lost.
    pub(super) apart: Vec<[usize; 2]>,
    /// Every datagram that was sent.
    pub(super) sent: Vec<Vec<u8>>,
    flights: BTreeMap<(Instant, usize), Flight>,
}

/// The membership of a machine that the founder has admitted.
fn network_of(founder: &Network, admin: &Identity, identity: &Identity, number: u8) -> Network {
    let claims = Claims {
        node: identity.node(),
        noise_key: identity.noise_key(),
        name: format!("m{number}").parse().unwrap(),
        ipv4: format!("10.7.0.{number}/24").parse().unwrap(),
        roles: Roles::default(),
        ..founder.chain.claims().clone()
    };
    let chain = founder
        .chain
        .extend(claims, identity.binding(&founder.id()), &admin.signing)
        .unwrap();
    Network {
        chain,
        root: None,
        ..founder.clone()
    }
}

impl Machine {
    fn new(
        identity: Identity,
        network: &Network,
        ledger: StoredLedger,
        ip: IpAddr,
        now: Instant,
    ) -> Self {
        let mut random = Random::new([identity.node().0[0]; 32]);
        let params = Params {
            ledger,
            ..params_of(&identity, network, &BTreeMap::new(), UNIX_S)
        };
        let mut peering = Peering::new(&params, &mut random, now);
        let membership = Membership::new(&params, &mut random, now);
        let mut transport = Transport::default();
        let zone = Zone::empty(network.name.clone(), identity.node());
        Self {
            id: identity.node(),
            tables: peering.tables(Default::default(), &membership, &mut transport),
            peering,
            transport,
            outputs: vec![],
            membership,
            directory: Directory::new(&identity, 100, vec![], &mut random, now),
            naming: Naming::new(zone, vec![], vec![], ExitParams::default(), now),
            identity,
            random,
            ip,
        }
    }
}

impl World {
    /// Creates `count` machines that know each other and have not sent anything yet.
    pub(super) fn new(count: usize) -> Self {
        #[expect(
            clippy::disallowed_methods,
            reason = "virtual time counts from any instant"
        )]
        let now = Instant::now();
        let identities = [1, 2, 3].map(|seed| Identity::generate([seed; 32]));
        let name = "home".parse().unwrap();
        let range = "10.7.0.0/24".parse().unwrap();
        let founder = found(
            name,
            "m1".parse().unwrap(),
            range,
            &identities[0],
            UNIX_S,
            [9; 32],
        );
        let mut world = Self {
            now,
            machines: vec![],
            apart: vec![],
            sent: vec![],
            flights: BTreeMap::new(),
        };
        let mut networks = vec![founder.clone()];
        for (identity, number) in identities[1..count].iter().zip(2..) {
            networks.push(network_of(&founder, &identities[0], identity, number));
        }
        let ledger = ledger_of(
            &founder,
            networks[1..].iter().map(|it| admission(&it.chain)),
        );
        for (at, (identity, network)) in identities.iter().zip(&networks).enumerate() {
            world.machines.push(Machine::new(
                identity.clone(),
                network,
                ledger.clone(),
                ADDRESSES[at].into(),
                now,
            ));
        }
        for at in 0..count {
            let own = Candidate::new((world.machines[at].ip, PORT).into()).unwrap();
            world.enter(at, |peering, context, now| {
                peering.handle_candidates(vec![own], context, now)
            });
            for other in (0..count).filter(|other| *other != at) {
                world.introduce(at, other);
            }
            world.machines[at].outputs.clear();
        }
        world
    }

    /// Lets the founder revoke a machine, and no other one learn of it.
    pub(super) fn revoke(&mut self, at: usize) {
        let node = self.machines[at].id;
        let founder = &mut self.machines[0];
        let network = &founder.membership.members().network;
        let params = Params {
            ledger: ledger_of(
                network,
                [ledger::Decision::Revoke {
                    machine: node,
                    node,
                }],
            ),
            ..params_of(&founder.identity, network, &BTreeMap::new(), UNIX_S)
        };
        founder.membership = Membership::new(&params, &mut founder.random, self.now);
    }

    /// Gives a machine the member record of another.
    fn introduce(&mut self, at: usize, other: usize) {
        let other = &self.machines[other];
        let chain = other.membership.members().credential().clone();
        let ip = other.ip;
        let node = chain.claims().node;
        self.machines[at].membership.handle_credential(chain);
        let candidates = [Candidate::new((ip, PORT).into()).unwrap()];
        self.enter(at, |peering, context, now| {
            peering.roster.handle_demand(node, context, now);
            Roster::handle_announcement(node, &candidates, context, now);
        });
    }

    /// Passes an input to a machine, and carries out the outputs.
    pub(super) fn enter<T>(
        &mut self,
        at: usize,
        input: impl FnOnce(&mut Peering, &mut Context<'_>, Instant) -> T,
    ) -> T {
        let machine = &mut self.machines[at];
        let mut context = Context {
            own: machine.id,
            identity: &machine.identity,
            members: machine.membership.members(),
            membership: &machine.membership,
            directory: &machine.directory,
            naming: &machine.naming,
            network_s: UNIX_S,
            system_s: UNIX_S,
            random: &mut machine.random,
            transport: &mut machine.transport,
        };
        let result = input(&mut machine.peering, &mut context, self.now);
        let outputs: Vec<_> = std::iter::from_fn(|| machine.transport.poll_output()).collect();
        machine.tables = machine.peering.tables(
            Default::default(),
            &machine.membership,
            &mut machine.transport,
        );
        for output in outputs {
            self.carry_out(at, output);
        }
        result
    }

    fn carry_out(&mut self, at: usize, output: PeeringOutput) {
        match output {
            PeeringOutput::External(
                Output::Io(Io::Transmit { remote, bytes, .. })
                | Output::Io(Io::TransmitWhole { remote, bytes, .. }),
            ) => self.fly(at, remote, bytes),
            PeeringOutput::Credential(chain) => {
                self.machines[at].membership.handle_credential(*chain);
            }
            PeeringOutput::LinkState(state) => {
                let node = self.machines[at].id;
                for other in 0..self.machines.len() {
                    let state = state.clone();
                    self.enter(other, |peering, context, now| {
                        peering.link_states.handle_state(node, state, context, now)
                    });
                }
            }
            PeeringOutput::Added(_) => self.machines[at]
                .peering
                .connections
                .handle_change(self.now),
            PeeringOutput::TablesChanged
            | PeeringOutput::Locate { .. }
            | PeeringOutput::PeersChanged
            | PeeringOutput::NeedSession(_)
            | PeeringOutput::PublishTables => {}
            PeeringOutput::External(_)
            | PeeringOutput::Dropped(_)
            | PeeringOutput::Retry { .. }
            | PeeringOutput::Removed(_)
            | PeeringOutput::Established { .. }
            | PeeringOutput::Ready(_)
            | PeeringOutput::Moved(..)
            | PeeringOutput::Suspect(_)
            | PeeringOutput::Lost(_)
            | PeeringOutput::Disconnected(_)
            | PeeringOutput::RefusedBy(..)
            | PeeringOutput::RefusedCredential(_)
            | PeeringOutput::Hearing(_)
            | PeeringOutput::Duplicate
            | PeeringOutput::AddressesChanged
            | PeeringOutput::Ipv6Changed => self.machines[at].outputs.push(output),
        }
    }

    fn fly(&mut self, at: usize, remote: Remote, bytes: Vec<u8>) {
        let Remote::Udp {
            socket,
            address: to,
        } = remote
        else {
            panic!("not sent by a host: {remote:?}")
        };
        let from = SocketAddr::new(self.machines[at].ip, PORT + socket.0);
        self.sent.push(bytes.clone());
        self.flights.insert(
            (self.now + LATENCY, self.sent.len()),
            Flight { from, to, bytes },
        );
    }

    fn arrive(&mut self, flight: Flight) {
        let machine = |address: SocketAddr| self.machines.iter().position(|m| m.ip == address.ip());
        let (Some(from), Some(at)) = (machine(flight.from), machine(flight.to)) else {
            return;
        };
        if self
            .apart
            .iter()
            .any(|pair| pair.contains(&from) && pair.contains(&at))
        {
            return;
        }
        let remote = Remote::Udp {
            socket: SocketId(flight.to.port() - PORT),
            address: flight.from,
        };
        let mut bytes = flight.bytes;
        if let Some(response) = nat::stun::bare_response(&bytes) {
            return self.fly(at, remote, response);
        }
        match fastpath::inbound(&self.machines[at].tables, &mut bytes, remote) {
            Inbound::Slow(input, remote) => self.handle(at, input, remote),
            Inbound::Forward(to, _) => self.fly(at, to, bytes),
            Inbound::Answer(bytes) => self.fly(at, remote, bytes),
            Inbound::Drop(_) => {}
            Inbound::Packet(..)
            | Inbound::Fragment(..)
            | Inbound::Shaped(..)
            | Inbound::WireGuard => {
                panic!("no machine in this test sends packets")
            }
        }
    }

    fn handle(&mut self, at: usize, input: SlowInput, remote: Remote) {
        match input {
            SlowInput::Datagram(bytes) => self.handle_datagram(at, &bytes, remote),
            SlowInput::Control { session, message } => {
                let node = self.enter(at, |peering, context, now| {
                    peering.session_used(session, remote, context, now)
                });
                if let Some(node) = node {
                    self.handle_message(at, node, cbor::decode(&message).unwrap(), remote);
                }
            }
            SlowInput::Stalled { .. } => panic!("no machine here shapes"),
            SlowInput::Notice { session } => {
                self.enter(at, |peering, context, now| {
                    peering.session_used(session, remote, context, now)
                });
            }
            SlowInput::Answer(bytes) => self.enter(at, |_, context, _| {
                context.transport.transmit(remote, bytes)
            }),
            SlowInput::Rejected { .. } | SlowInput::HopBudgetExhausted => {
                self.enter(at, |peering, _, now| peering.relay.refill_budgets(now))
            }
            SlowInput::ExitBudgetExhausted { .. } => panic!("no machine in this test is an exit"),
        }
    }

    /// Passes a datagram that a worker has admitted to a machine.
    pub(super) fn handle_datagram(&mut self, at: usize, bytes: &[u8], remote: Remote) {
        match Datagram::parse(bytes) {
            Some(Datagram::Initiation(initiation)) => self.enter(at, |peering, context, now| {
                let Peering {
                    responder,
                    roster,
                    sessions,
                    ..
                } = peering;
                responder.handle_initiation(&initiation, remote, roster, sessions, context, now);
            }),
            Some(Datagram::Response(response)) => {
                let answered = self.enter(at, |peering, context, now| {
                    peering.handle_response(&response, remote, context, now)
                });
                if let Some(answered) = answered {
                    self.enter(at, |peering, context, now| {
                        peering.finish_handshake(answered, context, now)
                    });
                }
            }
            Some(Datagram::CookieReply(reply)) => {
                self.enter(at, |peering, context, now| {
                    handle_cookie_reply(&reply, remote, &peering.sessions, context.transport, now)
                });
            }
            Some(_) => panic!("no machine in this test sends this input"),
            None => self.enter(at, |peering, context, now| {
                peering.handle_knock_answer(bytes, remote, context, now)
            }),
        }
    }

    fn handle_message(&mut self, at: usize, node: NodeId, message: Message, remote: Remote) {
        self.enter(at, |peering, context, now| {
            if let Message::Ping { token, .. } = message {
                peering.handle_ping(node, token, remote, context, now);
            } else if let Message::Pong {
                token, observed, ..
            } = message
            {
                if peering.handle_pong(node, token, remote, observed, context, now) {
                    peering.handle_answer_on_path(node, token, remote, context.transport, now);
                }
            } else {
                peering.handle_message(node, message, remote, context, now);
            }
        });
    }

    /// Advances virtual time, and runs all events that become due.
    pub(super) fn run(&mut self, duration: Duration) {
        let end = self.now + duration;
        loop {
            let deadline = (0..self.machines.len())
                .map(|at| self.poll(at))
                .min()
                .unwrap();
            let arrival = self.flights.keys().next().map_or(end, |(at, _)| *at);
            let next = deadline.min(arrival);
            if next >= end {
                break;
            }
            self.now = next;
            while let Some(entry) = self
                .flights
                .first_entry()
                .filter(|entry| entry.key().0 <= next)
            {
                let flight = entry.remove();
                self.arrive(flight);
            }
        }
        self.now = end;
    }

    /// Does what is due on a machine, and returns its next deadline.
    fn poll(&mut self, at: usize) -> Instant {
        for _ in 0..100 {
            while self.enter(at, |peering, context, now| {
                peering.handle_timeout(context, now)
            }) {}
            let deadline = self.enter(at, |peering, context, now| peering.deadline(context, now));
            let review = self.now + membership::limits::REVIEW_INTERVAL;
            let deadline = deadline.map_or(review, |(at, _)| at.min(review));
            if deadline > self.now {
                return deadline;
            }
        }
        panic!("machine {at} is always busy");
    }

    /// How machine `at` sees machine `other`.
    pub(super) fn peer(&self, at: usize, other: usize) -> &Peer {
        self.machines[at]
            .transport
            .peers
            .get(&self.machines[other].id)
            .unwrap()
    }

    /// Whether a machine has produced a matching output since the last check. Clears its outputs.
    pub(super) fn had(&mut self, at: usize, is_it: impl Fn(&PeeringOutput) -> bool) -> bool {
        std::mem::take(&mut self.machines[at].outputs)
            .iter()
            .any(is_it)
    }
}
