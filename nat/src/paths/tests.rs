mod choice;
mod preference;

use super::*;
use crate::Source;
use crate::limits::*;

struct Fixture {
    paths: Paths,
    now: Instant,
    traffic: Traffic,
}

fn candidate(host: u8) -> Candidate {
    Candidate::new(format!("192.0.2.{host}:7").parse().unwrap()).unwrap()
}

fn address(host: u8) -> Remote {
    Remote::udp(candidate(host).socket_address())
}

impl Fixture {
    fn new() -> Self {
        // The start of virtual time; any value will do.
        #[expect(
            clippy::disallowed_methods,
            reason = "a test needs some instant to begin with"
        )]
        let now = Instant::now();
        Self {
            paths: Paths::new(0),
            now,
            traffic: Traffic::default(),
        }
    }

    fn connected() -> Self {
        let mut fixture = Self::new();
        let now = fixture.now;
        fixture.paths.handle_handshake(address(1), now);
        let (token, remote) = fixture.probe();
        fixture.paths.handle_pong(token, remote, now);
        fixture
    }

    fn poll(&mut self) -> Output {
        self.paths.poll_output(self.traffic, self.now)
    }

    /// Polls when nothing is due, and returns the deadline.
    fn wait(&mut self) -> Option<(Instant, WaitReason)> {
        assert_eq!(self.poll(), Output::Wait);
        self.paths.deadline(self.now)
    }

    /// One packet in each direction.
    fn packets(&mut self) {
        self.traffic.received += 1;
        self.traffic.sent += 1;
    }

    /// Sends a packet to the peer every 10 ms for `duration`. While `hears`, the peer answers each
    /// packet and each probe. Returns the first output other than a wait or a regular probe, and
    /// the time until then.
    fn send_traffic(&mut self, duration: Duration, hears: bool) -> Option<(Duration, Output)> {
        let start = self.now;
        while self.now < start + duration {
            self.now += Duration::from_millis(10);
            self.traffic.sent += 1;
            self.traffic.received += u64::from(hears);
            loop {
                match self.poll() {
                    Output::Wait => break,
                    Output::Probe(token, remote) if hears => {
                        self.paths.handle_pong(token, remote, self.now);
                    }
                    Output::Probe(..) => {}
                    output @ (Output::Announce(..)
                    | Output::NeedStream
                    | Output::Promoted(_)
                    | Output::Suspect
                    | Output::Lost) => {
                        return Some((self.now - start, output));
                    }
                }
            }
        }
        None
    }

    fn probe(&mut self) -> (u64, Remote) {
        let output = self.poll();
        let Output::Probe(token, remote) = output else {
            panic!("{output:?}")
        };
        (token, remote)
    }

    /// Advances time until there is something to do. Returns how long that took.
    fn advance(&mut self) -> (Duration, Output) {
        let start = self.now;
        loop {
            let output = self.poll();
            let (Output::Wait, Some((next, _))) = (output, self.paths.deadline(self.now)) else {
                return (self.now - start, output);
            };
            self.now = next;
        }
    }
}

#[test]
fn a_handshake_sets_and_probes_the_primary_path() {
    let mut f = Fixture::new();
    assert_eq!(f.wait(), None);
    f.paths.handle_handshake(address(1), f.now);
    assert_eq!(f.paths.primary(), Some(address(1)));
    let (token, remote) = f.probe();
    f.now += Duration::from_millis(30);
    assert_eq!(f.paths.handle_pong(token, remote, f.now), Some(false));
    assert_eq!(f.paths.round_trip(), Some(Duration::from_millis(30)));
    assert_eq!(
        f.paths.handle_pong(token, remote, f.now),
        None,
        "a pong must count only once"
    );
}

#[test]
fn an_idle_path_is_probed_every_25_seconds_an_active_one_more_often() {
    let mut f = Fixture::connected();
    assert_eq!(f.advance().0, PROBE_IDLE_INTERVAL);
    let mut f = Fixture::connected();
    f.packets();
    assert_eq!(f.advance().0, PROBE_ACTIVE_INTERVAL);
}

