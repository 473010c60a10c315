//! Reads, loses, delays and forges datagrams.

use super::{Flight, GROUP, Lab};
use fastpath::SlowInput;
use nat::Remote;
use sim::Conditions;
use std::time::Duration;

impl Lab {
    /// All datagrams that were sent, including lost ones.
    pub(crate) fn sent(&self) -> &[Flight] {
        &self.world.tap.sent
    }

    pub(crate) fn take_sent(&mut self) -> Vec<Flight> {
        std::mem::take(&mut self.world.tap.sent)
    }

    pub(crate) fn forget_sent(&mut self) {
        self.world.tap.sent.clear();
    }

    /// Sets the rule that decides whether a datagram is lost.
    pub(crate) fn lose(&mut self, is_lost: impl FnMut(&Flight) -> bool + 'static) {
        self.world.tap.lose = Box::new(is_lost);
    }

    pub(crate) fn set_latency(&mut self, latency: Duration) {
        self.world.network.lan_conditions.delay = latency;
    }

    /// Sets the latency between one machine and all present ones.
    pub(crate) fn set_latency_of(&mut self, at: usize, delay: Duration) {
        for other in 0..self.machines().len() {
            self.world.network.set_link(
                at,
                other,
                Conditions {
                    delay,
                    ..Conditions::GOOD
                },
            );
        }
    }

    /// Puts a datagram on the wire.
    pub(crate) fn fly(&mut self, flight: Flight) {
        let from = self
            .machine_at(flight.from)
            .expect("a machine must be the sender");
        self.world
            .transmit(from, flight.to, flight.ttl, flight.bytes);
    }

    /// Delivers a datagram at once. It is never lost.
    pub(crate) fn arrive(&mut self, flight: &Flight) {
        if flight.to == Remote::udp(GROUP) {
            let from = flight.from.address().expect("multicast comes over UDP");
            let sender = self.machine_at(flight.from);
            for at in (0..self.machines().len()).filter(|at| Some(*at) != sender) {
                self.world.arrive_from_group(at, from, &flight.bytes);
            }
        } else if let Some(at) = self.machine_at(flight.to) {
            self.world.inject(at, flight.from, flight.bytes.clone());
        }
    }

    /// Gives a node a datagram without checking its MACs, which any member could compute.
    pub(crate) fn arrive_unchecked(&mut self, flight: &Flight) {
        let at = self
            .machine_at(flight.to)
            .expect("a machine must be the receiver");
        let input = SlowInput::Datagram(flight.bytes.clone());
        self.command(at, |node, now| node.handle_slow(input, flight.from, now));
    }

    fn machine_at(&self, remote: Remote) -> Option<usize> {
        self.remotes().iter().position(|it| *it == remote)
    }
}
