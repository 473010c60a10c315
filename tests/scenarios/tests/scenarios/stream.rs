//! Streams: which are dialled, which are kept and which are closed.

use crate::lab::{Flight, Lab, any_member};
use membership::limits::ENROLMENT_LIFE;
use nat::Remote;
use overlay::fixture;
use overlay::limits::{STREAM_CHECK_INTERVAL, STREAM_PROOF_TIME, STREAM_RETRY, STREAM_RETRY_MAX};
use overlay::{DialStreams, StreamAddress};
use std::time::Duration;
use wire::datagram::Datagram;
use wire::{Endpoint, StreamUrl};

const SECOND: Duration = Duration::from_secs(1);

fn open(lab: &mut Lab, at: usize, number: u32) {
    let remote = StreamAddress::Ip(([198, 51, 100, 7], 40_000).into());
    lab.command(at, |node, now| {
        node.peering_mut()
            .handle_stream_opened(number, &remote, false, now)
    });
}

#[test]
fn an_unauthenticated_stream_is_closed_and_a_peers_stream_lasts_as_long_as_the_peer() {
    let mut lab = Lab::with(&["b"]);
    let b = lab.id(1);
    open(&mut lab, 0, 1);
    open(&mut lab, 0, 2);
    lab.command(0, |node, _| {
        fixture::peer(node.components_mut().peering, &b)
            .paths()
            .handle_stream(Remote::Stream(2))
    });
    lab.run(STREAM_PROOF_TIME - SECOND);
    assert!(lab[0].outputs.closed_streams.is_empty());
    lab.run(2 * SECOND);
    assert_eq!(lab[0].outputs.closed_streams, [1]);
    lab.run(STREAM_CHECK_INTERVAL * 3);
    assert_eq!(lab[0].outputs.closed_streams, [1]);
    lab.command(1, |node, now| node.close(now));
    lab.pause(1);
    lab.run(STREAM_CHECK_INTERVAL * 2);
    assert_eq!(lab[0].outputs.closed_streams, [1, 2]);
}

#[test]
fn a_dialled_stream_on_which_no_member_answers_is_closed() {
    let mut lab = Lab::with(&["b"]);
    lab.command(0, |node, _| {
        node.peering_mut()
            .handle_endpoints(vec![Endpoint::Url(url("a.example"))])
    });
    lab.run(60 * SECOND);
    lab.pause(0);
    lab.restart(1);
    let remote = StreamAddress::Url(url("a.example"));
    lab.command(1, |node, now| {
        node.peering_mut()
            .handle_stream_opened(7, &remote, true, now)
    });
    lab.run(STREAM_PROOF_TIME + SECOND);
    assert_eq!(lab[1].outputs.closed_streams, [7]);
}

#[test]
fn an_initiation_is_sent_only_on_a_new_stream_but_never_twice_in_a_row() {
    let mut lab = Lab::with(&["b"]);
    lab.command(0, |node, _| {
        node.peering_mut()
            .handle_endpoints(vec![Endpoint::Url(url("a.example"))])
    });
    lab.run(60 * SECOND);
    lab.pause(0);
    lab.restart(1);
    lab.run(5 * SECOND);
    lab.forget_sent();
    let targets = |lab: &Lab| -> Vec<Remote> {
        let is_initiation =
            |it: &&Flight| matches!(Datagram::parse(&it.bytes), Some(Datagram::Initiation(_)));
        lab.sent()
            .iter()
            .filter(is_initiation)
            .map(|flight| flight.to)
            .collect()
    };
    let remote = StreamAddress::Url(url("a.example"));
    for _ in 0..30 {
        lab.command(1, |node, now| {
            node.peering_mut()
                .handle_stream_opened(7, &remote, true, now)
        });
        lab.run(SECOND / 10);
    }
    assert_eq!(
        targets(&lab)[..3],
        [Remote::Stream(7), Remote::Stream(7), lab.remote(0)]
    );
}

