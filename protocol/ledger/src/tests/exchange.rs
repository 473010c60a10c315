//! The exchange between several ledgers, over links that lose, duplicate and reorder messages.

use std::time::{Duration, Instant};

use wire::ledger::{HAVE_MAX, LedgerMessage, LogPosition, Status};
use wire::{SplitMix64, cbor};

use super::histories::History;
use super::*;
use crate::limits::{RETRY, SOURCE_ENTRIES_MIN, SPARED_MAX, VOID_ENTRIES_MAX};
use crate::{Exchange, Note};

/// Nodes in a line, each connected to its neighbours.
struct Line {
    nodes: Vec<(View, Exchange)>,
    /// Each with its sender and its receiver.
    in_flight: Vec<(usize, usize, LedgerMessage)>,
    loss_percent: usize,
    delivered: usize,
    random: SplitMix64,
    now: Instant,
}

fn peer(index: usize) -> NodeId {
    NodeId([index as u8; 32])
}

impl Line {
    #[expect(
        clippy::disallowed_methods,
        reason = "virtual time counts from any instant"
    )]
    fn new(views: Vec<View>, loss_percent: usize, seed: u64) -> Self {
        let mut line = Self {
            nodes: views.into_iter().map(|it| (it, Exchange::new(0))).collect(),
            in_flight: vec![],
            loss_percent,
            delivered: 0,
            random: SplitMix64::new(seed),
            now: Instant::now(),
        };
        (0..line.nodes.len()).for_each(|node| line.restart(node));
        line
    }

    /// The neighbours keep their state, but the messages of the old sessions are lost.
    fn restart(&mut self, node: usize) {
        let view = self.nodes[node].0.restarted();
        self.nodes[node] = (view, Exchange::new(self.random.draw() as u32));
        self.in_flight
            .retain(|(from, to, _)| *from != node && *to != node);

        for other in (0..self.nodes.len()).filter(|it| it.abs_diff(node) == 1) {
            self.nodes[node].1.handle_connected(peer(other), self.now);
            self.nodes[other].1.handle_connected(peer(node), self.now);
        }
    }

    fn admit(&mut self, node: usize, signer: &str, machine: &str) {
        let (view, exchange) = &mut self.nodes[node];
        let before = view.len();
        view.admit(signer, machine);
        let entries: Vec<Entry> = view.entries_from(before).collect();
        exchange.push(&entries, None, self.now);
    }

    /// Delivers one message, or waits for the next deadline. Returns false if there is neither.
    fn step(&mut self) -> bool {
        self.send();
        if self.in_flight.is_empty() {
            let deadline = self.nodes.iter().filter_map(|(_, it)| it.deadline()).min();
            self.now = deadline.unwrap_or(self.now);
            return deadline.is_some();
        }
        self.now += Duration::from_millis(1);
        self.deliver();
        true
    }

    /// Lets all nodes do what is due, and send their messages.
    fn send(&mut self) {
        for (from, (view, exchange)) in self.nodes.iter_mut().enumerate() {
            exchange.handle_timeout(view, self.now);
            while let Some((to, message)) = exchange.poll_output() {
                assert!(cbor::encode(&message).len() <= wire::record::RECORD_LENGTH_MAX);
                self.in_flight.push((from, to.0[0].into(), message));
            }
        }
    }

    fn deliver(&mut self) {
        let window = if self.loss_percent == 0 { 1 } else { 8 };
        let index = self.random.below(self.in_flight.len().min(window));
        let (from, to, message) = self.in_flight.remove(index);
        if self.random.below(200) < self.loss_percent {
            self.in_flight.push((from, to, message.clone()));
        }

        if self.random.below(100) >= self.loss_percent {
            let (view, exchange) = &mut self.nodes[to];
            assert!(exchange.handle_message(peer(from), message, &mut view.ledger, self.now));
            self.delivered += 1;
        }
    }

    fn finish(&mut self) {
        assert!(
            (0..50_000).any(|_| !self.step()),
            "the exchange does not end"
        );
    }

    fn assert_converged(&self) {
        let first = &self.nodes[0].0;
        for (view, exchange) in &self.nodes {
            assert_eq!(view.graph().heads(), first.graph().heads());
            assert_eq!(view.full_verdict(), first.full_verdict());
            assert!(exchange.caught_up_with().next().is_some());
        }
    }

    /// Hands the first node a message of a hostile peer. Returns whether it was valid.
    fn inject(&mut self, message: LedgerMessage) -> bool {
        let (view, exchange) = &mut self.nodes[0];
        let is_valid = exchange.handle_message(peer(99), message, &mut view.ledger, self.now);
        std::iter::from_fn(|| exchange.poll_output()).for_each(drop);
        is_valid
    }
}

