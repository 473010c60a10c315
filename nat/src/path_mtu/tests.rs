use super::*;
use crate::limits::MTU_STEP;
use std::net::SocketAddr;

const LOOK: Duration = Duration::from_millis(150);
const SECOND: Duration = Duration::from_secs(1);
const OVERHEAD: u16 = 60;

/// A path in virtual time, with a maximum packet length and configurable loss.
struct Lab {
    mtu: PathMtu,
    path: Option<Measured>,
    now: Instant,
    traffic: Traffic,
    /// Maximum inner packet length of the path, and of the machine's own interface.
    carries: u16,
    interface: u16,
    sends: bool,
    hears: bool,
    is_overdue: bool,
    /// The length of the packets that the peer reports as arrived.
    reported: u16,
    lose: Box<dyn FnMut() -> bool>,
    probes: Vec<u16>,
}

fn path(port: u16) -> Option<Measured> {
    let address = SocketAddr::from(([192, 0, 2, 1], port));
    Some(Measured {
        remote: Remote::udp(address),
        overhead: OVERHEAD,
    })
}

impl Lab {
    fn new(carries: u16) -> Self {
        #[expect(
            clippy::disallowed_methods,
            reason = "virtual time counts from any instant"
        )]
        let now = Instant::now();
        Self {
            mtu: PathMtu::new(MTU_MAX, 7),
            path: path(1),
            now,
            traffic: Traffic::default(),
            carries,
            interface: MTU_MAX,
            sends: true,
            hears: true,
            is_overdue: false,
            reported: 0,
            lose: Box::new(|| false),
            probes: vec![],
        }
    }

    fn look(&mut self) {
        self.traffic.sent += if self.sends {
            u64::from(MTU_ASSUMED)
        } else {
            0
        };
        self.traffic.received += u64::from(self.hears);
        let round_trip = Some(Duration::from_millis(20));
        let look = PathSnapshot {
            path: self.path,
            traffic: self.traffic,
            round_trip,
            is_overdue: self.is_overdue,
            longest_arrived: self.reported,
        };
        while let Some(probe) = self.mtu.poll(&look, self.now) {
            self.probes.push(probe.length);
            if probe.length > self.interface {
                self.mtu.handle_refused(probe.token, self.now);
            } else if probe.length <= self.carries && !self.is_overdue && !(self.lose)() {
                self.mtu.handle_answer(probe.token, self.now);
            }
        }
    }

    fn run(&mut self, duration: Duration) {
        let end = self.now + duration;
        while self.now < end {
            self.look();
            let next = self.mtu.deadline().filter(|at| *at > self.now);
            self.now = next.map_or(self.now + LOOK, |at| at.min(self.now + LOOK));
        }
    }

    /// Runs the search to its end and returns the result.
    fn found(&mut self) -> Mtu {
        self.run(60 * SECOND);
        self.mtu.mtu()
    }
}

fn measured(length: u16) -> Mtu {
    Mtu {
        length,
        is_measured: true,
        is_narrow: false,
    }
}

const NARROW: Mtu = Mtu {
    length: MTU_MIN,
    is_measured: true,
    is_narrow: true,
};
const SHORTEST: Mtu = Mtu {
    length: MTU_MIN,
    is_measured: false,
    is_narrow: true,
};
const ASSUMED: Mtu = Mtu {
    length: MTU_ASSUMED,
    is_measured: false,
    is_narrow: false,
};

#[test]
fn packets_that_arrive_are_not_split_although_a_policer_drops_every_probe() {
    let mut lab = Lab::new(1440);
    assert_eq!(lab.found(), measured(1440));

    lab.reported = MTU_MIN;
    lab.lose = Box::new(|| true);
    for _ in 0..400 {
        lab.run(LOOK);
        assert!(!lab.mtu.mtu().is_narrow);
    }

    lab.reported = 0;
    assert_eq!(lab.found(), NARROW);
}

