use std::time::Duration;

use nat::{EscalationLevel, Side};
use wire::{Candidate, Dependence, NatProfile, Ports};

use super::*;
use crate::limits::{LOOKUP_PAUSE, LOOKUP_PAUSE_MAX, PORT};
use crate::location::Record;
use crate::traversal::Offer;
use crate::traversal::tests::{GATEWAYS, ID, public};

const GATEWAY: SocketAddr = GATEWAYS[0];
const OWNER: SocketAddr = public(21);
const VISITOR: SocketAddr = public(20);
const RELAYED: Route = Route::Relayed {
    gateway: GATEWAY,
    id: ID,
    visitor: VISITOR,
};
const SECOND: Duration = Duration::from_secs(1);

struct Test {
    finder: Finder,
    now: Instant,
}

/// The outputs of some time.
#[derive(Debug, Default)]
struct Outputs {
    sent: Vec<(Route, Kind)>,
    openers: Vec<Route>,
    broadcasts: Vec<u16>,
    dht: Vec<DhtTask>,
    is_stopped: bool,
}

impl Test {
    fn new(location: Location, purpose: Purpose) -> Self {
        let now = Instant::now();
        Self {
            finder: Finder::new(ID, location, purpose, 1, now),
            now,
        }
    }

    fn visit(location: Location) -> Self {
        Self::new(location, Purpose::Visit)
    }

    /// Polls until just before the end of this time.
    fn run(&mut self, duration: Duration) -> Outputs {
        let end = self.now + duration;
        let mut outputs = Outputs::default();
        while !outputs.is_stopped {
            match self.finder.poll_output(self.now) {
                Output::Socket(Action::Send {
                    route,
                    ttl: Some(_),
                    ..
                }) => outputs.openers.push(route),
                Output::Socket(Action::Send {
                    route, datagram, ..
                }) => {
                    outputs
                        .sent
                        .push((route, Message::decode(&datagram).unwrap().0.kind));
                }
                Output::Socket(Action::Broadcast { port, .. }) => outputs.broadcasts.push(port),
                Output::Socket(_) => {}
                Output::Dht(task) => outputs.dht.push(task),
                Output::Stopped => outputs.is_stopped = true,
                Output::Wait(deadline) if deadline < end => self.now = deadline,
                Output::Wait(_) => break,
            }
        }
        self.now = end;
        outputs
    }

    fn receive(&mut self, route: Route, kind: Kind, address: SocketAddr) -> Outputs {
        self.run(Duration::ZERO);
        self.finder.handle_message(
            route,
            Message {
                kind,
                address,
                token: 5,
                ..self.finder.ping
            },
            &[],
            self.now,
        );
        self.run(Duration::ZERO)
    }

    fn pong(&mut self, route: Route) -> Outputs {
        self.receive(route, Kind::Pong, self.finder.ping.address)
    }

    fn route(&self) -> Option<Route> {
        self.finder.path().map(|path| path.route)
    }
}

fn behind_nat() -> Location {
    Location {
        port: PORT,
        reflexive: vec![OWNER],
        ..Location::default()
    }
}

fn with_gateway() -> Location {
    Location {
        gateways: vec![GATEWAY],
        ..behind_nat()
    }
}

/// Faster pings kept a busy gateway overloaded.
#[test]
fn a_search_tries_each_way_once_a_second() {
    let outputs = Test::visit(Location {
        direct: vec![public(22)],
        ..with_gateway()
    })
    .run(10 * SECOND);
    assert_eq!(
        outputs.sent,
        [
            (Route::main(GATEWAY), Kind::Hello),
            (Route::main(public(22)), Kind::Ping)
        ]
        .repeat(10)
    );
    assert_eq!(outputs.openers, [Route::main(OWNER); 10]);
    assert_eq!(outputs.broadcasts, [PORT; 10]);
}