fn pushed(entries: Vec<Vec<u8>>) -> LedgerMessage {
    LedgerMessage::Entries {
        entries: entries.into_iter().map(Into::into).collect(),
        is_last: true,
        span: None,
    }
}

#[test]
fn lossy_exchanges_converge_and_end() {
    (0..30).for_each(check);
}

pub(super) fn check(seed: u64) {
    println!("exchange {seed}");
    let mut views = History::random(seed).views;
    views.push(View::empty());
    let mut line = Line::new(views, 25, seed);

    for round in 0..6 {
        (0..line.random.below(80)).for_each(|_| _ = line.step());
        let node = line.random.below(line.nodes.len());
        match line.random.below(4) {
            0 => line.restart(node),
            1 => {
                line.nodes[node].0 = View::founded();
                line.restart(node);
            }
            _ => line.admit(node, ROOT, &format!("new{round}")),
        }
    }
    line.finish();

    // Nodes may store different void entries, until an admin builds on them.
    for node in 0..line.nodes.len() {
        line.admit(node, ROOT, &format!("last{node}"));
    }
    line.finish();
    line.assert_converged();
}

#[test]
fn equal_ledgers_exchange_only_their_status() {
    let mut line = Line::new(vec![View::founded(); 2], 0, 0);
    line.finish();

    line.assert_converged();
    assert!(line.delivered <= 4);
}

#[test]
fn a_newcomer_reads_a_long_log_and_then_only_the_news() {
    let mut view = View::founded();
    (0..500).for_each(|number| _ = view.admit("a", &format!("m{number}")));
    let mut line = Line::new(vec![view, View::empty()], 0, 0);
    line.finish();
    line.assert_converged();

    line.delivered = 0;
    line.nodes[0].0.admit("a", "web");
    line.restart(0);
    line.finish();
    line.assert_converged();
    assert!(line.delivered < 12, "{} messages", line.delivered);
}

#[test]
fn a_newcomer_with_two_peers_reads_a_long_log_about_once() {
    let mut view = View::founded();
    (0..2000).for_each(|number| _ = view.admit("a", &format!("m{number}")));
    let messages = |views| {
        let mut line = Line::new(views, 0, 0);
        line.finish();
        line.assert_converged();
        line.delivered
    };

    let with_one = messages(vec![view.clone(), View::empty()]);
    let with_two = messages(vec![view.clone(), View::empty(), view]);
    assert!(with_two < with_one * 5 / 4, "{with_two} against {with_one}");
}

#[test]
fn one_late_answer_does_not_double_the_rest_of_a_log() {
    let mut view = View::founded();
    (0..2000).for_each(|number| _ = view.admit("a", &format!("m{number}")));
    let messages = |parts_in_time: usize, delay: Duration| {
        let mut line = Line::new(vec![view.clone(), View::empty()], 0, 0);
        let is_answer = |message: &LedgerMessage| matches!(message, LedgerMessage::Entries { .. });
        while !line.in_flight.iter().any(|(.., it)| is_answer(it)) {
            line.step();
        }
        (0..parts_in_time).for_each(|_| _ = line.step());

        line.now += delay;
        line.finish();
        line.assert_converged();
        line.delivered
    };

    let prompt = messages(0, Duration::ZERO);
    for parts_in_time in [0, 16] {
        let late = messages(parts_in_time, 2 * RETRY);
        assert!(late < prompt * 5 / 4, "{late} against {prompt}");
    }
}