#[test]
fn the_mtu_recovers_soon_after_an_overload_has_dropped_every_probe() {
    for reported in [0, 1228, 1440] {
        let mut lab = Lab::new(1440);
        lab.interface = 1440;
        assert_eq!(lab.found(), measured(1440));

        lab.reported = reported;
        lab.lose = Box::new(|| true);
        lab.run(10 * SECOND);
        assert_eq!(lab.mtu.mtu().length, MTU_MIN);

        lab.lose = Box::new(|| false);
        lab.run(10 * SECOND);
        assert_eq!(lab.mtu.mtu(), measured(1440), "with reports of {reported}");
    }
}

#[test]
fn a_path_that_stays_narrow_is_probed_ever_more_rarely() {
    let mut lab = Lab::new(1200);
    lab.run(2 * MTU_RAISE_INTERVAL);
    assert!(lab.probes.len() < 40, "{:?}", lab.probes);

    lab.probes.clear();
    lab.run(MTU_RAISE_INTERVAL);
    assert_eq!(lab.probes, [MTU_MIN; MTU_PROBES_MAX as usize]);
}

#[test]
fn reports_do_not_prove_a_length_that_no_probe_has_reached() {
    let mut lab = Lab::new(1240);
    lab.reported = 1420;
    assert_eq!(lab.found(), NARROW);
}

#[test]
fn packets_that_arrive_in_fragments_do_not_hide_a_lower_mtu() {
    let mut lab = Lab::new(1440);
    lab.reported = 1440;
    assert_eq!(lab.found(), measured(1440));

    lab.carries = 1432;
    assert_eq!(lab.found(), measured(1432));
}

#[test]
fn a_local_change_restores_a_temporarily_reduced_mtu() {
    for narrow in [MTU_MIN - 8, 1300] {
        let mut lab = Lab::new(1420);
        // Within the precision of a search.
        let is_wide = |mtu: Mtu| {
            mtu.is_measured && !mtu.is_narrow && mtu.length <= 1420 && 1420 - mtu.length < MTU_STEP
        };
        assert!(is_wide(lab.found()));
        lab.carries = narrow;
        lab.mtu.handle_too_long(lab.now);
        lab.run(30 * SECOND);
        assert!(!is_wide(lab.mtu.mtu()));
        lab.carries = 1420;
        lab.mtu.handle_local_change(lab.now);
        lab.run(3 * SECOND);
        assert!(is_wide(lab.mtu.mtu()), "the MTU must recover from {narrow}");
    }
}

#[test]
fn finds_any_mtu_with_few_probes() {
    for carries in (MTU_MIN..9000)
        .step_by(13)
        .chain([MTU_MIN, 8940, 16_000, MTU_MAX])
    {
        let mut lab = Lab::new(carries);
        let Mtu {
            length,
            is_measured,
            is_narrow,
        } = lab.found();
        assert!(is_measured && !is_narrow, "{carries}");
        assert!(
            length <= carries && carries - length < MTU_STEP,
            "{carries} {length}"
        );
        let searching = lab.probes.iter().filter(|it| **it != length).count();
        assert!(searching < 45, "{carries}: {searching} probes");
    }
}

#[test]
fn finds_common_mtus_exactly() {
    for (mtu, probes) in [(1500, 5), (1492, 7), (9000, 5)] {
        let mut lab = Lab::new(mtu - OVERHEAD);
        // The local interface has the same MTU and rejects longer probes at once.
        lab.interface = lab.carries;
        lab.run(LOOK / 2);
        assert_eq!(lab.mtu.mtu(), measured(mtu - OVERHEAD));
        assert!(lab.probes.len() <= 20, "{:?}", lab.probes);
        // A router on the way has a smaller MTU and drops longer probes silently.
        let mut lab = Lab::new(mtu - OVERHEAD);
        assert_eq!(lab.found(), measured(mtu - OVERHEAD));
        let carried = lab
            .probes
            .iter()
            .filter(|length| **length <= lab.carries)
            .count();
        assert!(carried <= probes + 10, "{:?}", lab.probes);
    }
}

