//! Single senders and receivers, above all with a peer that sends false reports or false headers,
//! or nothing at all.

use crate::link::ms;
use crate::world::{self, number_of, packet, packet_of, start};
use shaper::{Receiver, Sender, Statistics, Transmit};
use std::collections::VecDeque;
use std::ops::RangeFrom;
use std::time::Instant;
use wire::SplitMix64;
use wire::datagram::{Report, ShapedContent, ShapedHeader};

const MEMORY_MAX: usize = 1 << 20;
/// The paths during a trial.
const UDP: u8 = 0;
const STREAM: u8 = 1;
/// Another UDP path.
const SECOND_UPLINK: u8 = 2;

fn header(original_distance: u16, previous_distance: u16) -> ShapedHeader {
    ShapedHeader {
        original_distance,
        previous_distance,
        ..ShapedHeader::of(ShapedContent::Packet)
    }
}

#[test]
fn false_reports_cause_neither_more_memory_nor_a_flood() {
    for seed in 0..8 {
        let mut random = SplitMix64::new(seed);
        let mut now = start();
        let mut sender = Sender::new(now, now);
        sender.set_paths(0..2, now);
        let (mut counter, mut bytes) = (0, 0);
        for number in 0..20_000 {
            now += ms(0.2);
            sender.handle_packet(
                packet(Some(random.below(3000) as u16), number),
                MEMORY_MAX,
                now,
            );
            if seed > 0 && random.below(20) == 0 {
                let first = u32::saturating_sub(counter, random.below(300) as u32);
                let mut bitmap = vec![0; random.below(64)];
                random.fill(&mut bitmap);
                let arrivals = (0..8)
                    .map(|_| (first + random.below(300) as u32, random.draw() as u32))
                    .collect();
                let request = first + random.below(300) as u32;
                sender.handle_report(
                    &Report {
                        request,
                        first,
                        time_us: 0,
                        arrivals,
                        bitmap,
                    },
                    now,
                );
            }
            while let Some(transmit) = sender.poll_transmit(|| counter + 1, now) {
                (counter, bytes) = (counter + 1, bytes + transmit.payload.len());
            }
            assert!(sender.memory() <= MEMORY_MAX, "seed {seed}");
            assert!(
                sender.deadline().is_none_or(|at| at > now),
                "seed {seed}: the sender must wait"
            );
        }
        assert!(bytes < 2 * 20_000 * 1440, "seed {seed}: {bytes} bytes");
    }
}

#[test]
fn a_ping_leaves_at_once_while_the_window_is_full() {
    let now = start();
    let mut sender = Sender::new(now, now);
    sender.set_paths(0..1, now);
    (0..2000).for_each(|number| sender.handle_packet(packet(Some(1), number), MEMORY_MAX, now));
    let mut counters = 1..;
    while sender
        .poll_transmit(|| counters.next().unwrap(), now)
        .is_some()
    {}
    sender.handle_packet(packet(None, 7), MEMORY_MAX, now);
    let transmit = sender
        .poll_transmit(|| counters.next().unwrap(), now)
        .unwrap();
    assert_eq!(
        (transmit.payload.len(), number_of(transmit.payload)),
        (84, 7)
    );
}

#[test]
fn a_segment_that_is_lost_before_a_rekey_is_repaired_in_its_session() {
    let mut now = start();
    let (mut sender, mut receiver) = (Sender::new(now, now), Receiver::new(now));
    sender.set_paths(0..1, now);
    (0..200).for_each(|number| sender.handle_packet(packet(Some(1), number), MEMORY_MAX, now));

    let (mut counter, mut delivered) = (0, vec![]);
    // The new session is ready after the first window, whose tenth datagram is lost.
    while counter == 0 || !sender.may_leave_session(now) {
        while let Some(transmit) = sender.poll_transmit(|| counter + 1, now) {
            counter += 1;
            let payload = (!transmit.payload.is_empty()).then(|| transmit.payload.to_vec());
            if counter != 10 {
                receiver.handle_datagram((), counter, transmit.header, payload, now);
            }
        }
        sender.begin_rekey(now);
        now += ms(10.0);
        let packets = std::iter::from_fn(|| receiver.poll_packet(MEMORY_MAX, now));
        delivered.extend(packets.map(|packet| number_of(&packet)));
        if let Some(((), report)) = receiver.poll_report(now) {
            sender.handle_report(&report, now);
        }
    }
    assert_eq!(delivered, Vec::from_iter(0..64));

    sender.handle_new_session();
    let next = sender.poll_transmit(|| 1, now + ms(10.0)).unwrap();
    assert_eq!(number_of(next.payload), 64);
}

