use std::time::Duration;

use nat::{EscalationLevel, Side, SocketId};
use wire::{Candidate, Dependence, NatProfile};

use super::*;
use crate::limits::{HELD_SOCKET_TIMEOUT, HELD_SOCKETS_MAX, ROUND_TRIP_MAX};
use crate::traversal::Offer;
use crate::traversal::tests::{Facts, GATEWAYS, ID, public};

const GATEWAY: SocketAddr = GATEWAYS[0];
const VISITOR: SocketAddr = public(20);
const MINUTE: Duration = Duration::from_secs(60);

struct Test {
    responder: Responder,
    owner: Facts,
    now: Instant,
}

/// A datagram of the responder, with its TTL.
type Sent = (Route, Message, Option<u8>);

impl Test {
    fn new() -> Self {
        Self {
            responder: Responder::new(1, 2),
            owner: Facts::default(),
            now: Instant::now(),
        }
    }

    fn run(&mut self, duration: Duration) -> Vec<Sent> {
        let end = self.now + duration;
        let mut sent = vec![];
        loop {
            match self.responder.poll_output(self.now) {
                Output::Socket(Action::Send {
                    route,
                    datagram,
                    ttl,
                }) => {
                    sent.push((route, Message::decode(&datagram).unwrap().0, ttl));
                }
                Output::Socket(_) => {}
                Output::Wait(Some(deadline)) if deadline <= end => self.now = deadline,
                Output::Wait(_) => return sent,
            }
        }
    }

    fn receive(&mut self, route: Route, message: Message, payload: &[u8]) -> Vec<Sent> {
        self.responder
            .handle_message(route, message, payload, &self.owner, self.now);
        self.run(Duration::ZERO)
    }

    /// Returns the owner's address if the Pong has it.
    fn call(&mut self, visitor: SocketAddr) -> Option<SocketAddr> {
        let (_, pong, _) = self
            .receive(relayed(visitor), Message::new(Kind::Call, ID, 3), &[])
            .pop()
            .unwrap();
        Some(pong.address).filter(SocketAddr::is_ipv4)
    }

    /// Sends the offer of a visitor with random ports. Returns the owner's Hello if it starts a
    /// survey.
    fn offer(&mut self, route: Route, claimed: SocketAddr) -> Option<Message> {
        let strict = Dependence::AddressAndPortDependent;
        let profile = NatProfile {
            mapping: strict,
            filtering: strict,
            ..NatProfile::default()
        };
        let side = Side {
            profile,
            public: Candidate::new(claimed),
            ..Side::default()
        };
        self.offer_side(route, side, EscalationLevel::Wide)
    }

    fn offer_side(&mut self, route: Route, side: Side, level: EscalationLevel) -> Option<Message> {
        let offer = Offer {
            attempt: 4,
            is_answer: false,
            level,
            side,
        };
        let header = Message {
            token: u64::MAX,
            ..Message::new(Kind::Offer, ID, 3)
        };
        self.receive(route, header, &offer.encode())
            .pop()
            .map(|(_, hello, _)| hello)
    }

    /// Lets a visitor win an attempt on this spare socket. Returns whether the owner has accepted
    /// its offer.
    fn win(&mut self, visitor: SocketAddr, socket: u16) -> bool {
        let Some(hello) = self.offer(relayed(visitor), visitor) else {
            return false;
        };
        self.report(hello, self.owner.reflexive);
        self.ping(visitor, socket);
        true
    }

    fn ping(&mut self, address: SocketAddr, socket: u16) {
        let ping = Message {
            token: 1,
            ..Message::new(Kind::Ping, ID, 3)
        };
        self.receive(
            Route::Direct {
                socket: SocketId(socket),
                address,
            },
            ping,
            &[],
        );
    }

    fn report(&mut self, hello: Message, address: SocketAddr) -> Vec<Sent> {
        self.receive(
            Route::main(GATEWAY),
            Message {
                kind: Kind::Cookie,
                address,
                ..hello
            },
            &[],
        )
    }
}

fn relayed(visitor: SocketAddr) -> Route {
    Route::Relayed {
        gateway: GATEWAY,
        id: ID,
        visitor,
    }
}