#[test]
fn loss_never_raises_the_result_and_rarely_lowers_it() {
    let mut right = 0;
    for seed in 0..200u64 {
        let mut random = wire::SplitMix64::new(seed);
        let carries = MTU_MIN + (random.draw() % 7700) as u16;
        let mut lab = Lab::new(carries);
        lab.lose = Box::new(move || random.draw() % 100 < 15);
        let length = lab.found().length;
        assert!(length <= carries, "seed {seed}");
        right += u32::from(carries - length < MTU_STEP);
    }
    assert!(right >= 180, "{right} of 200");
}

#[test]
fn does_not_probe_without_traffic_or_a_path() {
    let mut lab = Lab::new(1440);
    lab.sends = false;
    assert_eq!((lab.found(), lab.probes.len()), (ASSUMED, 0));
    lab.path = None;
    lab.sends = true;
    assert_eq!((lab.found(), lab.probes.len()), (ASSUMED, 0));
    lab.path = path(1);
    assert_eq!(lab.found(), measured(1440));
    lab.sends = false;
    lab.run(LOOK * 20);
    lab.probes.clear();
    lab.run(3600 * SECOND);
    assert_eq!(
        lab.probes, [0; 0],
        "a measured path without traffic must not be probed"
    );
}

#[test]
fn a_path_below_the_ipv6_minimum_uses_fragments() {
    let mut lab = Lab::new(MTU_MIN - 1);
    lab.run(SECOND);
    assert_eq!(
        lab.mtu.mtu(),
        SHORTEST,
        "the MTU must drop as soon as the first probe size fails"
    );
    assert_eq!(lab.found(), NARROW);
    lab.carries = 1440;
    lab.run(700 * SECOND);
    assert_eq!(lab.mtu.mtu(), measured(1440));
}

#[test]
fn a_steady_flow_hides_a_black_hole_for_only_a_few_seconds() {
    let mut lab = Lab::new(8940);
    assert_eq!(lab.found(), measured(8940));
    for _ in 0..5 {
        lab.probes.clear();
        lab.run(MTU_CONFIRM_BUSY + LOOK);
        assert!(lab.probes.contains(&8940));
    }
}

#[test]
fn detects_a_larger_mtu_with_infrequent_probes() {
    let mut lab = Lab::new(1440);
    assert_eq!(lab.found(), measured(1440));
    lab.probes.clear();
    lab.run(3600 * SECOND);
    let raising = lab.probes.iter().filter(|length| **length > 1440).count();
    assert!(raising <= 6 * MTU_PROBES_MAX as usize, "{raising}");
    assert!(
        lab.probes.len() - raising <= 900,
        "there must be at most one confirmation per 4 s"
    );
    lab.carries = 8940;
    lab.run(MTU_RAISE_INTERVAL + 20 * SECOND);
    assert_eq!(lab.mtu.mtu(), measured(8940));
}

#[test]
fn a_black_hole_lowers_the_mtu() {
    for (before, after) in [(8940, 1440), (1440, 1300), (1440, MTU_MIN - 20)] {
        let mut lab = Lab::new(before);
        assert_eq!(lab.found(), measured(before));
        (lab.carries, lab.hears) = (after, false);
        lab.run(4 * SECOND);
        let meanwhile = lab.mtu.mtu();
        assert!(
            meanwhile == SHORTEST || meanwhile == NARROW,
            "{after}: {meanwhile:?}"
        );
        lab.run(30 * SECOND);
        let found = lab.mtu.mtu();
        assert!(
            found.length <= after && after - found.length < MTU_STEP || found == NARROW,
            "{found:?}"
        );
        assert_eq!(found == NARROW, after < MTU_MIN);
    }
}

#[test]
fn a_black_hole_is_detected_while_the_sender_backs_off() {
    for searches_upwards in [false, true] {
        let mut lab = Lab::new(1440);
        lab.interface = 1440;
        lab.look();
        (lab.interface, lab.carries) = (MTU_MAX, 1300);
        if searches_upwards {
            lab.mtu.handle_local_change(lab.now);
        }
        lab.look();
        (lab.sends, lab.hears) = (false, false);
        let end = lab.now + MTU_CONFIRM_SILENT + SECOND;
        // A path without traffic is rarely polled, so only the deadlines count.
        while let Some(deadline) = lab.mtu.deadline().filter(|at| *at < end) {
            lab.now = deadline;
            lab.look();
        }
        assert_eq!(
            lab.mtu.mtu(),
            SHORTEST,
            "searches upwards: {searches_upwards}"
        );
    }
}

