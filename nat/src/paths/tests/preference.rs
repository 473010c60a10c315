//! Streams where UDP is throttled, and backup uplinks.

use super::*;
use wire::control::StreamRequest;

const STREAM: Remote = Remote::Stream(1);
const UDP_RATE: u64 = 125_000;

/// Lets seconds pass in which all paths answer, and packets wait for the paths in use. These
/// deliver `UDP_RATE`, or `stream_rate` if the stream is among them. Returns the number of dials.
fn transfer(f: &mut Fixture, seconds: u32, stream_rate: u64) -> u32 {
    carry(f, seconds, stream_rate, false)
}

/// The same beside a call.
fn transfer_and_call(f: &mut Fixture, seconds: u32, stream_rate: u64) -> u32 {
    carry(f, seconds, stream_rate, true)
}

fn carry(f: &mut Fixture, seconds: u32, stream_rate: u64, has_intact_call: bool) -> u32 {
    let mut dials = 0;
    for step in 0..seconds * 10 {
        f.now += Duration::from_millis(100);
        f.packets();
        if step % 10 == 0 {
            let has_stream =
                f.paths.primary() == Some(STREAM) || f.paths.combined(f.now).contains(&STREAM);
            let rate = if has_stream { stream_rate } else { UDP_RATE };
            let delivery = Delivery {
                rate,
                stream_rate: if has_stream { rate } else { 0 },
                is_saturated: true,
                limits_tcp: true,
                has_intact_call,
            };
            f.paths.handle_delivery(delivery, f.now);
        }
        loop {
            match f.poll() {
                Output::Wait => break,
                Output::Probe(token, remote) => _ = f.paths.handle_pong(token, remote, f.now),
                Output::NeedStream => {
                    dials += 1;
                    f.paths.handle_stream(STREAM);
                }
                Output::Announce(..) | Output::Promoted(_) | Output::Suspect | Output::Lost => {}
            }
        }
    }
    dials
}

fn choosing() -> Fixture {
    let mut f = Fixture::connected();
    f.paths.set_choice(true, &[]);
    f
}

#[test]
fn a_stream_that_delivers_much_more_replaces_udp_until_it_slows_down() {
    let mut f = choosing();
    assert_eq!(transfer(&mut f, THROTTLED_SECONDS - 1, 10 * UDP_RATE), 0);
    assert_eq!(transfer(&mut f, 7, 10 * UDP_RATE), 1);
    assert_eq!(
        f.paths.stream_choice(),
        Some(StreamChoice::Faster(UDP_RATE))
    );
    assert_eq!(f.paths.stream_request(), Some(StreamRequest::Faster));

    f.paths.handle_upgrade(f.now);
    transfer(&mut f, 60, 10 * UDP_RATE);
    assert_eq!(f.paths.primary(), Some(STREAM));

    transfer(&mut f, THROTTLED_SECONDS + 1, UDP_RATE);
    assert_eq!(f.paths.primary(), Some(address(1)));
}

#[test]
fn a_slow_link_is_tried_ever_more_rarely_and_never_leaves_udp() {
    let mut f = choosing();
    let mut dials = 0;
    for _ in 0..3600 {
        dials += transfer(&mut f, 1, UDP_RATE * 3 / 2);
        assert_eq!(f.paths.primary(), Some(address(1)));
    }
    assert_eq!(dials, 3);
    assert!(!f.paths.uses(STREAM));
}

#[test]
fn a_trial_waits_for_a_transfer_that_is_slow_to_speed_up_but_not_for_a_full_link() {
    for (is_saturated, limits_tcp, request) in [
        (false, false, Some(StreamRequest::Faster)),
        // A video overloads UDP, while the stream is idle.
        (true, false, Some(StreamRequest::Faster)),
        (true, true, None),
    ] {
        let mut f = choosing();
        transfer(&mut f, THROTTLED_SECONDS + 1, UDP_RATE);
        let unchanged = Delivery {
            rate: UDP_RATE,
            stream_rate: 0,
            is_saturated,
            limits_tcp,
            has_intact_call: false,
        };
        for _ in 0..10 {
            f.send_traffic(Duration::from_secs(1), true);
            f.paths.handle_delivery(unchanged, f.now);
        }

        transfer(&mut f, 4, 10 * UDP_RATE);
        assert_eq!(f.paths.stream_request(), request);
    }
}

#[test]
fn a_short_and_clean_path_is_shaped_during_a_trial() {
    let mut f = choosing();
    transfer(&mut f, THROTTLED_SECONDS + 2, UDP_RATE);
    assert!(!f.paths.is_slow_or_lossy());
    assert!(f.paths.needs_shaping());

    transfer(&mut f, 10, UDP_RATE);
    assert!(!f.paths.needs_shaping());
}

#[test]
fn an_idle_stream_does_not_win_when_udp_recovers() {
    let mut f = choosing();
    transfer(&mut f, THROTTLED_SECONDS + 2, UDP_RATE);
    let recovered = Delivery {
        rate: 10 * UDP_RATE,
        stream_rate: 0,
        is_saturated: false,
        limits_tcp: false,
        has_intact_call: false,
    };
    (0..5).for_each(|_| f.paths.handle_delivery(recovered, f.now));
    assert_eq!(f.paths.stream_request(), Some(StreamRequest::Trial));
}

