//! A visitor and an owner behind models of NATs, with gateways between them, in virtual time.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::ops::Range;
use std::time::{Duration, Instant};

use nat::SocketId;

use super::model::{Kind as NatKind, Nat};
use super::{Facts, GATEWAYS, ID};
use crate::finder::{self, Finder, Purpose};
use crate::limits::{OTHER_PORT, PORT};
use crate::location::Location;
use crate::message::{Kind, Message};
use crate::responder::{self, Responder};
use crate::traversal::{Action, Local, Route};

const DELAY: Duration = Duration::from_millis(10);
const VISITOR: usize = 0;
const OWNER: usize = 1;

pub(super) struct World {
    pub(super) finder: Finder,
    responder: Responder,
    pub(super) owner: Facts,
    pub(super) hosts: [Host; 2],
    /// Whether the gateways answer at another port, which old ones do not.
    pub(super) has_other_port: bool,
    pub(super) loss: Loss,
    /// The datagrams on their way, by arrival and number.
    flights: BTreeMap<(Instant, usize), Flight>,
    /// The times of the visitor's offers.
    pub(super) offers: Vec<Instant>,
    pub(super) survey_answers: usize,
    sent: usize,
    pub(super) now: Instant,
}

/// The datagrams that the internet drops.
pub(super) enum Loss {
    None,
    /// The answers to surveys with these numbers, counted from 0.
    SurveyAnswers(Range<usize>),
    All,
}

pub(super) struct Host {
    ip: IpAddr,
    nat: Nat,
    /// The inner port of each open socket.
    pub(super) sockets: BTreeMap<SocketId, u16>,
    last_port: u16,
}

struct Flight {
    to: usize,
    arrival: Arrival,
    datagram: Vec<u8>,
}

enum Arrival {
    AtPort { from: SocketAddr, port: u16 },
    Relayed(Route),
}

impl World {
    /// `kinds` has the NATs of the visitor and the owner.
    pub(super) fn new(kinds: [NatKind; 2], gateways: usize, seed: u64) -> Self {
        let now = Instant::now();
        let mut hosts = [VISITOR, OWNER].map(|side| Host {
            ip: [20 + side as u8, 0, 0, 1].into(),
            nat: Nat::new(kinds[side], 2 * seed + side as u64),
            sockets: [(SocketId::MAIN, PORT)].into(),
            last_port: 40_000,
        });
        let gateways = GATEWAYS[..gateways].to_vec();
        let reflexive = SocketAddr::new(hosts[OWNER].ip, hosts[OWNER].nat.leave(PORT, gateways[0]));
        let location = Location {
            reflexive: vec![reflexive],
            gateways: gateways.clone(),
            ..Location::default()
        };
        let mut finder = Finder::new(ID, location, Purpose::Visit, seed, now);
        finder.handle_local(Local {
            port: PORT,
            public: vec![],
        });
        Self {
            finder,
            responder: Responder::new(1, !seed),
            owner: Facts {
                gateways,
                reflexive,
                ..Facts::default()
            },
            hosts,
            has_other_port: true,
            loss: Loss::None,
            survey_answers: 0,
            flights: BTreeMap::new(),
            offers: vec![],
            sent: 0,
            now,
        }
    }

    /// Runs until the path is direct, for at most this many seconds. Returns whether it is.
    pub(super) fn becomes_direct(&mut self, seconds: u64) -> bool {
        let end = self.now + Duration::from_secs(seconds);
        while self.now < end && !self.is_direct() {
            self.step();
        }
        self.is_direct()
    }

    /// Runs for this many seconds, during which the path must not change.
    pub(super) fn keep_path(&mut self, seconds: u64) {
        let end = self.now + Duration::from_secs(seconds);
        let path = self.finder.path();
        while self.now < end {
            self.step();
            assert_eq!(self.finder.path(), path, "the path must keep working");
        }
    }

    /// Drops all datagrams for this many seconds.
    pub(super) fn interrupt(&mut self, seconds: u64) {
        let end = self.now + Duration::from_secs(seconds);
        self.loss = Loss::All;
        while self.now < end {
            self.step();
        }
        self.loss = Loss::None;
    }

    /// Replaces the visitor with one that sends nothing.
    pub(super) fn remove_visitor(&mut self) {
        self.finder = Finder::new(ID, Location::default(), Purpose::Visit, 0, self.now);
    }