#[test]
fn a_silent_path_is_lost_after_twelve_more_probes() {
    let mut f = Fixture::connected();
    f.packets();
    let mut probes = 0;
    let start = f.now;
    loop {
        match f.advance().1 {
            Output::Probe(_, remote) => {
                assert_eq!(remote, address(1));
                probes += 1;
            }
            Output::Suspect => {
                assert_eq!(
                    probes, 1,
                    "the path must be suspected once, after the first unanswered probe"
                )
            }
            Output::Lost => break,
            output @ (Output::Wait
            | Output::Announce(..)
            | Output::NeedStream
            | Output::Promoted(_)) => {
                panic!("{output:?}")
            }
        }
    }
    assert_eq!(probes, 1 + PROBE_TRIES);
    assert_eq!(
        f.now - start,
        PROBE_ACTIVE_INTERVAL + PROBE_TIMEOUT_MIN + SILENCE_TIMEOUT_MIN / 2 * PROBE_TRIES
    );
    assert_eq!(f.paths.primary(), None);
    assert_eq!(f.wait(), None);
}

#[test]
fn another_candidate_that_answers_takes_over() {
    let mut f = Fixture::connected();
    f.paths.candidates.replace(Source::Record, &[candidate(2)]);
    f.packets();
    let token = loop {
        match f.advance().1 {
            Output::Probe(token, remote) if remote == address(2) => break token,
            Output::Probe(..) | Output::Suspect => {}
            output @ (Output::Wait
            | Output::Announce(..)
            | Output::NeedStream
            | Output::Promoted(_)
            | Output::Lost) => {
                panic!("{output:?}")
            }
        }
    };
    assert!(f.paths.handle_pong(token, address(2), f.now).unwrap());
    assert_eq!(f.paths.primary(), Some(address(2)));
}

#[test]
fn a_peer_that_has_moved_is_followed_when_its_old_address_is_silent() {
    let mut f = Fixture::connected();
    f.paths.handle_datagram(address(9), f.now);
    f.paths.handle_datagram(address(9), f.now);
    assert_eq!(
        f.paths.primary(),
        Some(address(1)),
        "a datagram alone must not change the primary path"
    );
    assert_eq!(f.probe().1, address(1));
    let (token, remote) = f.probe();
    assert_eq!(remote, address(9));
    assert!(
        matches!(f.poll(), Output::Wait),
        "many datagrams must cause only one challenge"
    );
    assert_eq!(
        f.paths.handle_pong(token, address(8), f.now),
        None,
        "a pong from another address must be ignored"
    );
    assert!(!f.paths.handle_pong(token, address(9), f.now).unwrap());
    assert_eq!(
        f.advance(),
        (CHALLENGE_MARGIN, Output::Promoted(address(9)))
    );
    assert_eq!(f.paths.primary(), Some(address(9)));
}

#[test]
fn keeps_the_primary_path_if_both_paths_work() {
    let mut f = Fixture::connected();
    f.paths.handle_datagram(address(9), f.now);
    let first = f.probe();
    let second = f.probe();
    f.paths.handle_pong(second.0, second.1, f.now).unwrap();
    f.paths.handle_pong(first.0, first.1, f.now).unwrap();
    assert_eq!(
        f.advance().1,
        Output::Probe(second.0 + 1, address(1)),
        "the next output must be the regular probe"
    );
    assert_eq!(f.paths.primary(), Some(address(1)));
}

#[test]
fn a_failed_challenger_causes_no_further_probes_while_the_path_is_alive() {
    let mut f = Fixture::connected();
    f.paths.handle_datagram(address(9), f.now);
    let first = f.probe();
    let second = f.probe();
    f.paths.handle_pong(first.0, first.1, f.now).unwrap();
    f.paths.handle_pong(second.0, second.1, f.now).unwrap();
    f.now += CHALLENGE_INTERVAL * 2;
    f.paths.handle_datagram(address(9), f.now);
    assert!(
        matches!(f.poll(), Output::Wait),
        "no new challenge may start while both paths work"
    );
    f.packets();
    while f.advance().1 != Output::Suspect {}
    f.paths.handle_datagram(address(9), f.now);
    let probed: Vec<_> = std::iter::from_fn(|| match f.poll() {
        Output::Probe(_, remote) => Some(remote),
        Output::Announce(..)
        | Output::NeedStream
        | Output::Promoted(_)
        | Output::Suspect
        | Output::Lost
        | Output::Wait => None,
    })
    .collect();
    assert!(
        probed.contains(&address(9)),
        "the other address must be probed again once the primary path is overdue"
    );
}

