use super::*;
use std::collections::BTreeSet;

#[expect(
    clippy::disallowed_methods,
    reason = "virtual time counts from any instant"
)]
fn beginning() -> Instant {
    Instant::now()
}

fn node(number: u8) -> NodeId {
    NodeId([number; 32])
}

fn have(key: u64) -> HaveEntry {
    HaveEntry { key, sequence: 1 }
}

fn with_neighbours(count: u8) -> Plumtree {
    let mut broadcast = Plumtree::default();
    (1..=count).for_each(|number| broadcast.handle_neighbour_joined(node(number)));
    broadcast
}

fn outputs(broadcast: &mut Plumtree, now: Instant) -> Vec<PlumtreeOutput> {
    let mut outputs = Vec::new();
    loop {
        let output = broadcast.poll_output(now);
        if let PlumtreeOutput::Wait(at) = output {
            assert!(
                at.is_none_or(|at| at > now),
                "a deadline must be in the future"
            );
            return outputs;
        }
        outputs.push(output);
    }
}

fn nothing(_: &HaveEntry) -> bool {
    false
}

#[test]
fn new_records_go_to_eager_neighbours_and_are_announced_to_the_others() {
    let now = beginning();
    let mut broadcast = with_neighbours(3);
    broadcast.handle_message(node(3), &GossipMessage::Prune, nothing, now);
    for key in [7, 8] {
        broadcast.handle_new_record(have(key), Some(node(1)), now);
        assert_eq!(
            outputs(&mut broadcast, now),
            [PlumtreeOutput::SendRecord(node(2), have(key))]
        );
    }
    let offer = GossipMessage::IHave {
        have: vec![have(7), have(8)],
    };
    let later = now + ANNOUNCE_DELAY;
    assert_eq!(
        outputs(&mut broadcast, later),
        [PlumtreeOutput::Send(node(3), offer)]
    );
    assert_eq!(broadcast.poll_output(later), PlumtreeOutput::Wait(None));
}

#[test]
fn the_sender_of_a_duplicate_is_pruned_once() {
    let mut broadcast = with_neighbours(2);
    broadcast.handle_duplicate(&have(7), node(1));
    broadcast.handle_duplicate(&have(8), node(1));
    broadcast.handle_duplicate(&have(8), node(9));
    let prune = PlumtreeOutput::Send(node(1), GossipMessage::Prune);
    assert_eq!(outputs(&mut broadcast, beginning()), [prune]);
    assert!(!broadcast.neighbours[&node(1)] && broadcast.neighbours[&node(2)]);
}

#[test]
fn a_missing_record_is_requested_from_its_announcers_in_turn() {
    let now = beginning();
    let mut broadcast = with_neighbours(3);
    let offer = GossipMessage::IHave {
        have: vec![have(7), have(8)],
    };
    for from in [2, 3] {
        broadcast.handle_message(node(from), &GossipMessage::Prune, nothing, now);
        broadcast.handle_message(node(from), &offer, |held| held.key == 8, now);
    }
    let graft = |to| {
        PlumtreeOutput::Send(
            node(to),
            GossipMessage::Graft {
                have: vec![have(7)],
            },
        )
    };
    assert_eq!(outputs(&mut broadcast, now), []);
    assert_eq!(outputs(&mut broadcast, now + GRAFT_DELAY), [graft(2)]);
    assert!(broadcast.neighbours[&node(2)] && !broadcast.neighbours[&node(3)]);
    assert_eq!(outputs(&mut broadcast, now + GRAFT_DELAY * 2), [graft(3)]);
    assert_eq!(outputs(&mut broadcast, now + GRAFT_DELAY * 3), []);
    assert_eq!(
        broadcast.poll_output(now + GRAFT_DELAY * 3),
        PlumtreeOutput::Wait(None),
        "the missing record must then be forgotten"
    );
}

#[test]
fn a_record_that_arrives_in_time_is_not_requested() {
    let now = beginning();
    let mut broadcast = with_neighbours(3);
    let older = HaveEntry {
        key: 7,
        sequence: 0,
    };
    broadcast.handle_message(
        node(2),
        &GossipMessage::IHave { have: vec![older] },
        nothing,
        now,
    );
    for (key, from) in [(7, 2), (8, 3), (9, 3)] {
        broadcast.handle_message(
            node(from),
            &GossipMessage::IHave {
                have: vec![have(key)],
            },
            nothing,
            now,
        );
    }
    broadcast.handle_new_record(have(7), Some(node(1)), now);
    broadcast.handle_duplicate(&have(8), node(1));
    broadcast.handle_neighbour_left(&node(3));
    outputs(&mut broadcast, now + ANNOUNCE_DELAY);
    assert_eq!(outputs(&mut broadcast, now + GRAFT_DELAY), []);
}

#[test]
fn a_graft_is_answered_with_the_stored_records() {
    let now = beginning();
    let mut broadcast = with_neighbours(1);
    broadcast.handle_message(node(1), &GossipMessage::Prune, nothing, now);
    let graft = GossipMessage::Graft {
        have: vec![have(7), have(8)],
    };
    broadcast.handle_message(node(1), &graft, |held| held.key == 8, now);
    broadcast.handle_message(node(2), &graft, |_| true, now);
    assert_eq!(
        outputs(&mut broadcast, now),
        [PlumtreeOutput::SendRecord(node(1), have(8))]
    );
    assert!(broadcast.neighbours[&node(1)]);
}

#[test]
fn a_flood_of_offers_is_bounded() {
    let now = beginning();
    let mut broadcast = with_neighbours(2);
    for key in 0..10_000 {
        broadcast.handle_message(
            node(1),
            &GossipMessage::IHave {
                have: vec![have(key)],
            },
            nothing,
            now,
        );
    }
    broadcast.handle_message(
        node(2),
        &GossipMessage::IHave {
            have: vec![have(20_000)],
        },
        nothing,
        now,
    );
    let many = GossipMessage::IHave {
        have: vec![have(5); OFFER_MAX + 1],
    };
    broadcast.handle_message(node(2), &many, nothing, now);
    assert_eq!(
        broadcast.missing.len(),
        MISSING_PER_NEIGHBOUR + 1,
        "a flooding neighbour must leave room for others"
    );
    let asked: BTreeSet<NodeId> = outputs(&mut broadcast, now + GRAFT_DELAY)
        .into_iter()
        .map(|output| {
            let PlumtreeOutput::Send(to, GossipMessage::Graft { have }) = output else {
                panic!("{output:?}")
            };
            assert!(have.len() <= OFFER_MAX);
            to
        })
        .collect();
    assert_eq!(asked, [node(1), node(2)].into());
}

#[test]
fn a_burst_of_records_is_announced_in_datagrams_that_fit() {
    let now = beginning();
    let mut broadcast = with_neighbours(1);
    broadcast.handle_message(node(1), &GossipMessage::Prune, nothing, now);
    let mut offered = 0;
    (0..150).for_each(|key| broadcast.handle_new_record(have(key), None, now));
    for output in outputs(&mut broadcast, now + ANNOUNCE_DELAY) {
        let PlumtreeOutput::Send(_, GossipMessage::IHave { have }) = output else {
            panic!("{output:?}")
        };
        assert!(have.len() <= OFFER_MAX);
        offered += have.len();
    }
    assert_eq!(offered, 150);
}
