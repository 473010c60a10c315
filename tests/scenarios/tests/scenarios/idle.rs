//! An idle node rarely wakes and rarely sends.

use crate::lab::{GROUP, LATENCY, Lab};
use nat::{Remote, stun};
use overlay::{Carriers, DialStreams};
use std::time::Duration;

const SECOND: Duration = Duration::from_secs(1);
const TEN_MINUTES: Duration = Duration::from_secs(600);

#[test]
fn an_idle_node_seldom_wakes_and_seldom_sends() {
    let mut lab = Lab::with(&["b", "c", "d", "e"]);
    lab.run(TEN_MINUTES);
    lab.forget_sent();
    let before = lab[0].activity.wakes;
    lab.run(TEN_MINUTES);
    let wake_ups = lab[0].activity.wakes - before;
    let a = lab.remote(0);
    let sent: usize = lab
        .sent()
        .iter()
        .filter(|f| f.from == a)
        .map(|f| f.bytes.len())
        .sum();
    // At most a probe for each of four peers every 25 s, and the review every 5 s.
    assert!(wake_ups <= 4 * 25 + 120, "{wake_ups}");
    // Rekeys cause most of the traffic: an initiation has 1232 bytes, and is repeated with a
    // cookie.
    assert!(
        sent < 4 * 12 * 600,
        "{sent} bytes in ten minutes to four peers"
    );
    assert!((1..5).all(|peer| lab.connected(0, peer)));
}

#[test]
fn the_first_packet_on_an_idle_path_brings_its_check_forward_at_both_ends() {
    let mut lab = Lab::with(&["b"]);
    lab.run(TEN_MINUTES);
    // Stop just after a review, when the next deadlines are seconds away.
    let is_asleep = |lab: &Lab, at: usize| lab[at].wake.unwrap() > lab.now() + SECOND;
    while !(is_asleep(&lab, 0) && is_asleep(&lab, 1)) {
        lab.run(SECOND / 10);
    }
    lab.send(0, 1, b"first");
    lab.run(LATENCY);
    assert!(lab.tables(1).take_traffic_alarm());
    assert!(!lab.tables(1).take_traffic_alarm());
    for machine in lab.machines() {
        assert!(machine.wake.unwrap() < lab.now() + SECOND / 5);
    }
}

/// A founder that dials over TCP and sends beacons, ten minutes after both of its peers went off.
fn lab_with_absent_peers() -> Lab {
    let mut lab = Lab::with(&["b", "c"]);
    lab[0].streams = DialStreams::WhenAlone;
    lab.restart(0);
    let carriers = Carriers {
        lan: true,
        dht: false,
    };
    lab.command(0, |node, now| {
        node.peering_mut().handle_carriers(carriers, now)
    });
    lab.run(TEN_MINUTES);
    lab.pause(1);
    lab.pause(2);
    lab.run(TEN_MINUTES);
    lab.forget_sent();
    lab[0].outputs.dials.clear();
    lab
}

#[test]
fn searches_for_absent_peers_back_off() {
    let mut lab = lab_with_absent_peers();
    lab.run(TEN_MINUTES);
    let (beacons, others): (Vec<_>, Vec<_>) = lab
        .sent()
        .iter()
        .partition(|it| it.to == Remote::udp(GROUP));
    let (knocks, initiations): (Vec<_>, Vec<_>) = others
        .into_iter()
        .partition(|it| stun::is_request(&it.bytes));
    assert!(beacons.len() <= 2, "{} beacons", beacons.len());
    assert!(knocks.len() <= 2 * 21, "{} knocks", knocks.len());
    assert!(initiations.len() <= 4, "{} initiations", initiations.len());
    // Two ports of two peers, in one of 17 rounds.
    let dials = lab[0].outputs.dials.len();
    assert!((1..=4 * 4).contains(&dials), "{dials} dials");
}

#[test]
fn an_absent_peer_gets_an_initiation_at_once_for_a_packet_or_a_new_network() {
    let causes: [fn(&mut Lab); 2] = [|lab| _ = lab.send(0, 1, b"hello"), |lab| lab.carry(0, 77)];
    for cause in causes {
        let mut lab = lab_with_absent_peers();
        cause(&mut lab);
        let is_initiation = |bytes: &[u8]| bytes.len() > 1000;
        let to_peer = lab.sent().iter().filter(|it| it.to == lab.remote(1));
        assert!(to_peer.map(|it| &it.bytes[..]).any(is_initiation));
    }
}

#[test]
fn only_the_first_answer_to_our_own_knock_causes_an_initiation() {
    let mut lab = lab_with_absent_peers();
    let peer = lab.remote(1);
    while !lab.sent().iter().any(|it| it.to == peer) {
        lab.run(SECOND);
    }
    let mut answer = lab.sent().iter().find(|it| it.to == peer).unwrap().clone();
    (answer.from, answer.to) = (answer.to, answer.from);
    let genuine = stun::bare_response(&answer.bytes).unwrap();
    let guessed = stun::bare_response(&stun::request([7; 12])).unwrap();

    let caused = [guessed, genuine.clone(), genuine].map(|bytes| {
        lab.forget_sent();
        answer.bytes = bytes;
        lab.arrive(&answer);
        lab.run(3 * SECOND);
        lab.sent().iter().any(|it| it.to == peer)
    });
    assert_eq!(caused, [false, true, false]);
}

#[test]
fn a_founder_without_peers_wakes_only_to_check_credentials() {
    let mut lab = Lab::new();
    lab.run(TEN_MINUTES);
    assert!(lab.sent().is_empty());
    assert!(lab[0].activity.wakes <= 123, "{}", lab[0].activity.wakes);
}

#[test]
fn a_node_does_not_answer_its_own_knock_at_the_former_address_of_a_peer() {
    let mut lab = Lab::with(&["b"]);
    lab.pause(1);
    lab.carry(0, 10);
    assert_eq!(lab.remote(0), lab.remote(1));
    lab.run(TEN_MINUTES);
    lab.forget_sent();
    lab.run(TEN_MINUTES);
    assert!(lab.sent().is_empty(), "{} datagrams", lab.sent().len());
}
