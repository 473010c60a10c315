use crate::lab::{LATENCY, Lab};
use overlay::{Ipv6View, PathView, Reach};
use std::time::Duration;
use wire::{Candidate, NodeId};

const SECOND: Duration = Duration::from_secs(1);

#[test]
fn a_connected_peer_is_direct_and_needs_no_advice() {
    let lab = Lab::with(&["b"]);
    let remote = lab.remote(1);
    let path = PathView::Direct { remote };
    assert_eq!(lab.peer(0, 1).unwrap().path, path);
    let why = lab.node(0).peering().why(&lab.id(1), lab.now()).unwrap();
    assert_eq!((why.name.as_str(), &why.path), ("b", &path));
    assert_eq!(
        (&*why.reason.to_string(), why.advice.len(), why.next_try),
        ("the path is direct", 0, None)
    );
    assert_eq!(why.round_trip, Some(2 * LATENCY));
    assert_eq!(why.attempts, []);
    let netcheck = lab.node(0).peering().netcheck(lab.now());
    assert_eq!(netcheck.udp, Reach::Works);
    assert_eq!(netcheck.candidates, [lab.remote(0).candidate().unwrap()]);
    assert_eq!(
        (netcheck.tcp, netcheck.ipv6),
        (Reach::Unknown, Ipv6View::default())
    );
}

#[test]
fn a_silent_peer_shows_its_attempts_and_next_retry() {
    let mut lab = Lab::with(&["b"]);
    lab.pause(1);
    lab.run(60 * SECOND);
    assert_eq!(lab.peer(0, 1).unwrap().path, PathView::None);
    let why = lab.node(0).peering().why(&lab.id(1), lab.now()).unwrap();
    assert_eq!(
        why.reason.to_string(),
        "b does not answer at its only known address"
    );
    assert!(
        why.advice[0].to_string().contains("b is up"),
        "{:?}",
        why.advice
    );
    let [attempt] = &why.attempts[..] else {
        panic!("{:?}", why.attempts)
    };
    assert!(attempt.probes > 2 && attempt.took > 10 * SECOND && attempt.result == "no answer yet");
    assert!(
        why.next_try.is_some_and(|wait| wait <= 60 * SECOND),
        "{:?}",
        why.next_try
    );
    assert_eq!(
        lab.node(0).peering().netcheck(lab.now()).udp,
        Reach::Unknown,
        "a silent peer must not imply that UDP is blocked"
    );
}

#[test]
fn why_excludes_unknown_nodes_and_ourselves_and_revoked_nodes_have_no_retry() {
    let mut lab = Lab::with(&["b"]);
    let node = lab.node(0);
    assert_eq!(node.peering().why(&lab.id(0), lab.now()), None);
    assert_eq!(node.peering().why(&NodeId([9; 32]), lab.now()), None);
    lab.command(0, |node, now| node.membership_mut().revoke("b", now))
        .unwrap();
    lab.run(SECOND);
    let why = lab.node(0).peering().why(&lab.id(1), lab.now()).unwrap();
    assert_eq!(
        (&*why.reason.to_string(), why.next_try),
        ("b was removed from the network", None)
    );
}

#[test]
fn only_a_global_ipv6_address_counts_in_netcheck() {
    let mut lab = Lab::new();
    for (address, is_global) in [
        ("[2001:db8::1]:7", true),
        ("[fd00::1]:7", false),
        ("192.0.2.1:7", false),
    ] {
        let candidates = vec![Candidate::new(address.parse().unwrap()).unwrap()];
        lab.command(0, |node, now| {
            node.peering_mut().handle_candidates(candidates, now)
        });
        let ipv6 = lab.node(0).peering().netcheck(lab.now()).ipv6;
        assert_eq!(
            (ipv6.has_address, ipv6.reach),
            (is_global, Reach::Unknown),
            "{address}"
        );
    }
}