#[test]
fn a_gateway_introduces_us_and_a_direct_path_replaces_the_relayed_one() {
    let mut test = Test::visit(with_gateway());
    assert_eq!(
        test.receive(Route::main(public(66)), Kind::Cookie, VISITOR)
            .sent,
        []
    );
    assert_eq!(
        test.receive(Route::main(GATEWAY), Kind::Cookie, VISITOR)
            .sent,
        [(RELAYED, Kind::Call)]
    );
    let moved = Route::main(public(23));
    assert_eq!(
        test.receive(RELAYED, Kind::Pong, public(23)).sent,
        [(moved, Kind::Ping)]
    );
    assert_eq!(test.route(), Some(RELAYED));
    test.pong(moved);
    test.pong(RELAYED);
    test.pong(Route::main(OWNER));
    assert_eq!(test.route(), Some(moved));
    assert_eq!(test.run(3 * SECOND).sent, [(moved, Kind::Ping); 2]);
}

#[test]
fn a_gateway_cannot_direct_pings_into_the_lan() {
    let mut test = Test::visit(with_gateway());
    assert_eq!(
        test.receive(RELAYED, Kind::Pong, "192.168.1.1:53".parse().unwrap())
            .sent,
        []
    );
}

#[test]
fn only_the_owner_attracts_pings_and_only_our_nonce_makes_a_path() {
    let mut test = Test::visit(behind_nat());
    let other_port = Route::main((OWNER.ip(), 1).into());
    assert_eq!(
        test.receive(Route::main(public(66)), Kind::Punch, OWNER)
            .sent,
        []
    );
    assert_eq!(
        test.receive(other_port, Kind::Punch, OWNER).sent,
        [(other_port, Kind::Ping)]
    );
    test.finder
        .handle_message(other_port, Message::new(Kind::Pong, ID, 0), &[], test.now);
    assert_eq!(test.route(), None);
}

#[test]
fn a_silent_path_is_given_up_and_the_search_starts_again() {
    let mut test = Test::visit(with_gateway());
    test.pong(Route::main(OWNER));
    assert_eq!(test.run(PATH_TIMEOUT).dht, []);
    assert!(test.route().is_some());
    let outputs = test.run(SECOND);
    assert_eq!(test.route(), None);
    assert_eq!(outputs.sent, [(Route::main(GATEWAY), Kind::Hello)]);
    assert_eq!(outputs.dht, [DhtTask::LookUp, DhtTask::Announce]);
}

#[test]
fn a_restart_of_the_agent_changes_the_path() {
    let mut test = Test::visit(behind_nat());
    test.pong(Route::main(OWNER));
    let restarted = Message {
        kind: Kind::Pong,
        token: 6,
        ..test.finder.ping
    };
    test.finder
        .handle_message(Route::main(OWNER), restarted, &[], test.now);
    assert_eq!(
        test.finder.path(),
        Some(Path {
            route: Route::main(OWNER),
            run: 6
        })
    );
}

#[test]
fn a_path_with_a_failed_handshake_is_avoided_for_a_while() {
    let mut test = Test::visit(with_gateway());
    let direct = Route::main(OWNER);
    test.pong(direct);
    test.finder
        .handle_failed_handshake(test.finder.path().unwrap(), test.now);
    test.pong(RELAYED);
    test.pong(direct);
    assert_eq!(test.route(), Some(RELAYED));
    test.run(PATH_PENALTY);
    test.pong(direct);
    assert_eq!(test.route(), Some(direct));
}

#[test]
fn the_dht_learns_of_a_visit_only_if_the_other_ways_are_slow() {
    let both = [DhtTask::LookUp, DhtTask::Announce];
    assert_eq!(Test::visit(behind_nat()).run(Duration::ZERO).dht, both);
    let mut test = Test::visit(with_gateway());
    assert_eq!(test.run(LOOKUP_DELAY).dht, []);
    assert_eq!(test.run(SECOND).dht, both);
    assert_eq!(test.pong(RELAYED).dht, [DhtTask::Cancel]);
}

