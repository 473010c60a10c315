//! The MTU of the path to a peer, and of the interface.

use crate::lab::{Lab, packet};
use fastpath::Outbound;
use nat::{MTU_ASSUMED, Mtu};
use overlay::limits::INTERFACE_MTU_HOLD_TIME;
use std::time::Duration;
use wire::datagram::Datagram;

const SECOND: Duration = Duration::from_secs(1);

fn measured(length: u16) -> Mtu {
    Mtu {
        length,
        is_measured: true,
        is_narrow: false,
    }
}

impl Lab {
    /// The path to `other` in the tables of machine `at`.
    fn mtu(&self, at: usize, other: usize) -> Mtu {
        let tables = self.tables(at);
        let position = tables.routes.table.lookup(self.mesh(other)[1]).unwrap();
        tables.peer(position).unwrap().mtu
    }

    /// A network whose machines have interfaces and wires for datagrams of these lengths.
    fn with_wires(names: &[&str], interface: usize, wire: usize) -> Self {
        let mut lab = Self::with(names);
        lab.world.datagram_max = interface;
        lab.lose(move |flight| flight.bytes.len() > wire);
        lab
    }

    /// Sends packets in both directions for a while.
    fn chat(&mut self, duration: Duration) {
        for _ in 0..duration.as_millis() / 100 {
            self.send(0, 1, b"x");
            self.send(1, 0, b"x");
            self.run(SECOND / 10);
        }
    }
}

#[test]
fn a_path_is_measured_only_once_it_carries_packets() {
    let mut lab = Lab::with(&["b"]);
    lab.forget_sent();
    lab.run(60 * SECOND);
    assert_eq!(
        (lab.mtu(0, 1).length, lab.mtu(0, 1).is_measured),
        (MTU_ASSUMED, false)
    );
    assert!(lab.sent().iter().all(|flight| flight.bytes.len() < 1300));
    lab.chat(2 * SECOND);
    assert_eq!(lab.mtu(0, 1), measured(1440));
    assert_eq!(lab.peer(0, 1).unwrap().mtu, Some(1440));
    assert_eq!(lab.peer(1, 0).unwrap().mtu, Some(1440));
}

#[test]
fn the_interface_mtu_follows_the_widest_path_and_shrinks_after_a_delay() {
    let mut lab = Lab::with_wires(&["b", "c"], 8972, 8972);
    lab.chat(3 * SECOND);
    assert_eq!(lab.mtu(0, 1), measured(8940));
    assert_eq!(
        lab.mtu(0, 2).length,
        MTU_ASSUMED,
        "an unused path must not be measured"
    );
    assert_eq!(
        (&lab[0].outputs.mtus[..], &lab[2].outputs.mtus[..]),
        (&[8940][..], &[][..])
    );
    lab.pause(1);
    lab.run(INTERFACE_MTU_HOLD_TIME);
    assert_eq!(lab[0].outputs.mtus, [8940]);
    lab.run(200 * SECOND);
    assert_eq!(lab[0].outputs.mtus, [8940, MTU_ASSUMED]);
}

#[test]
fn an_mtu_black_hole_is_detected() {
    let mut lab = Lab::with_wires(&["b"], 8972, 1372);
    lab.chat(20 * SECOND);
    let found = lab.mtu(0, 1);
    assert!(
        found.is_measured && (1333..=1340).contains(&found.length),
        "{found:?}"
    );
    let a = lab.mesh(0)[1];
    let b = lab.mesh(1)[1];
    assert_eq!(
        lab.outbound(0, &packet(a, b, &[0; 1400])),
        Outbound::TooBig(found.length)
    );
    // The path becomes even narrower.
    lab.lose(|flight| flight.bytes.len() > 1272);
    lab.chat(20 * SECOND);
    assert_eq!(
        lab.mtu(0, 1),
        Mtu {
            length: 1280,
            is_measured: true,
            is_narrow: true
        }
    );
}

#[test]
fn a_short_outage_after_a_transfer_leaves_the_mtu_unchanged() {
    for tenths in 0..20 {
        let mut lab = Lab::with(&["b"]);
        while !lab.mtu(0, 1).is_measured {
            lab.chat(SECOND / 10);
        }
        lab.send(0, 1, &[0; 1300]);
        lab.run(SECOND / 10 * tenths);
        lab.lose(|_| true);
        lab.run(3 * SECOND);
        lab.lose(|_| false);
        lab.chat(10 * SECOND);
        assert_eq!(
            lab.mtu(0, 1),
            measured(1440),
            "the outage began after {tenths} tenths of a second"
        );
    }
}

#[test]
fn the_mtu_is_measured_again_after_roaming() {
    let mut lab = Lab::with_wires(&["b"], 8972, 8972);
    lab.chat(3 * SECOND);
    assert_eq!(lab.mtu(0, 1), measured(8940));
    lab.lose(|flight| flight.bytes.len() > 1472);
    lab.carry(1, 77);
    lab.chat(2 * SECOND);
    assert!(lab.mtu(0, 1).length <= 1440, "{:?}", lab.mtu(0, 1));
    lab.chat(20 * SECOND);
    assert_eq!(lab.mtu(0, 1), measured(1440));
}

#[test]
fn local_fragmentation_starts_an_mtu_search() {
    let mut lab = Lab::with_wires(&["b"], 8972, 8972);
    lab.chat(5 * SECOND);
    assert_eq!(lab.mtu(0, 1), measured(8940));
    lab.world.datagram_max = 1472;
    let to = lab.remote(1);
    lab.command(0, |node, now| node.peering_mut().handle_too_long(to, now));
    lab.chat(SECOND / 2);
    assert_eq!(lab.mtu(0, 1), measured(1440));
}

#[test]
fn replies_to_mtu_probes_are_short() {
    let mut lab = Lab::with(&["b"]);
    lab.forget_sent();
    lab.chat(2 * SECOND);
    let control = |flight: &&crate::lab::Flight| {
        matches!(Datagram::parse(&flight.bytes), Some(Datagram::Control(_)))
    };
    let long = lab
        .sent()
        .iter()
        .filter(control)
        .filter(|flight| flight.bytes.len() > 1232)
        .count();
    // Each side probes 1440 bytes. Its host rejects longer probes before they are sent.
    assert_eq!(long, 2);
    assert!(lab.sent().iter().all(|flight| flight.bytes.len() <= 1472));
}