    fn is_direct(&self) -> bool {
        self.finder
            .path()
            .is_some_and(|path| !path.route.is_relayed())
    }

    fn step(&mut self) {
        let visitor = loop {
            match self.finder.poll_output(self.now) {
                finder::Output::Socket(action) => self.perform(VISITOR, action),
                finder::Output::Dht(_) | finder::Output::Stopped => {}
                finder::Output::Wait(deadline) => break deadline,
            }
        };
        let owner = loop {
            match self.responder.poll_output(self.now) {
                responder::Output::Socket(action) => self.perform(OWNER, action),
                responder::Output::Wait(deadline) => break deadline,
            }
        };
        let timer = owner.map_or(visitor, |owner| owner.min(visitor));
        assert!(timer > self.now, "a deadline must be in the future");
        match self
            .flights
            .first_entry()
            .filter(|entry| entry.key().0 <= timer)
        {
            Some(entry) => {
                self.now = entry.key().0;
                let flight = entry.remove();
                self.deliver(&flight);
            }
            None => self.now = timer,
        }
    }

    fn perform(&mut self, side: usize, action: Action) {
        let host = &mut self.hosts[side];
        match action {
            Action::Open { first, count } => {
                for id in first.0..first.0 + count {
                    host.last_port += 1;
                    assert_eq!(
                        host.sockets.insert(SocketId(id), host.last_port),
                        None,
                        "{id} must be free"
                    );
                }
            }
            Action::Close { first, count } => host
                .sockets
                .retain(|id, _| !(first.0..first.0 + count).contains(&id.0)),
            Action::Send {
                route: Route::Direct { socket, address },
                datagram,
                ttl,
            } => {
                let from = SocketAddr::new(host.ip, host.nat.leave(host.sockets[&socket], address));
                if ttl.is_none() {
                    self.cross_internet(side, from, address, datagram);
                }
            }
            Action::Send {
                route, datagram, ..
            } => {
                if side == VISITOR && datagram[0] == Kind::Offer as u8 {
                    self.offers.push(self.now);
                }
                self.launch(1 - side, Arrival::Relayed(route), datagram);
            }
            Action::Broadcast { .. } | Action::Relay { .. } => {}
        }
    }

    fn cross_internet(&mut self, side: usize, from: SocketAddr, to: SocketAddr, datagram: Vec<u8>) {
        if to.ip() == self.hosts[1 - side].ip {
            return self.launch(
                1 - side,
                Arrival::AtPort {
                    from,
                    port: to.port(),
                },
                datagram,
            );
        }
        assert!(
            GATEWAYS.iter().any(|gateway| gateway.ip() == to.ip()),
            "{to} must not get datagrams"
        );
        let (hello, padding) = Message::decode(&datagram).unwrap();
        let other_port = if self.has_other_port {
            &OTHER_PORT.to_be_bytes()[..padding.len()]
        } else {
            &[]
        };
        let cookie = Message {
            kind: Kind::Cookie,
            address: from,
            ..hello
        }
        .encode(other_port);
        if !padding.is_empty() {
            let number = self.survey_answers;
            self.survey_answers += 1;
            if matches!(&self.loss, Loss::SurveyAnswers(lost) if lost.contains(&number)) {
                return;
            }
        }
        self.launch(
            side,
            Arrival::AtPort {
                from: to,
                port: from.port(),
            },
            cookie,
        );
    }

    fn launch(&mut self, to: usize, arrival: Arrival, datagram: Vec<u8>) {
        if matches!(self.loss, Loss::All) {
            return;
        }
        self.sent += 1;
        self.flights.insert(
            (self.now + DELAY, self.sent),
            Flight {
                to,
                arrival,
                datagram,
            },
        );
    }

    fn deliver(&mut self, flight: &Flight) -> Option<()> {
        let host = &mut self.hosts[flight.to];
        let route = match flight.arrival {
            Arrival::Relayed(route) => route,
            Arrival::AtPort { from, port } => {
                let inner = host.nat.enter(from, port)?;
                Route::Direct {
                    socket: *host.sockets.iter().find(|(_, port)| **port == inner)?.0,
                    address: from,
                }
            }
        };
        let (message, payload) = Message::decode(&flight.datagram)?;
        if flight.to == VISITOR {
            self.finder
                .handle_message(route, message, payload, self.now);
        } else {
            self.responder
                .handle_message(route, message, payload, &self.owner, self.now);
        }
        Some(())
    }
}