#[test]
fn lookups_become_rare_while_the_owner_is_offline() {
    let mut test = Test::visit(behind_nat());
    for (outage, pause) in [(SECOND, LOOKUP_PAUSE), (3600 * SECOND, LOOKUP_PAUSE_MAX)] {
        test.run(outage);
        test.finder.handle_lookup_end(test.now);
        assert_eq!(test.run(pause).dht, []);
        assert_eq!(test.run(Duration::ZERO).dht, [DhtTask::LookUp]);
    }
}

#[test]
fn only_a_newer_record_changes_the_location_or_ends_the_search() {
    let mut test = Test::visit(with_gateway());
    let moved = Location {
        reflexive: vec![public(23)],
        ..Location::default()
    };
    test.finder
        .handle_record(Record::Located(moved), 2, test.now);
    test.finder.handle_record(Record::Stopped, 1, test.now);
    let outputs = test.run(SECOND);
    assert_eq!(outputs.openers, [Route::main(public(23))]);
    assert_eq!(
        outputs.sent,
        [(Route::main(GATEWAY), Kind::Hello)],
        "the known gateway must stay"
    );
    test.finder.handle_record(Record::Stopped, 3, test.now);
    assert!(test.run(SECOND).is_stopped);
}

#[test]
fn only_a_visitor_behind_a_symmetric_nat_probes_without_a_punch() {
    for (reflexive, is_probing) in [(Some("20.0.0.1:1".parse().unwrap()), false), (None, true)] {
        let mut test = Test::visit(behind_nat());
        test.finder.handle_announced(reflexive, test.now);
        assert_eq!(
            test.run(PUNCH_TIMEOUT).sent,
            [],
            "the owner must have time to open its NAT"
        );
        let probes = test.run(60 * SECOND).sent.len();
        assert!(
            if is_probing {
                (30..=60).contains(&probes)
            } else {
                probes == 0
            },
            "{probes} probes"
        );
    }
}

#[test]
fn neither_an_entry_nor_its_record_directs_a_measurement_into_the_lan() {
    let lan = vec!["192.168.1.1:53".parse().unwrap()];
    let hostile = Location {
        port: 53,
        direct: lan.clone(),
        reflexive: lan.clone(),
        gateways: lan.clone(),
        nodes: lan,
    };
    let mut test = Test::new(hostile.clone(), Purpose::Measurement);
    for sequence in [0, 1] {
        test.finder
            .handle_record(Record::Located(hostile.clone()), sequence, test.now);
        let outputs = test.run(SECOND);
        assert!(
            outputs.sent.is_empty() && outputs.openers.is_empty(),
            "{outputs:?}"
        );
        assert!(outputs.broadcasts == [PORT] && test.finder.dht_nodes().is_empty());
    }
}

#[test]
fn a_measurement_does_not_survey_the_nat() {
    for (purpose, hellos) in [(Purpose::Measurement, 3), (Purpose::Visit, 6)] {
        let mut test = Test::new(with_gateway(), purpose);
        test.finder.handle_message(
            RELAYED,
            Message {
                kind: Kind::Pong,
                ..test.finder.ping
            },
            &[],
            test.now,
        );
        assert_eq!(
            test.run(3 * SECOND).sent,
            vec![(Route::main(GATEWAY), Kind::Hello); hellos]
        );
    }
}