#[test]
fn a_call_opens_the_nat_before_its_answer_and_causes_five_anonymous_punches() {
    let mut test = Test::new();
    let first = test.receive(relayed(VISITOR), Message::new(Kind::Call, ID, 3), &[]);
    let [(opened, _, Some(_)), (_, pong, None)] = first[..] else {
        panic!("{first:?}")
    };
    assert_eq!(opened, Route::main(VISITOR));
    assert_eq!(
        pong,
        Message {
            token: 1,
            address: test.owner.reflexive,
            ..Message::new(Kind::Pong, ID, 3)
        }
    );
    assert!(test.call(VISITOR).is_some());
    let punches: Vec<_> = test
        .run(MINUTE)
        .into_iter()
        .filter(|(.., ttl)| ttl.is_none())
        .collect();
    assert_eq!(
        punches,
        [(opened, Message::new(Kind::Punch, [0; 8], 0), None); 5]
    );
    assert_eq!(test.responder.poll_output(test.now), Output::Wait(None));
}

#[test]
fn unknown_ids_get_no_answer_and_ended_shares_no_address() {
    let mut test = Test::new();
    assert_eq!(
        test.receive(
            Route::main(VISITOR),
            Message::new(Kind::Ping, [8; 8], 3),
            &[]
        ),
        []
    );
    test.owner.is_open = false;
    assert_eq!(test.call(VISITOR), None);
    assert_eq!(test.offer(relayed(VISITOR), VISITOR), None);
    assert_eq!(test.run(MINUTE), []);
}

#[test]
fn a_gateway_cannot_direct_punches_into_the_lan() {
    let mut test = Test::new();
    assert_eq!(test.call("192.168.1.1:53".parse().unwrap()), None);
    assert_eq!(test.run(MINUTE), []);
}

#[test]
fn a_flood_of_introductions_is_limited_and_blocks_no_other_source() {
    let mut test = Test::new();
    let mut flood = |id, hosts: u8| {
        for (host, port) in (0..hosts).flat_map(|host| (1..=300).map(move |port| (host, port))) {
            test.responder
                .handle_announcement(id, (public(30 + host).ip(), port).into(), test.now);
        }
        test.run(Duration::ZERO).len()
    };
    assert_eq!(flood([8; 8], 1), SOURCE_PUNCHES_MAX);
    assert_eq!(flood(ID, 10), PUNCHES_MAX);
    assert!(test.call(VISITOR).is_some());
}

#[test]
fn only_an_admitted_visitor_can_cause_a_search_and_only_at_its_own_address() {
    let mut test = Test::new();
    assert_eq!(test.offer(relayed(VISITOR), public(66)), None);
    assert_eq!(test.offer(Route::main(VISITOR), VISITOR), None);
    test.owner.has_visitor = false;
    assert_eq!(test.offer(relayed(VISITOR), VISITOR), None);
    test.owner.has_visitor = true;
    let hello = test.offer(relayed(VISITOR), VISITOR).unwrap();
    assert_eq!(
        test.report(hello, test.owner.reflexive)[0].1.kind,
        Kind::Offer
    );
    assert_eq!(
        test.offer(relayed(public(22)), public(22)),
        None,
        "only one attempt may run at a time"
    );
    assert!(
        !test.run(ROUND_TRIP_MAX).is_empty(),
        "the visitor must not postpone the start"
    );
    let probes = test.run(MINUTE);
    let is_visitor = |route: &Route| matches!(route, Route::Direct { address, .. } if address.ip() == VISITOR.ip());
    assert!(probes.len() > 1000 && probes.iter().all(|(route, ..)| is_visitor(route)));
}

#[test]
fn a_visitor_cannot_keep_the_owner_searching() {
    let mut test = Test::new();
    let end = test.now + 10 * MINUTE;
    let mut probes = 0;
    for visitor in (30..60).map(public).cycle() {
        if test.now >= end {
            break;
        }
        if let Some(hello) = test.offer(relayed(visitor), visitor) {
            test.report(hello, test.owner.reflexive);
        }
        probes += test.run(MINUTE).len();
        test.now += Duration::from_secs(1);
    }
    assert!((20_000..30_000).contains(&probes), "{probes} probes");
}

#[test]
fn an_offer_never_reveals_a_mesh_address() {
    let mut test = Test::new();
    let hello = test.offer(relayed(VISITOR), VISITOR).unwrap();
    assert_eq!(test.report(hello, (test.owner.mesh_ip, 1).into()), []);
    assert!(
        test.run(MINUTE)
            .iter()
            .all(|(_, message, _)| *message == hello),
        "only the Hello may be repeated"
    );
}

