//! The choice of the path for packets. The simulator has the scenarios with whole nodes.

use super::*;

const DETOUR: Remote = Remote::Circuit(5);

/// A peer with a primary path and a circuit, and the round trips of all paths that answer, in
/// milliseconds.
struct Network {
    fixture: Fixture,
    round_trips: Vec<(Remote, u64)>,
    pongs: Vec<(Instant, u64, Remote)>,
    /// The time in which the first address loses all probes.
    pause: Option<std::ops::Range<Instant>>,
}

impl Network {
    fn new(round_trips: &[(Remote, u64)]) -> Self {
        let mut fixture = Fixture::new();
        fixture.paths.set_choice(true, &[]);
        fixture.paths.handle_handshake(address(1), fixture.now);
        fixture.paths.handle_circuit(DETOUR);
        Self {
            fixture,
            round_trips: round_trips.to_vec(),
            pongs: vec![],
            pause: None,
        }
    }

    /// Lets time pass, and calls `each` every 10 ms.
    fn run(&mut self, seconds: u32, mut each: impl FnMut(&mut Fixture)) -> &mut Paths {
        let f = &mut self.fixture;
        for _ in 0..seconds * 100 {
            f.now += Duration::from_millis(10);
            each(f);
            for (_, token, remote) in self.pongs.extract_if(.., |(due, ..)| *due <= f.now) {
                f.paths.handle_pong(token, remote, f.now);
            }
            loop {
                match f.poll() {
                    Output::Wait => break,
                    Output::Probe(_, remote)
                        if remote == address(1)
                            && self
                                .pause
                                .as_ref()
                                .is_some_and(|pause| pause.contains(&f.now)) => {}
                    Output::Probe(token, remote) => {
                        let answers = self.round_trips.iter().filter(|(path, _)| *path == remote);
                        self.pongs
                            .extend(answers.map(|(_, ms)| {
                                (f.now + Duration::from_millis(*ms), token, remote)
                            }));
                    }
                    Output::Announce(..)
                    | Output::Promoted(_)
                    | Output::NeedStream
                    | Output::Suspect
                    | Output::Lost => {}
                }
            }
        }
        &mut f.paths
    }

    /// Interrupts the first address for a second at a time, so that the packets take the detour.
    fn make_lossy(&mut self) {
        for _ in 0..8 {
            self.pause = Some(self.fixture.now..self.fixture.now + Duration::from_secs(1));
            self.run(2, Fixture::packets).handle_reached(address(1));
            self.run(1, Fixture::packets);
        }
        let paths = &self.fixture.paths;
        assert_eq!(
            (paths.primary(), paths.data_path()),
            (Some(address(1)), Some(DETOUR))
        );
    }
}

#[test]
fn a_detour_must_prove_itself_again_after_a_pause() {
    let mut network = Network::new(&[(address(1), 200), (DETOUR, 30)]);
    assert_eq!(network.run(20, Fixture::packets).data_path(), Some(DETOUR));
    assert_eq!(network.run(60, |_| {}).data_path(), Some(address(1)));
}

/// A network whose detour has just become the primary path, because the direct one is silent.
fn with_promoted_detour() -> Network {
    let mut network = Network::new(&[(address(1), 200), (DETOUR, 60)]);
    assert_eq!(network.run(20, Fixture::packets).data_path(), Some(DETOUR));

    // The circuit is now still better, but not by enough to begin a detour.
    network.round_trips[0].1 = 80;
    assert_eq!(network.run(30, Fixture::packets).data_path(), Some(DETOUR));

    let now = network.fixture.now;
    network.pause = Some(now..now + Duration::from_secs(8));
    assert_eq!(network.run(8, Fixture::packets).primary(), Some(DETOUR));
    network
}

#[test]
fn a_detour_ends_if_another_direct_path_replaces_its_circuit() {
    let mut network = with_promoted_detour();
    let f = &mut network.fixture;
    f.paths.handle_handshake(address(2), f.now);
    assert_eq!(f.paths.data_path(), Some(address(2)));
}

#[test]
fn a_detour_continues_after_its_circuit_was_briefly_the_primary_path() {
    let mut network = with_promoted_detour();
    network.fixture.paths.handle_reached(address(1));
    let paths = network.run(5, Fixture::packets);
    assert_eq!(paths.primary(), Some(address(1)));
    assert_eq!(paths.data_path(), Some(DETOUR));
}

#[test]
fn a_detour_that_limits_the_rate_is_left() {
    let mut network = Network::new(&[(address(1), 200), (DETOUR, 30)]);
    assert_eq!(network.run(20, Fixture::packets).data_path(), Some(DETOUR));
    let download = |f: &mut Fixture| {
        f.packets();
        f.paths
            .handle_saturation(if f.paths.data_path() == Some(DETOUR) {
                100_000
            } else {
                2_000_000
            });
    };
    assert_eq!(network.run(20, download).data_path(), Some(address(1)));
    assert_eq!(network.run(120, download).data_path(), Some(address(1)));
}