#[test]
fn a_peer_that_drips_new_entries_does_not_keep_those_of_another_away() {
    let mut dripping = View::founded();
    let mut line = Line::new(vec![View::founded(); 2], 0, 0);
    line.finish();

    let end = line.now + 2 * SPARED_MAX;
    while line.now < end {
        let before = dripping.len();
        for number in before..before + SOURCE_ENTRIES_MIN as u32 {
            dripping.admit("a", &format!("m{number}"));
        }
        line.inject(LedgerMessage::Status(Status {
            end: LogPosition {
                run: 1,
                length: u32::MAX,
            },
            digest: [0; 16],
            is_request: false,
            read: None,
        }));
        line.inject(LedgerMessage::Entries {
            entries: dripping
                .entries_from(before)
                .map(|it| it.encode())
                .collect(),
            is_last: true,
            span: Some((0, dripping.len())),
        });

        // The other peer has an entry that was not pushed.
        if !line.nodes[1].0.accepts("web") {
            line.nodes[1].0.admit("b", "web");
            line.nodes[1].1.handle_connected(peer(0), line.now);
        }
        line.now += RETRY / 2;
        loop {
            line.send();
            line.in_flight.retain(|(_, to, _)| *to < line.nodes.len());
            if line.in_flight.is_empty() {
                break;
            }
            line.deliver();
        }
    }
    assert!(line.nodes[0].0.accepts("web"));
}

#[test]
fn refused_entries_are_fetched_once_an_admin_builds_on_them() {
    let mut view = View::founded();
    view.demote("a");
    let other = view.clone();
    for _ in 0..VOID_ENTRIES_MAX + 300 {
        view.decide("a", Decision::Note(Note::CopiedRootKey));
    }
    let mut line = Line::new(vec![view, other], 10, 0);
    line.finish();
    assert_eq!(line.nodes[0].0.len() - line.nodes[1].0.len(), 300);

    line.admit(0, "b", "web");
    line.finish();
    line.assert_converged();
}

#[test]
fn an_orphan_is_dropped_when_its_sender_is_restored_from_a_backup() {
    let mut line = Line::new(vec![View::founded(); 2], 0, 0);
    let mut lost = View::founded();
    lost.admit("a", "web");
    lost.admit("a", "db");
    let orphan = pushed(vec![lost.entries().last().unwrap().encode().into()]);
    line.in_flight.push((1, 0, orphan));
    line.deliver();

    line.restart(1);
    line.finish();
    line.assert_converged();
}

#[test]
fn unsaved_entries_reach_no_peer() {
    let mut line = Line::new(vec![View::founded(); 2], 0, 0);
    let admission = statement(Decision::Admit(Box::new(admission("web"))));
    line.nodes[0]
        .0
        .ledger
        .write(&admission, key("a"), NOW_S)
        .unwrap();
    (0..100).for_each(|_| _ = line.step());
    line.nodes[0].0.ledger.discard_unsaved();
    line.finish();

    line.assert_converged();
    assert!(!line.nodes[1].0.accepts("web"));
}

#[test]
fn a_hostile_peer_stores_nothing_and_delays_nobody() {
    let mut line = Line::new(vec![View::founded(); 2], 0, 0);
    let mut hostile = View::founded();
    let length = hostile.len();
    (0..9).for_each(|number| _ = hostile.admit("stranger", &format!("m{number}")));
    for entry in hostile.entries() {
        assert!(line.inject(pushed(vec![entry.encode().into()])));
    }

    hostile.admit("a", "mole");
    let mut forged: Vec<u8> = hostile.entries().last().unwrap().encode().into();
    *forged.last_mut().unwrap() ^= 1;
    assert!(!line.inject(pushed(vec![forged])));
    assert!(!line.inject(pushed(vec![vec![0xff; 9]])));

    let have = |count| vec![EntryId([1; 32]); count];
    assert!(!line.inject(LedgerMessage::Want {
        from: 0,
        have: have(HAVE_MAX + 1)
    }));
    assert!(line.inject(LedgerMessage::Want {
        from: u32::MAX,
        have: have(1)
    }));
    assert!(line.inject(LedgerMessage::Status(Status {
        end: LogPosition {
            run: 1,
            length: u32::MAX
        },
        digest: [0; 16],
        is_request: true,
        read: None,
    })));
    assert_eq!(line.nodes[0].0.len(), length);
    assert_eq!(line.nodes[0].1.caught_up_with().count(), 0);

    line.nodes[0].1.handle_disconnected(&peer(99));
    line.admit(1, "b", "web");
    line.finish();
    line.assert_converged();
}