#[test]
fn an_idle_path_waits_only_for_its_next_probe_which_may_leave_early() {
    let mut f = Fixture::connected();
    let due = f.now + PROBE_IDLE_INTERVAL;
    assert_eq!(f.wait(), Some((due, WaitReason::NextProbe)));
    f.now = due - PROBE_SLACK - Duration::from_millis(1);
    assert_eq!(f.wait(), Some((due, WaitReason::NextProbe)));
    f.now = due - PROBE_SLACK;
    assert_eq!(f.probe().1, address(1));
}

#[test]
fn the_first_packet_on_an_idle_path_starts_the_checks() {
    let mut f = Fixture::connected();
    f.now += PROBE_IDLE_INTERVAL / 2;
    f.wait();
    assert!(f.paths.is_resting(f.traffic));
    f.packets();
    assert!(!f.paths.is_resting(f.traffic));
    let check = f.now + TRAFFIC_CHECK_ACTIVE;
    assert_eq!(f.wait(), Some((check, WaitReason::NextProbe)));
}

#[test]
fn idle_retries_back_off_until_a_packet_needs_the_path() {
    let mut f = Fixture::connected();
    f.paths.backs_off = true;
    let pauses = [(); 7].map(|()| f.advance().0);
    assert_eq!(pauses[6], PROBE_IDLE_PAUSE_MAX, "{pauses:?}");
    f.wait();
    assert!(f.paths.is_resting(f.traffic));

    f.traffic.sent += 1;
    assert_eq!(f.probe().1, address(1));
    assert!(!f.paths.is_overdue_while_idle());
}

#[test]
fn an_early_keepalive_is_as_patient_as_a_regular_one() {
    let time_until_lost = |is_early: bool| {
        let mut f = Fixture::connected();
        f.paths.backs_off = true;
        let start = f.now;
        if is_early {
            f.paths.advance_keepalive(f.now);
            assert_eq!(f.probe().1, address(1));
        }
        while f.advance().1 != Output::Lost {}
        f.now - start
    };

    assert_eq!(
        time_until_lost(true) + PROBE_IDLE_INTERVAL,
        time_until_lost(false)
    );
}

#[test]
fn probes_of_the_peer_replace_most_of_ours_on_an_idle_path() {
    let mut f = Fixture::connected();
    let start = f.now;
    let pause = PROBE_IDLE_INTERVAL / 2;
    while f.poll() == Output::Wait {
        f.paths.handle_peer_probe(address(1), f.now);
        f.now += pause;
    }
    assert_eq!(f.now - start, PROBE_IDLE_INTERVAL * OWN_PROBE_EVERY);
}

#[test]
fn an_idle_path_is_probed_one_interval_after_the_last_ping_on_it() {
    let mut f = Fixture::connected();
    f.now += PROBE_IDLE_INTERVAL / 2;
    f.paths.handle_peer_probe(address(1), f.now);
    let due = f.now + PROBE_IDLE_INTERVAL;

    f.now += PROBE_IDLE_INTERVAL / 2;
    f.paths.handle_peer_probe(address(2), f.now);
    assert_eq!(f.wait(), Some((due, WaitReason::NextProbe)));
}

#[test]
fn an_unresponsive_address_does_not_become_primary() {
    let mut f = Fixture::connected();
    f.paths.handle_datagram(address(9), f.now);
    let first = f.probe();
    f.probe();
    f.paths.handle_pong(first.0, first.1, f.now).unwrap();
    assert_eq!(f.advance().0, PROBE_IDLE_INTERVAL);
    assert_eq!(f.paths.primary(), Some(address(1)));
}

#[test]
fn a_local_change_probes_at_once() {
    let mut f = Fixture::connected();
    f.paths.handle_local_change(f.now);
    assert_eq!(f.probe().1, address(1));
}

#[test]
fn repeated_local_changes_do_not_extend_the_paths_deadline() {
    let mut f = Fixture::connected();
    let start = f.now;
    f.paths.handle_local_change(f.now);
    f.probe();
    f.now += SILENCE_TIMEOUT_MIN / 2;
    f.paths.handle_local_change(f.now);
    assert_eq!(
        f.probe().1,
        address(1),
        "the second change must also cause a probe"
    );
    while f.advance().1 != Output::Suspect {}
    assert_eq!(f.now - start, SILENCE_TIMEOUT_MIN);
}

