//! Random events that disturb the network and its machines.

use super::Scenario;
use crate::machine::MachineState;
use crate::world::{Family, Violation};
use node::Remote;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::time::Duration;

impl Scenario {
    /// Performs one random action.
    pub(super) fn act(&mut self) -> Result<(), Violation> {
        match self.random.below(100) {
            0..=22 => self.talk(),
            23..=27 => self.misset_clock(),
            28..=35 => self.world.network.conditions = self.conditions(400),
            36..=42 => self.divide(),
            43..=46 => self.world.network.heal(),
            47..=53 => self.roam(),
            54..=61 => self.restart(),
            62..=64 => self.trouble_disk(),
            65..=69 => self.lie(),
            70..=77 => self.inject_garbage(),
            78..=94 => self.administer()?,
            _ => self.ping(),
        }
        Ok(())
    }

    pub(super) fn any_machine(&mut self) -> usize {
        self.random.below(self.world.machines().len())
    }

    /// A running admin, or machine 0 if there is none.
    pub(super) fn any_admin(&mut self) -> usize {
        self.any_running(|view| view.own.roles.admin)
    }

    /// A running member with such a view, or machine 0 if there is none.
    pub(super) fn any_running(&mut self, is_wanted: fn(&node::View) -> bool) -> usize {
        let is_wanted = |number: &usize| {
            let view = self.world.view(*number);
            view.is_some_and(|view| is_wanted(&view) && !view.is_revoked)
        };
        let machines: Vec<usize> = (0..self.world.machines().len()).filter(is_wanted).collect();
        if machines.is_empty() {
            0
        } else {
            *self.random.one_of(&machines)
        }
    }

    fn talk(&mut self) {
        for _ in 0..self.random.below(20) + 1 {
            let from = self.any_machine();
            let to = self.any_machine();
            let family = *self.random.one_of(&[Family::V4, Family::V6]);
            if from != to && self.random.per_mille(500) {
                self.world.send_segment(from, to, family);
            } else if from != to {
                self.world.send(from, to, family);
            }
        }
    }

    pub(super) fn divide(&mut self) {
        let machines = self.world.machines().len();
        if self.random.per_mille(500) {
            self.world.network.groups = (0..machines).map(|_| self.random.below(2)).collect();
        } else {
            let pair = (self.any_machine(), self.any_machine());
            self.world.network.blocked.insert(pair);
        }
    }

    /// All machines except machine 0 roam, so that nodes that have lost each other meet again
    /// through machine 0. Only machine 1 has a NAT that changes its port: if two nodes did not know
    /// their own addresses, neither could inform the other.
    fn roam(&mut self) {
        let machine = self.any_machine();
        let founder = self.world.machines()[0].id();
        let knows_founder = |view: node::View| view.peers.iter().any(|peer| peer.node == founder);
        if machine == 0 || !self.world.view(machine).is_some_and(knows_founder) {
            return;
        }
        if machine != 1 || self.random.per_mille(400) {
            let addresses = self.new_addresses();
            self.world.roam(machine, addresses, true);
        } else {
            let mut addresses = self.world.machines()[machine].addresses.clone();
            let port = 1024 + self.random.below(60_000) as u16;
            addresses
                .iter_mut()
                .for_each(|address| address.set_port(port));
            self.world.roam(machine, addresses, false);
        }
    }

    fn restart(&mut self) {
        let machine = self.any_machine();
        match self.world.machines()[machine].state {
            MachineState::Up(_) if self.random.per_mille(500) => self.world.kill(machine),
            MachineState::Up(_) => self.world.stop(machine),
            MachineState::Off if !self.left.contains(&machine) => return self.world.start(machine),
            MachineState::Off | MachineState::Joining(_) => return,
        }
        if self.random.per_mille(500) {
            self.world.start(machine);
        }
    }

    fn trouble_disk(&mut self) {
        let machine = self.any_machine();
        let failure = self.random.below(2) as u32 * 500;
        let slowness = self
            .random
            .duration(Duration::from_millis(1), Duration::from_millis(300));
        let is_slow = self.random.per_mille(500);
        let disk = &mut self.world.machine_mut(machine).disk;
        disk.failure = failure;
        disk.slowness = is_slow.then_some(slowness);
    }

    /// Makes a clock wrong by −56 to +10 years, or corrects it. Healing leaves it as it is.
    fn misset_clock(&mut self) {
        const HOUR_S: i64 = 3600;
        const YEAR_S: i64 = 365 * 24 * HOUR_S;
        let machine = self.any_machine();
        let errors_s = [
            -56 * YEAR_S,
            -YEAR_S,
            -2 * HOUR_S,
            0,
            0,
            2 * HOUR_S,
            YEAR_S,
            10 * YEAR_S,
        ];
        let ahead_s = *self.random.one_of(&errors_s);
        self.world.set_clock(machine, ahead_s);
    }

    fn lie(&mut self) {
        let liar = self.any_machine();
        let victim = self.any_machine();
        let third = self.any_machine();
        let family = *self.random.one_of(&[Family::V4, Family::V6]);
        let nobodys =
            [Ipv4Addr::new(10, 77, 0, 250), Ipv4Addr::new(192, 168, 1, 1)].map(IpAddr::V4);
        let address = match self.world.mesh_address(third, family) {
            Some(address) if third != liar && self.random.per_mille(800) => address,
            _ => *self.random.one_of(&nobodys),
        };
        if liar != victim && self.random.per_mille(500) {
            self.world.spoof(liar, victim, address);
        } else if liar != victim && third != victim {
            self.world.misdirect(liar, victim, address);
        }
    }

    /// Sends random bytes and replayed datagrams from an unknown address.
    fn inject_garbage(&mut self) {
        let from = SocketAddr::new(IpAddr::V4(Ipv4Addr::new(203, 0, 113, 9)), 4000);
        for _ in 0..self.random.below(8) + 1 {
            if self.random.per_mille(400) {
                let machine = self.any_machine();
                let length = self.random.below(1300);
                let mut bytes = self.random.vector(length);
                if let Some(first) = bytes.first_mut() {
                    *first = 0xa0 + *first % 8;
                }
                self.world.inject(machine, Remote::udp(from), bytes);
            } else if let Some((true_from, to, bytes)) = self.world.overheard() {
                let receiver = self
                    .world
                    .machines()
                    .iter()
                    .position(|m| m.addresses.contains(&to));
                let from = if self.random.per_mille(500) {
                    from
                } else {
                    true_from
                };
                if let Some(machine) = receiver {
                    self.world.inject(machine, Remote::udp(from), bytes);
                }
            }
        }
    }

    fn ping(&mut self) {
        let from = self.any_machine();
        let to = self.any_machine();
        let selector = self.world.machines()[to].id().to_string();
        self.world.command(from, |node, now| {
            node.peering_mut()
                .ping(&selector, Duration::from_secs(2), now)
        });
    }
}