#[test]
fn a_faster_address_is_not_chosen_because_it_may_be_metered() {
    let mut network = Network::new(&[(address(1), 200), (address(2), 10)]);
    let paths = network.run(20, |f| {
        f.packets();
        f.paths.handle_offer(address(2), f.now);
    });
    assert_eq!(paths.data_path(), Some(address(1)));
}

#[test]
fn offered_uplinks_are_used_once_they_answer_and_only_while_they_are_offered() {
    let mut network = Network::new(&[(address(1), 30), (address(2), 50)]);
    let offer = |f: &mut Fixture| {
        f.packets();
        (1..=3).for_each(|host| f.paths.handle_offer(address(host), f.now));
    };
    network.run(10, offer);
    assert_eq!(
        network.fixture.paths.combined(network.fixture.now),
        [address(1), address(2)]
    );
    assert!(
        network
            .fixture
            .paths
            .alternatives()
            .all(|remote| remote != address(3))
    );
    network.run(10, Fixture::packets);
    assert_eq!(network.fixture.paths.combined(network.fixture.now), []);
}

#[test]
fn a_stall_moves_the_packets_only_if_the_path_stays_silent() {
    let mut network = Network::new(&[(address(1), 30), (DETOUR, 40)]);
    network.run(10, Fixture::packets);
    network
        .fixture
        .paths
        .handle_stall(false, network.fixture.now);
    network.run(2, |f| assert_eq!(f.paths.diversion(), None));

    network.round_trips.remove(0);
    network
        .fixture
        .paths
        .handle_stall(false, network.fixture.now);
    let (limit, mut moved) = (network.fixture.now + Duration::from_millis(100), None);
    network.run(1, |f| {
        moved = moved.or(f.paths.diversion().map(|why| (why, f.now <= limit)))
    });
    assert_eq!(moved, Some((Diversion::Stall, true)));
}

#[test]
fn packets_do_not_return_to_a_stalled_path_before_it_answers() {
    let mut network = Network::new(&[(address(1), 30), (DETOUR, 40)]);
    network.run(10, Fixture::packets);
    network.round_trips.remove(0);
    network
        .fixture
        .paths
        .handle_stall(false, network.fixture.now);
    let settled = network.fixture.now + Duration::from_millis(100);
    network.run(3, |f| {
        f.packets();
        assert!(f.now < settled || f.paths.data_path() == Some(DETOUR));
    });
}

#[test]
fn a_short_pause_does_not_make_another_address_the_primary_path() {
    // The pause begins at every phase of the regular probes, and the peer's datagram arrives before
    // or after the stall.
    for (pause_tick, datagram_tick) in
        (1..80).flat_map(|tick| [(tick, tick + 8), (tick, tick + 12)])
    {
        let mut network = Network::new(&[(address(1), 20), (address(2), 30)]);
        network.run(10, Fixture::packets);
        network
            .fixture
            .paths
            .candidates
            .replace(Source::Record, &[candidate(2)]);
        let pause = network.fixture.now + Duration::from_millis(10) * pause_tick;
        network.pause = Some(pause..pause + Duration::from_millis(300));
        let mut tick = 0;
        let paths = network.run(4, |f| {
            tick += 1;
            f.packets();
            if tick == datagram_tick {
                f.paths.handle_datagram(address(2), f.now);
            }
            if tick == pause_tick + 8 {
                f.paths.handle_stall(true, f.now);
            }
            assert_eq!(
                f.paths.primary(),
                Some(address(1)),
                "{pause_tick} {datagram_tick} {tick}"
            );
        });
        assert_eq!(paths.data_path(), Some(address(1)));
    }
}

#[test]
fn an_uplink_returns_to_the_usual_address_because_the_other_may_be_metered() {
    let socket = SocketId::uplink(0, false);
    let second = Remote::Udp {
        socket: SocketId::uplink(1, false),
        address: candidate(1).socket_address(),
    };
    let [usual, other] = [1, 2].map(|host| Remote::Udp {
        socket,
        address: candidate(host).socket_address(),
    });
    let mut network = Network::new(&[(address(1), 30), (second, 30), (other, 30), (usual, 30)]);
    network
        .fixture
        .paths
        .set_choice(true, &[socket, SocketId::uplink(1, false)]);
    network
        .fixture
        .paths
        .candidates
        .replace(Source::Record, &[candidate(2)]);
    network.run(10, Fixture::packets);
    network.round_trips.pop();
    network.run(15, Fixture::packets);
    assert_eq!(
        network.fixture.paths.combined(network.fixture.now),
        [other, second]
    );
    network.round_trips.push((usual, 30));
    network.run(5, Fixture::packets);
    assert_eq!(
        network.fixture.paths.combined(network.fixture.now),
        [usual, second]
    );
}