#[test]
fn a_datagram_on_a_lost_path_triggers_a_probe() {
    let mut f = Fixture::connected();
    f.packets();
    while f.advance().1 != Output::Lost {}
    f.paths.handle_datagram(address(1), f.now);
    let (token, remote) = f.probe();
    assert!(f.paths.handle_pong(token, remote, f.now).unwrap());
    assert_eq!(f.paths.primary(), Some(address(1)));
}

#[test]
fn prefers_a_direct_path_and_falls_back_to_the_circuit() {
    let circuit = Remote::Circuit(5);
    let mut f = Fixture::new();
    f.paths.handle_circuit(circuit);
    f.paths.handle_handshake(circuit, f.now);
    let answer = |f: &mut Fixture, wanted: Remote| {
        let token = loop {
            match f.advance().1 {
                Output::Probe(token, remote) if remote == wanted => break token,
                Output::Probe(..) | Output::Suspect => {}
                output @ (Output::Wait
                | Output::Announce(..)
                | Output::NeedStream
                | Output::Promoted(_)
                | Output::Lost) => {
                    panic!("{output:?}")
                }
            }
        };
        f.paths.handle_pong(token, wanted, f.now).unwrap()
    };
    answer(&mut f, circuit);
    assert_eq!(f.paths.primary(), Some(circuit));
    f.paths.handle_datagram(address(1), f.now);
    assert!(
        answer(&mut f, address(1)),
        "the direct path must replace a working circuit"
    );
    assert_eq!(f.paths.primary(), Some(address(1)));
    f.paths.handle_handshake(circuit, f.now);
    assert_eq!(
        f.paths.primary(),
        Some(address(1)),
        "a rekey over the slower path must not change the primary path"
    );
    let token = f.probe().0;
    f.paths.handle_pong(token, circuit, f.now).unwrap();
    assert_eq!(f.paths.primary(), Some(address(1)));
    f.packets();
    let start = f.now;
    assert!(
        answer(&mut f, circuit),
        "the circuit must replace a silent direct path"
    );
    assert!(f.now - start <= Duration::from_secs(2));
    assert!(f.paths.handle_gone(circuit));
    assert_eq!((f.paths.primary(), f.paths.circuit()), (None, None));
}

#[test]
fn a_path_in_use_that_falls_silent_is_suspected_after_half_a_second() {
    let mut f = Fixture::connected();
    for more_ms in 0..15 {
        assert_eq!(
            f.send_traffic(Duration::from_millis(1500 + more_ms * 10), true),
            None
        );
        let (after, output) = f.send_traffic(Duration::from_secs(2), false).unwrap();
        assert_eq!(output, Output::Suspect);
        assert!(
            after <= TRAFFIC_CHECK_ACTIVE * 2 + SILENCE_TIMEOUT_MIN,
            "{after:?}"
        );
        assert!(after > SILENCE_TIMEOUT_MIN);
        f.paths.handle_handshake(address(1), f.now);
    }
}

#[test]
fn a_receive_only_peer_is_probed_often_and_never_suspected() {
    let mut f = Fixture::connected();
    let mut probes = 0;
    for _ in 0..500 {
        f.now += Duration::from_millis(10);
        f.traffic.sent += 1;
        while let Output::Probe(token, remote) = f.poll() {
            probes += 1;
            f.paths.handle_pong(token, remote, f.now);
        }
        assert!(!f.paths.is_overdue());
    }
    assert!(
        (20..=5000 / 150).contains(&probes),
        "{probes} probes in 5 s"
    );
}

#[test]
fn a_passive_node_follows_its_peer_to_a_worse_path_when_the_better_one_is_silent() {
    let circuit = Remote::Circuit(5);
    let mut f = Fixture::connected();
    assert_eq!(f.send_traffic(Duration::from_secs(2), true), None);
    f.now += Duration::from_millis(500);
    let hears = |f: &mut Fixture, of: &[Remote]| {
        f.paths.handle_datagram(circuit, f.now);
        while let Output::Probe(token, remote) = f.poll() {
            if of.contains(&remote) {
                f.paths.handle_pong(token, remote, f.now);
            }
        }
    };
    hears(&mut f, &[circuit, address(1)]);
    assert_eq!(
        f.paths.primary(),
        Some(address(1)),
        "the better path must stay primary while it answers"
    );
    f.now += CHALLENGE_INTERVAL;
    let start = f.now;
    hears(&mut f, &[circuit]);
    assert_eq!(f.advance().1, Output::Promoted(circuit));
    assert_eq!(f.now - start, CHALLENGE_MARGIN);
}