#[test]
fn an_owner_with_ever_new_offers_cannot_keep_its_visitor_probing() {
    let mut test = Test::visit(with_gateway());
    let strict = Dependence::AddressAndPortDependent;
    let ports = Ports::Sequential { step: 1 };
    let profile = NatProfile {
        mapping: strict,
        filtering: strict,
        ports,
        ..NatProfile::default()
    };
    let end = test.now + 3600 * SECOND;
    let mut victims = (30..90).map(public).cycle();
    let mut probes = 0;
    test.finder.handle_local(Local {
        port: PORT,
        public: vec![],
    });
    while test.now < end {
        let output = test.finder.poll_output(test.now);
        if let Output::Wait(deadline) = output {
            test.now = deadline;
        }
        let Output::Socket(Action::Send {
            route, datagram, ..
        }) = output
        else {
            continue;
        };
        let (message, payload) = Message::decode(&datagram).unwrap();
        let mut answer = |message, payload: &[u8]| {
            test.finder
                .handle_message(route, message, payload, test.now)
        };
        if message.kind == Kind::Hello {
            answer(
                Message {
                    kind: Kind::Cookie,
                    address: VISITOR,
                    ..message
                },
                &[],
            );
        } else if message.kind == Kind::Offer {
            let side = Side {
                profile,
                public: victims.next().and_then(Candidate::new),
                ..Side::default()
            };
            let attempt = Offer::decode(payload, GATEWAY).unwrap().attempt;
            answer(
                message,
                &Offer {
                    attempt,
                    is_answer: true,
                    level: EscalationLevel::Likely,
                    side,
                }
                .encode(),
            );
        } else if route == RELAYED {
            answer(
                Message {
                    kind: Kind::Pong,
                    ..message
                },
                &[],
            );
        } else {
            probes += 1;
        }
    }
    assert!(
        (4000..20_000).contains(&probes),
        "{probes} probes in an hour"
    );
}

#[test]
fn a_flood_of_pongs_causes_only_a_few_probes_a_second() {
    let mut test = Test::visit(with_gateway());
    let mut probes = 0;
    for token in 0..6000 {
        let pong = Message {
            kind: Kind::Pong,
            address: public(66),
            token,
            ..test.finder.ping
        };
        test.finder.handle_message(RELAYED, pong, &[], test.now);
        probes += test
            .run(SECOND / 100)
            .sent
            .iter()
            .filter(|(_, kind)| *kind == Kind::Ping)
            .count();
    }
    assert!(
        (1..=3 * 60).contains(&probes),
        "{probes} probes in a minute"
    );
}

#[test]
fn an_unanswered_offer_moves_the_visitor_to_a_current_gateway_once_that_answers() {
    let mut test = Test::visit(with_gateway());
    let mut tasks = vec![];
    let end = test.now + 9 * SECOND;
    test.pong(RELAYED);
    while test.now < end {
        match test.finder.poll_output(test.now) {
            Output::Socket(Action::Send {
                route, datagram, ..
            }) => {
                let message = Message::decode(&datagram).unwrap().0;
                let answer = if message.kind == Kind::Hello {
                    Message {
                        kind: Kind::Cookie,
                        address: VISITOR,
                        ..message
                    }
                } else if route == RELAYED {
                    Message {
                        kind: Kind::Pong,
                        token: 5,
                        ..test.finder.ping
                    }
                } else {
                    continue;
                };
                test.finder.handle_message(route, answer, &[], test.now);
            }
            Output::Dht(task) => tasks.push(task),
            Output::Wait(deadline) => test.now = deadline,
            Output::Socket(_) | Output::Stopped => {}
        }
    }
    assert_eq!(tasks, [DhtTask::LookUp]);
    let current = Location {
        gateways: vec![GATEWAYS[1]],
        ..behind_nat()
    };
    test.finder
        .handle_record(Record::Located(current), 1, test.now);
    test.finder.handle_lookup_end(test.now);
    let outputs = test.receive(Route::main(GATEWAY), Kind::Cookie, VISITOR);
    assert_eq!(
        outputs.sent,
        [(RELAYED, Kind::Ping)],
        "the working gateway must stay"
    );
    assert_eq!(outputs.dht, []);
    let moved = Route::Relayed {
        gateway: GATEWAYS[1],
        id: ID,
        visitor: VISITOR,
    };
    test.pong(moved);
    test.pong(RELAYED);
    assert_eq!(test.route(), Some(moved));
}