#[test]
fn a_gap_delays_only_its_own_flow_and_not_for_ever() {
    let now = start();
    let mut receiver = Receiver::new(now);
    // Counters 1, 3 and 5 are one flow, and 2 and 4 another. The first datagram is lost.
    for counter in 2..=5u8 {
        let header = header(0, if counter == 2 { 0 } else { 2 });
        receiver.handle_datagram((), counter.into(), header, Some([counter]), now);
    }
    let mut ready = |now| {
        std::iter::from_fn(|| receiver.poll_packet(MEMORY_MAX, now))
            .flatten()
            .collect::<Vec<_>>()
    };
    assert_eq!(ready(now + ms(1900.0)), [2, 4]);
    assert_eq!(ready(now + ms(2000.0)), [3, 5]);
    assert_eq!((receiver.memory(), receiver.deadline()), (0, None));
}

#[test]
fn false_headers_make_the_receiver_neither_keep_nor_lose_packets() {
    let mut random = SplitMix64::new(1);
    let mut now = start();
    let mut receiver = Receiver::new(now);
    let mut delivered = 0;
    for number in 0..50_000 {
        now += ms(0.01);
        receiver.set_session(number / 20_000);
        let counter = if number % 5000 == 4999 {
            random.draw() as u32
        } else {
            number + random.below(100) as u32
        };
        let header = ShapedHeader {
            is_request: number % 50 == 0,
            ..header(random.below(3) as u16, random.draw() as u16 % 200)
        };
        receiver.handle_datagram(random.below(20), counter, header, Some(vec![0; 1400]), now);
        delivered += std::iter::from_fn(|| receiver.poll_packet(MEMORY_MAX, now)).count();
        assert!(receiver.memory() <= MEMORY_MAX);
        assert!(
            receiver
                .poll_report(now)
                .is_none_or(|(_, report)| Report::parse(&report.encode()).is_some())
        );
    }
    delivered += std::iter::from_fn(|| receiver.poll_packet(MEMORY_MAX, now + ms(2000.0))).count();
    assert_eq!((delivered, receiver.memory()), (50_000, 0));
}

#[test]
fn the_repair_of_a_packet_that_arrived_unshaped_releases_its_successor() {
    let now = start();
    let mut receiver = Receiver::new(now);
    receiver.handle_datagram((), 2, header(0, 1), Some([2]), now);
    assert_eq!(receiver.poll_packet(MEMORY_MAX, now), None);
    receiver.handle_datagram((), 3, header(2, 0), None, now);
    assert_eq!(receiver.poll_packet(MEMORY_MAX, now), Some([2]));
}

#[test]
fn a_steady_stream_on_a_lossy_link_is_not_throttled() {
    let mut now = start();
    let mut random = SplitMix64::new(1);
    let (mut sender, mut receiver) = (Sender::new(now, now), Receiver::new(now));
    sender.set_paths(0..1, now);
    let (mut counter, mut reports) = (0, VecDeque::new());
    // 500 packets a second, 100 ms, 5 % loss.
    for number in 0..10_000 {
        now += ms(2.0);
        while let Some((_, report)) = reports.pop_front_if(|(due, _)| *due <= now) {
            sender.handle_report(&report, now);
        }
        sender.handle_packet(packet(None, number), MEMORY_MAX, now);
        while let Some(transmit) = sender.poll_transmit(|| counter + 1, now) {
            counter += 1;
            if random.below(20) > 0 {
                receiver.handle_datagram((), counter, transmit.header, None::<[u8; 0]>, now);
            }
        }
        reports.extend(
            receiver
                .poll_report(now)
                .map(|((), report)| (now + ms(100.0), report)),
        );
        assert_eq!(sender.memory(), 0, "packet {number} has to wait");
    }
}

#[test]
fn the_backlog_of_another_peer_does_not_close_a_shared_stream() {
    let mut now = start();
    let mut sender = Sender::new(now, now);
    sender.set_paths(0..1, now);
    (0..20).for_each(|number| sender.handle_packet(packet(Some(1), number), MEMORY_MAX, now));
    let (mut counters, mut packets) = (1.., 0);
    for _ in 0..400 {
        now += ms(1.0);
        sender.handle_stream(0, true, now);
        while let Some(transmit) = sender.poll_transmit(|| counters.next().unwrap(), now) {
            packets += usize::from(!transmit.payload.is_empty());
        }
    }
    assert_eq!(packets, 20);
}

#[test]
fn a_call_returns_from_a_stream_as_soon_as_udp_works() {
    let now = start();
    let mut sender = Sender::new(now, now);
    sender.set_paths([STREAM, UDP].into_iter(), now);
    sender.handle_stream(STREAM, false, now);
    let report = Report {
        request: 0,
        first: 0,
        time_us: 0,
        arrivals: vec![],
        bitmap: vec![],
    };
    sender.handle_report(&report, now);

    sender.handle_packet(packet(None, 0), MEMORY_MAX, now);
    assert_eq!(sender.poll_transmit(|| 1, now).unwrap().path, UDP);
}