#[test]
fn a_stream_that_has_closed_cannot_win() {
    let mut f = choosing();
    transfer(&mut f, THROTTLED_SECONDS + 2, UDP_RATE);
    assert!(f.paths.combined(f.now).contains(&STREAM));

    f.paths.handle_gone(STREAM);
    let delivery = Delivery {
        rate: 10 * UDP_RATE,
        stream_rate: 9 * UDP_RATE,
        is_saturated: true,
        limits_tcp: true,
        has_intact_call: false,
    };
    (0..5).for_each(|_| f.paths.handle_delivery(delivery, f.now));
    assert_ne!(f.paths.stream_request(), Some(StreamRequest::Faster));
}

#[test]
fn a_lost_trial_is_repeated_when_the_peer_has_moved() {
    let mut f = choosing();
    assert_eq!(transfer(&mut f, 60, UDP_RATE), 1);

    let elsewhere = Remote::udp(([203, 0, 113, 77], 1).into());
    f.paths.handle_handshake(elsewhere, f.now);
    assert_eq!(transfer(&mut f, THROTTLED_SECONDS + 2, UDP_RATE), 1);
}

#[test]
fn a_peer_that_alternates_between_two_addresses_gets_one_trial_at_each() {
    let mut f = choosing();
    let mut dials = 0;
    for host in [76, 77].repeat(4) {
        let remote = Remote::udp(([203, 0, 113, host], 1).into());
        f.paths.handle_gone(f.paths.primary().unwrap());
        f.paths.handle_handshake(remote, f.now);
        dials += transfer(&mut f, 40, UDP_RATE);
    }
    assert_eq!(dials, 2);
}

#[test]
fn only_a_transfer_that_stays_at_the_limit_begins_a_trial() {
    // Seconds from one saturated second to the next, and the rate between them.
    for (interval, later_rate, request) in [
        (3, UDP_RATE, Some(StreamRequest::Trial)),
        (3, UDP_RATE / 2, None),
        (60, UDP_RATE, None),
    ] {
        let mut f = choosing();
        for second in 0..THROTTLED_SECONDS {
            let is_saturated = second % interval == 0;
            let delivery = Delivery {
                rate: if is_saturated { UDP_RATE } else { later_rate },
                stream_rate: 0,
                is_saturated,
                limits_tcp: is_saturated,
                has_intact_call: false,
            };
            f.paths.handle_delivery(delivery, f.now);
        }
        assert_eq!(f.paths.stream_request(), request);
    }
}

#[test]
fn a_call_postpones_trials_but_does_not_keep_a_slow_stream() {
    let mut f = choosing();
    assert_eq!(transfer_and_call(&mut f, 60, 10 * UDP_RATE), 0);
    assert_eq!(transfer(&mut f, 20, 10 * UDP_RATE), 1);

    transfer_and_call(&mut f, 3600, 10 * UDP_RATE);
    assert_eq!(f.paths.primary(), Some(STREAM));

    transfer_and_call(&mut f, THROTTLED_SECONDS + 1, UDP_RATE);
    assert_eq!(f.paths.primary(), Some(address(1)));
}

#[test]
fn an_endless_call_does_not_keep_a_stream_for_ever() {
    let mut f = choosing();
    transfer(&mut f, 20, 10 * UDP_RATE);
    transfer_and_call(&mut f, 4 * 3600, 10 * UDP_RATE);
    assert_eq!(f.paths.primary(), Some(address(1)));
}

#[test]
fn the_receiver_follows_the_request_of_the_sender() {
    let mut f = choosing();
    f.paths
        .handle_stream_request(Some(StreamRequest::Trial), f.now);
    assert_eq!(transfer(&mut f, 1, 0), 1);
    assert!(f.paths.is_expected(STREAM));

    f.paths
        .handle_stream_request(Some(StreamRequest::Faster), f.now);
    transfer(&mut f, 2, 0);
    assert_eq!(f.paths.stream_choice(), Some(StreamChoice::FasterForPeer));

    f.paths.handle_stream_request(None, f.now);
    transfer(&mut f, 1, 0);
    assert_eq!(f.paths.primary(), Some(address(1)));
}

#[test]
fn a_backup_uplink_is_left_as_soon_as_the_preferred_route_answers() {
    let backup = Remote::Udp {
        socket: SocketId(SocketId::BACKUPS.start),
        address: candidate(1).socket_address(),
    };
    let mut f = Fixture::new();
    f.paths.handle_handshake(backup, f.now);
    assert!(f.paths.answers_on(backup));

    transfer(&mut f, 1, 0);
    assert_eq!(f.paths.primary(), Some(address(1)));
    assert!(!f.paths.answers_on(backup));

    f.send_traffic(Duration::from_secs(2), false);
    assert!(f.paths.answers_on(backup));
}