#[test]
fn uplinks_stay_combined_when_shaping_drains_the_queue_of_a_short_path() {
    let mut network = Network::new(&[(address(1), 30), (address(2), 30)]);
    let offer = |f: &mut Fixture| {
        f.packets();
        (1..=2).for_each(|host| f.paths.handle_offer(address(host), f.now));
    };
    network.run(10, offer);
    let Fixture { paths, now, .. } = &mut network.fixture;
    let Output::Probe(token, remote) = paths.probe(address(1), *now) else {
        panic!("a probe is expected")
    };
    paths.handle_pong(token, remote, *now + Duration::from_millis(1));
    assert!(!paths.is_slow_or_lossy());
    assert_eq!(paths.combined(*now), [address(1), address(2)]);
}

#[test]
fn a_peer_that_moves_to_an_equal_circuit_is_followed_at_once() {
    let mut network = Network::new(&[(address(1), 40), (DETOUR, 30)]);
    network.run(10, Fixture::packets);
    network.round_trips.remove(0);
    network
        .fixture
        .paths
        .handle_datagram(DETOUR, network.fixture.now);
    let settled = network.fixture.now + CHALLENGE_TIME;
    network.run(1, |f| {
        f.packets();
        assert!(f.now < settled || f.paths.data_path() == Some(DETOUR));
    });
}

#[test]
fn answers_to_extra_probes_do_not_hide_losses() {
    let mut network = Network::new(&[(address(1), 20), (DETOUR, 30)]);
    network.make_lossy();
    let paths = network.run(1, |f| f.paths.handle_upgrade(f.now));
    assert!(paths.quality(address(1)).unwrap().is_lossy());
}

#[test]
fn an_unanswered_challenge_counts_as_a_lost_probe() {
    let mut network = Network::new(&[(address(1), 20), (DETOUR, 30)]);
    network.run(5, |_| {});
    network.round_trips.remove(0);
    network
        .fixture
        .paths
        .handle_datagram(DETOUR, network.fixture.now);
    let paths = network.run(1, |_| {});
    assert_eq!(
        (paths.primary(), paths.quality(address(1)).unwrap().losses()),
        (Some(DETOUR), 1)
    );
}

#[test]
fn a_handshake_on_an_address_that_was_once_good_keeps_the_detour() {
    let mut network = Network::new(&[(address(1), 20), (address(2), 20), (DETOUR, 30)]);
    network
        .fixture
        .paths
        .handle_handshake(address(2), network.fixture.now);
    network.run(10, Fixture::packets);
    network
        .fixture
        .paths
        .handle_handshake(address(1), network.fixture.now);
    let second = network.round_trips.remove(1);
    network.make_lossy();
    network.round_trips[0] = second;
    network
        .fixture
        .paths
        .handle_handshake(address(2), network.fixture.now);
    assert_eq!(network.run(15, Fixture::packets).data_path(), Some(DETOUR));
    assert_eq!(
        network.run(60, Fixture::packets).data_path(),
        Some(address(2)),
        "it has proved to be good"
    );
}

#[test]
fn a_working_circuit_is_not_given_up_while_a_lossy_path_is_retried() {
    let mut network = Network::new(&[(address(1), 20), (DETOUR, 30)]);
    network.make_lossy();
    network.round_trips.remove(0);
    let paths = network.run(3, |f| {
        f.packets();
        assert!(!f.paths.is_circuit_silent());
    });
    assert_eq!(paths.primary(), Some(DETOUR));
}

#[test]
fn packets_return_to_a_lossy_path_only_when_its_losses_have_ended() {
    let mut network = Network::new(&[(address(1), 20), (DETOUR, 30)]);
    network.make_lossy();
    let paths = network.run(60, |f| {
        f.packets();
        assert!(
            f.paths.diversion().is_some() || f.paths.quality(address(1)).unwrap().losses() == 0
        );
    });
    assert_eq!(paths.data_path(), Some(address(1)));
}

#[test]
fn a_dead_circuit_is_given_up_early_although_the_path_is_lossy() {
    let mut network = Network::new(&[(address(1), 20), (DETOUR, 30)]);
    network.make_lossy();
    network.round_trips.clear();
    let paths = network.run(4, |f| {
        f.packets();
        assert_eq!(f.paths.is_circuit_silent(), f.paths.overdue_answers() > 1);
    });
    assert_eq!(paths.primary(), None);
}

#[test]
fn a_new_address_inherits_only_recent_losses() {
    for (relayed_s, expected) in [(3, DETOUR), (60, address(2))] {
        let mut network = Network::new(&[(address(1), 20), (DETOUR, 30)]);
        network.make_lossy();
        network.round_trips.remove(0);
        assert_eq!(
            network.run(relayed_s, Fixture::packets).primary(),
            Some(DETOUR)
        );
        network.round_trips.push((address(2), 20));
        network.fixture.paths.handle_reached(address(2));
        assert_eq!(
            network.run(15, Fixture::packets).data_path(),
            Some(expected),
            "after {relayed_s} s"
        );
    }
}
