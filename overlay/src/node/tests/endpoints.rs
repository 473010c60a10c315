//! The DNS names and URLs of members: their record, and their way into invites.

use super::lab::{Lab, any_member};
use super::open::garden;
use std::time::Duration;
use wire::{Endpoint, Kind};

const SECOND: Duration = Duration::from_secs(1);

fn parse(texts: &[&str]) -> Vec<Endpoint> {
    texts.iter().map(|text| text.parse().unwrap()).collect()
}

fn publish(lab: &mut Lab, at: usize, texts: &[&str]) {
    lab.command(at, |node, now| node.handle_endpoints(parse(texts), now));
    lab.run(5 * SECOND);
}

fn known(lab: &Lab, at: usize) -> Vec<Endpoint> {
    lab.machines[at].node.endpoints().map(|(_, endpoint)| endpoint).collect()
}

#[test]
fn endpoints_spread_survive_a_restart_and_can_be_removed() {
    let mut lab = Lab::with(&["b"]);
    publish(&mut lab, 1, &[]);
    assert_eq!(lab.machines[1].node.directory.registry().of_kind(Kind::Endpoints).count(), 0);
    publish(&mut lab, 1, &["b.example:1"]);
    assert!(known(&lab, 1).is_empty(), "a node must not list its own endpoints");
    lab.run(60 * SECOND);
    lab.restart(0);
    assert_eq!(known(&lab, 0), parse(&["b.example:1"]));
    lab.run(60 * SECOND);
    publish(&mut lab, 1, &[]);
    assert!(known(&lab, 0).is_empty());
}

#[test]
fn a_node_replaces_the_record_that_it_has_lost_in_a_crash() {
    let mut lab = Lab::with(&["b"]);
    lab.run(60 * SECOND);
    let files = lab.machines[1].files.clone();
    publish(&mut lab, 1, &["old.example:1"]);
    lab.machines[1].files = files;
    lab.restart(1);
    publish(&mut lab, 1, &[]);
    lab.run(120 * SECOND);
    assert!(known(&lab, 0).is_empty());
}

#[test]
fn an_invite_has_the_issuers_endpoints_first_and_always_a_url() {
    let mut lab = Lab::with(&["b"]);
    publish(&mut lab, 0, &["a.example:1", "a.example:2"]);
    publish(&mut lab, 1, &["b.example:1", "b.example:2", "wss://b.example"]);
    let expected = parse(&["a.example:1", "a.example:2", "b.example:1", "wss://b.example"]);
    assert_eq!(lab.invite(0, &any_member()).endpoints, expected);
}

#[test]
fn a_link_has_no_endpoints_of_public_members() {
    let (mut lab, _) = garden();
    publish(&mut lab, 0, &["a.example:1"]);
    publish(&mut lab, 1, &["b.example:1"]);
    for at in [0, 1] {
        let link = lab.command(at, |node, now| node.link(now)).unwrap();
        assert_eq!(link.endpoints, parse(&["a.example:1"]));
    }
}