#[test]
fn a_joiners_stream_stays_open_until_enrolment_times_out() {
    let mut lab = Lab::with(&[]);
    let invite = lab.invite(0, &any_member());
    open(&mut lab, 0, 1);
    open(&mut lab, 0, 2);
    lab.apply(&invite, "c");
    let is_first =
        |flight: &&Flight| matches!(Datagram::parse(&flight.bytes), Some(Datagram::Enrolment(_)));
    let first = lab
        .sent()
        .iter()
        .find(is_first)
        .expect("the joiner must send at once")
        .clone();
    lab.arrive_unchecked(&Flight {
        from: Remote::Stream(1),
        ..first.clone()
    });
    let from = Remote::Stream(2);
    let bytes = first.bytes[..first.bytes.len() - 1].to_vec();
    lab.arrive_unchecked(&Flight {
        from,
        bytes,
        ..first
    });
    lab.run(STREAM_PROOF_TIME + SECOND);
    assert_eq!(lab[0].outputs.closed_streams, [2]);
    lab.run(ENROLMENT_LIFE);
    assert_eq!(lab[0].outputs.closed_streams, [2, 1]);
}

fn url(host: &str) -> StreamUrl {
    format!("wss://{host}").parse().unwrap()
}

/// The URLs that a machine has dialled since the last call.
fn dialled_urls(lab: &mut Lab, at: usize) -> Vec<StreamUrl> {
    let url = |to| {
        if let StreamAddress::Url(url) = to {
            Some(url)
        } else {
            None
        }
    };
    lab[at].outputs.dials.drain(..).filter_map(url).collect()
}

#[test]
fn the_url_of_a_missing_member_is_dialled_less_and_less_often_while_another_peer_is_connected() {
    let mut lab = Lab::with(&["b", "c"]);
    lab.command(0, |node, _| {
        node.peering_mut()
            .handle_endpoints(vec![Endpoint::Url(url("a.example"))])
    });
    lab.run(60 * SECOND);
    lab[1].streams = DialStreams::WhenAlone;
    lab.restart(1);
    lab.run(60 * SECOND);
    assert_eq!(lab[1].outputs.dials, [], "UDP works");

    lab.pause(0);
    lab.restart(1);
    lab.run(STREAM_RETRY);
    assert!(lab.connected(1, 2));
    assert_eq!(dialled_urls(&mut lab, 1), [url("a.example")]);
    lab.run(3 * STREAM_RETRY_MAX);
    dialled_urls(&mut lab, 1);
    lab.run(5 * STREAM_RETRY_MAX);
    assert_eq!(dialled_urls(&mut lab, 1).len(), 5);

    let remote = StreamAddress::Url(url("a.example"));
    lab.command(1, |node, now| {
        node.peering_mut()
            .handle_stream_opened(7, &remote, true, now)
    });
    let mut is_offered = |to| {
        let to = lab.id(to);
        fixture::peer(lab.node_mut(1).components_mut().peering, &to)
            .paths()
            .uses(Remote::Stream(7))
    };
    assert!(is_offered(0) && !is_offered(2));
}

#[test]
fn the_urls_of_the_invite_are_dialled_in_turn_while_no_record_has_one() {
    let mut lab = Lab::with(&["b"]);
    lab.run(60 * SECOND);
    lab.pause(0);
    lab[1].streams = DialStreams::WhenAlone;
    lab.restart(1);
    let urls = vec![url("one.example"), url("two.example")];
    lab.command(1, |node, _| {
        node.peering_mut().handle_invite_urls(urls.clone())
    });
    lab.run(2 * STREAM_RETRY);
    assert_eq!(dialled_urls(&mut lab, 1), urls);
}

#[test]
fn netcheck_lists_the_members_with_tls_on_port_443() {
    let mut lab = Lab::with(&["b", "c"]);
    let mut members_after = |at, url: Option<StreamUrl>, port| {
        lab.command(at, |node, now| {
            node.peering_mut()
                .handle_endpoints(url.into_iter().map(Endpoint::Url).collect());
            node.peering_mut().handle_stream_port(Some(port), now);
        });
        lab.run(60 * SECOND);
        lab.command(0, |node, now| node.peering().netcheck(now))
            .web_members
            .len()
    };
    assert_eq!(members_after(1, Some(url("b.example:8443")), 8443), 0);
    assert_eq!(members_after(1, Some(url("b.example")), 8443), 1);
    assert_eq!(members_after(2, None, 443), 2);
    assert_eq!(members_after(0, None, 443), 3);
}