#[test]
fn the_candidates_of_an_offer_get_only_five_probes() {
    let mut test = Test::new();
    let victims = [public(66), "[2600::1]:53".parse().unwrap()];
    let candidates = victims.into_iter().filter_map(Candidate::new).collect();
    let side = Side {
        public: Candidate::new(VISITOR),
        candidates,
        ..Side::default()
    };
    let hello = test
        .offer_side(relayed(VISITOR), side, EscalationLevel::Likely)
        .unwrap();
    test.report(hello, test.owner.reflexive);
    let sent = test.run(MINUTE);
    let probes = |to| {
        sent.iter()
            .filter(|(route, _, ttl)| *route == Route::main(to) && ttl.is_none())
            .count()
    };
    assert_eq!(victims.map(probes), [5; 2]);
}

#[test]
fn only_the_gateways_of_the_share_can_cause_a_search() {
    let route = Route::Relayed {
        gateway: public(66),
        id: ID,
        visitor: VISITOR,
    };
    assert_eq!(Test::new().offer(route, VISITOR), None);
}

#[test]
fn one_subscriber_leaves_time_and_probes_for_others() {
    let strict = Dependence::AddressAndPortDependent;
    for mapping in [Dependence::EndpointIndependent, strict] {
        let mut test = Test::new();
        let profile = NatProfile {
            mapping,
            filtering: strict,
            ..NatProfile::default()
        };
        let side = Side {
            profile,
            public: Candidate::new(VISITOR),
            ..Side::default()
        };
        let start = test.now;
        let mut busy = Duration::ZERO;
        let mut probes = 0;
        while test.now < start + 20 * MINUTE {
            let offered = test.now;
            if let Some(hello) =
                test.offer_side(relayed(VISITOR), side.clone(), EscalationLevel::Likely)
            {
                test.report(hello, test.owner.reflexive);
            }
            probes += test.run(MINUTE).len();
            busy += test.now - offered;
            test.now += Duration::from_secs(1);
        }
        assert!(
            busy < 7 * MINUTE && probes < 45_000,
            "{mapping:?}: {probes} probes in {busy:?}"
        );
        assert!(test.win(public(22), 0));
    }
}

#[test]
fn several_subscribers_together_leave_time_and_probes_for_a_newcomer() {
    for hostile in [4, 8] {
        let mut test = Test::new();
        let start = test.now;
        let mut free = Duration::ZERO;
        // Each new address can overdraw its burst once, so only the second hour counts.
        while test.now < start + 120 * MINUTE {
            let offer = |host| test.offer(relayed(public(host)), public(host));
            if let Some(hello) = (30..30 + hostile).find_map(offer) {
                test.report(hello, test.owner.reflexive);
                test.run(MINUTE);
            } else if test.now > start + 60 * MINUTE
                && test.responder.negotiator.has_budget(test.now)
            {
                free += Duration::from_secs(1);
            }
            test.now += Duration::from_secs(1);
        }
        assert!(free > 25 * MINUTE, "{hostile} addresses leave {free:?}");
    }
}

#[test]
fn an_idle_owner_serves_a_crowd_behind_one_address() {
    let mut test = Test::new();
    for number in 0..200 {
        assert!(test.win(VISITOR, 0), "visitor {number}");
        test.now += Duration::from_secs(2);
    }
}

#[test]
fn a_subscriber_holds_sockets_only_while_it_uses_them_and_no_other_needs_them() {
    let mut test = Test::new();
    let wins = |&socket: &u16| {
        test.now += Duration::from_secs(2);
        (1..socket).for_each(|held| test.ping(VISITOR, held));
        test.win(VISITOR, socket)
    };
    let won = (1..200).take_while(wins).count();
    assert_eq!(won, usize::from(HELD_SOCKETS_MAX));
    assert!(test.win(public(23), 0));
    assert!(
        !test.win(VISITOR, 199),
        "that visitor has displaced a socket"
    );
    assert!(test.win(public(22), 200));
    test.now += HELD_SOCKET_TIMEOUT / 2;
    test.ping(VISITOR, 1);
    test.ping(public(66), 200);
    test.now += HELD_SOCKET_TIMEOUT / 2;
    let closed = std::iter::from_fn(|| match test.responder.poll_output(test.now) {
        Output::Socket(Action::Close { first, .. }) => Some(first.0),
        Output::Socket(_) | Output::Wait(_) => None,
    });
    assert_eq!(
        Vec::from_iter(closed),
        Vec::from_iter((2..won as u16).chain([200]))
    );
}