#[test]
fn a_path_is_probed_once_more_after_traffic_stops() {
    let mut f = Fixture::connected();
    assert_eq!(f.send_traffic(Duration::from_secs(2), true), None);
    let (after, output) = f.advance();
    assert!(matches!(output, Output::Probe(_, remote) if remote == address(1)));
    assert!(after <= PROBE_ACTIVE_INTERVAL, "{after:?}");
    let Output::Probe(token, remote) = output else {
        unreachable!()
    };
    f.paths.handle_pong(token, remote, f.now);
    assert_eq!(
        f.advance().0,
        PROBE_IDLE_INTERVAL,
        "probing must then return to the idle interval"
    );
}

#[test]
fn a_slow_idle_path_gets_three_round_trips_until_a_packet_needs_it() {
    let mut f = Fixture::new();
    let round_trip = Duration::from_secs(3);
    f.paths.handle_handshake(address(1), f.now);
    let (token, remote) = f.probe();
    f.now += round_trip;
    f.paths.handle_pong(token, remote, f.now);

    assert!(matches!(f.advance().1, Output::Probe(..)));
    assert_eq!(f.wait().unwrap().0, f.now + 3 * round_trip);
    assert!(
        f.paths.is_resting(f.traffic),
        "or no packet would cause a poll"
    );
    f.traffic.sent += 1;
    assert_eq!(f.wait().unwrap().0, f.now + PROBE_TIMEOUT);
}

#[test]
fn outbound_traffic_shortens_the_timeout_of_an_idle_path() {
    let lost_after = |sends: bool| {
        let mut f = Fixture::connected();
        let start = f.now;
        loop {
            match f.advance().1 {
                Output::Lost => return f.now - start - PROBE_IDLE_INTERVAL - PROBE_TIMEOUT,
                Output::Suspect if sends => f.traffic.sent += 1,
                Output::Announce(..)
                | Output::NeedStream
                | Output::Suspect
                | Output::Probe(..)
                | Output::Wait
                | Output::Promoted(_) => {}
            }
        }
    };
    assert_eq!(lost_after(false), PROBE_IDLE_PAUSE * PROBE_TRIES);
    assert!(lost_after(true) < Duration::from_secs(2));
}

#[test]
fn a_merely_slow_path_keeps_the_usual_timeout() {
    let mut f = Fixture::connected();
    assert_eq!(f.send_traffic(Duration::from_secs(2), true), None);
    let asked = loop {
        f.now += Duration::from_millis(10);
        f.traffic.sent += 1;
        if let Output::Probe(..) = f.poll() {
            break f.now;
        }
    };
    f.traffic.received += 1;
    let (_, output) = f.advance();
    assert_eq!(
        (output, f.now - asked),
        (Output::Suspect, PROBE_TIMEOUT_MIN)
    );
}

#[test]
fn lost_probes_are_counted() {
    let mut f = Fixture::connected();
    assert_eq!(f.paths.loss_per_mille(), Some(0));
    f.packets();
    let mut seen = 0;
    while f.paths.loss_per_mille() == Some(0) {
        match f.advance().1 {
            Output::Probe(token, remote) if seen == 1 => {
                f.paths.handle_pong(token, remote, f.now);
            }
            Output::Probe(..) => seen += 1,
            Output::Announce(..)
            | Output::NeedStream
            | Output::Suspect
            | Output::Wait
            | Output::Promoted(_)
            | Output::Lost => {}
        }
    }
    assert_eq!(f.paths.loss_per_mille(), Some(500));
}

#[test]
fn a_closed_circuit_cannot_win_a_challenge() {
    let mut f = Fixture::connected();
    let circuit = Remote::Circuit(7);
    f.paths.handle_local_change(f.now);
    f.probe();
    f.paths.handle_datagram(circuit, f.now);
    // Both paths are probed. Only the challenger answers, and it is closed before the primary
    // path's time is up.
    for _ in 0..2 {
        let (token, remote) = f.probe();
        if remote == circuit {
            f.paths.handle_pong(token, remote, f.now);
        }
    }
    assert!(!f.paths.handle_gone(circuit));
    f.now += CHALLENGE_TIME;
    let (_, output) = f.advance();
    assert_ne!(output, Output::Promoted(circuit));
    assert_eq!(f.paths.primary(), Some(address(1)));
}