/// A sender with the paths [`UDP`] and [`STREAM`], as during a trial.
fn sender_on_trial(now: Instant) -> Sender<u8> {
    let mut sender = Sender::new(now, now);
    sender.set_paths([UDP, STREAM].into_iter(), now);
    sender.handle_stream(STREAM, false, now);
    sender
}

/// The paths on which packets leave now, without repetitions.
fn paths_used(sender: &mut Sender<u8>, counters: &mut RangeFrom<u32>, now: Instant) -> Vec<u8> {
    let mut paths = vec![];
    while let Some(transmit) = sender.poll_transmit(|| counters.next().unwrap(), now) {
        if !transmit.payload.is_empty() {
            paths.push(transmit.path);
        }
    }
    paths.dedup();
    paths
}

#[test]
fn segments_fill_a_stream_before_they_use_udp() {
    let now = start();
    let mut sender = sender_on_trial(now);
    for number in 0..300 {
        sender.handle_packet(packet(Some(1), number), MEMORY_MAX, now);
    }
    assert_eq!(paths_used(&mut sender, &mut (1..), now), [STREAM, UDP]);
}

#[test]
fn segments_leave_a_stream_that_has_stalled() {
    let mut now = start();
    let mut sender = sender_on_trial(now);
    let mut counters = 1..;
    sender.handle_packet(packet(Some(1), 0), MEMORY_MAX, now);
    for _ in 0..25 {
        paths_used(&mut sender, &mut counters, now);
        now += ms(100.0);
    }

    sender.handle_packet(packet(Some(2), 1), MEMORY_MAX, now);
    assert_eq!(paths_used(&mut sender, &mut counters, now), [UDP]);
}

/// Sends so many segments and a datagram of a video every 10 ms, for just over a second.
fn statistics_of(paths: &[u8], segments: u32, is_lost: fn(&Transmit<u8>) -> bool) -> Statistics {
    let mut now = start();
    let (mut sender, mut receiver) = (Sender::new(now, now), Receiver::new(now));
    sender.set_paths(paths.iter().copied(), now);
    sender.handle_stream(STREAM, false, now);

    let mut counter = 0;
    for number in 0..110 {
        for _ in 0..segments {
            sender.handle_packet(packet(Some(1), number), MEMORY_MAX, now);
        }
        sender.handle_packet(packet_of(world::UDP, 1, 1200, number), MEMORY_MAX, now);
        while let Some(transmit) = sender.poll_transmit(|| counter + 1, now) {
            counter += 1;
            if !is_lost(&transmit) {
                let (path, header) = (transmit.path, transmit.header);
                receiver.handle_datagram(path, counter, header, None::<[u8; 0]>, now);
            }
        }

        now += ms(10.0);
        while let Some((_, report)) = receiver.poll_report(now) {
            sender.handle_report(&report, now);
        }
    }
    sender.take_statistics(now)
}

#[test]
fn only_a_length_that_arrives_over_every_udp_path_is_evidence_for_the_mtu() {
    let longest = |paths, is_lost| statistics_of(paths, 1, is_lost).longest_arrived;
    assert_eq!(longest(&[UDP], |_| false), 1440);
    assert_eq!(longest(&[UDP], |sent| sent.payload.len() > 1200), 1200);
    assert_eq!(longest(&[UDP, STREAM], |_| false), 1200);

    let combined = |is_lost| statistics_of(&[UDP, SECOND_UPLINK], 100, is_lost).longest_arrived;
    assert_eq!(combined(|_| false), 1440);
    assert_eq!(
        combined(|sent| sent.path == UDP && sent.payload.len() > 1200),
        1200
    );
}

#[test]
fn a_video_that_overloads_udp_does_not_limit_tcp_on_a_stream() {
    let is_lost = |sent: &Transmit<u8>| {
        sent.path == UDP && !sent.payload.is_empty() && !number_of(sent.payload).is_multiple_of(3)
    };
    let on_trial = statistics_of(&[UDP, STREAM], 1, is_lost);
    assert!(on_trial.is_saturated && !on_trial.limits_tcp);
    assert!((1..on_trial.rate).contains(&on_trial.stream_rate));
    assert!(statistics_of(&[UDP], 1, is_lost).limits_tcp);
}

#[test]
fn a_stalled_uplink_is_asked_again_without_a_download() {
    let mut now = start();
    let mut sender = Sender::new(now, now);
    sender.set_paths(0..2, now);
    sender.handle_packet(packet(None, 0), MEMORY_MAX, now);
    let (mut counters, mut requests) = (1.., 0);
    for _ in 0..90 {
        while let Some(transmit) = sender.poll_transmit(|| counters.next().unwrap(), now) {
            requests += usize::from(transmit.path == 0);
        }
        now += ms(100.0);
    }
    assert!((3..10).contains(&requests), "{requests}");
}