#[test]
fn short_packets_of_another_flow_do_not_hide_a_black_hole() {
    let mut lab = Lab::new(1440);
    lab.interface = 1440;
    lab.look();
    (lab.carries, lab.sends) = (1300, false);
    for _ in 0..20 {
        lab.traffic.sent += 84;
        lab.run(LOOK);
    }
    assert_eq!(lab.mtu.mtu(), SHORTEST);
}

#[test]
fn rare_long_packets_without_replies_still_raise_the_mtu() {
    let mut lab = Lab::new(1440);
    assert_eq!(lab.found(), measured(1440));
    (lab.carries, lab.sends, lab.hears) = (8940, false, false);
    lab.run(MTU_RAISE_INTERVAL);
    lab.traffic.sent += 1440;
    assert_eq!(lab.found(), measured(8940));
}

#[test]
fn silence_costs_one_probe_after_a_long_packet_and_none_after_a_short_one() {
    for (length, probes) in [(1440, 1), (100, 0)] {
        let mut lab = Lab::new(1440);
        lab.interface = 1440;
        (lab.sends, lab.hears, lab.traffic.sent) = (false, false, 100);
        lab.run(MTU_CONFIRM_SILENT);
        lab.probes.clear();
        lab.traffic.sent += length;
        assert_eq!(
            (lab.found(), lab.probes.len(), lab.mtu.deadline()),
            (measured(1440), probes, None)
        );
    }
}

#[test]
fn a_total_outage_leaves_the_mtu_unchanged() {
    let mut lab = Lab::new(1440);
    assert_eq!(lab.found(), measured(1440));
    (lab.is_overdue, lab.hears) = (true, false);
    lab.run(600 * SECOND);
    assert_eq!(lab.mtu.mtu(), measured(1440));
}

#[test]
fn a_search_ends_on_a_path_that_is_often_overdue() {
    let mut lab = Lab::new(MTU_MIN);
    for round in 0..200 {
        lab.is_overdue = round % 2 == 0;
        lab.run(2 * LOOK);
    }
    assert_eq!(lab.mtu.mtu(), measured(MTU_MIN));
}

#[test]
fn a_path_change_restarts_the_search() {
    let mut lab = Lab::new(8940);
    assert_eq!(lab.found(), measured(8940));
    (lab.path, lab.sends, lab.carries) = (path(2), false, 1440);
    lab.run(LOOK);
    assert_eq!(lab.mtu.mtu(), ASSUMED);
    let stale = lab.probes.len() as u64 + 7;
    lab.mtu.handle_answer(stale, lab.now);
    assert_eq!(lab.mtu.mtu(), ASSUMED);
    lab.sends = true;
    assert_eq!(lab.found(), measured(1440));
}

#[test]
fn local_fragmentation_starts_an_mtu_search_at_once() {
    let mut lab = Lab::new(8940);
    assert_eq!(lab.found(), measured(8940));
    lab.sends = false;
    lab.run(MTU_CONFIRM_INTERVAL);
    (lab.interface, lab.carries) = (1440, 1440);
    let before = lab.mtu.mtu();
    lab.mtu.handle_too_long(lab.now);
    lab.look();
    assert_eq!((before, lab.mtu.mtu()), (measured(8940), measured(1440)));
}

#[test]
fn probes_and_results_never_exceed_the_ceiling() {
    for ceiling in [MTU_MIN, 1300, MTU_ASSUMED, 1500, 9000] {
        let mut lab = Lab::new(MTU_MAX);
        lab.mtu = PathMtu::new(ceiling, 1);
        assert_eq!(lab.mtu.mtu().length, ceiling.min(MTU_ASSUMED));
        assert_eq!(lab.found(), measured(ceiling));
        assert!(
            lab.probes.iter().all(|length| *length <= ceiling),
            "{:?}",
            lab.probes
        );
    }
}
