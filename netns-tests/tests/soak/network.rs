//! The machines, their routers, and the traffic between them.

use std::net::{Ipv4Addr, TcpStream};
use std::time::Duration;

use netns_tests::{
    Echo, Internet, Machine, NatKind, Ping, Plan, Process, Router, hashed_transfer, stop_ping,
};
use wire::SplitMix64;

pub(super) const ADMINS: [&str; 4] = ["vps1", "nas", "office", "laptop"];
/// These nodes get killed. The others run all the time, so that a leak adds up.
pub(super) const MORTAL: [&str; 4] = ["vps1", "office", "desk", "runner"];
/// Time for the network to recover after its faults have ended. Retries back off to about a minute.
pub(super) const RECOVERY: Duration = Duration::from_secs(180);

const ECHO_PORT: u16 = 7;
const TRANSFER_BYTES: usize = 5_000_000;
/// The pings of one second. On a busy machine, some are still under way at the end.
const LAN_LOSSES_MAX: u32 = 10;

/// A machine with its mesh address.
pub(super) struct Member {
    pub(super) machine: Machine,
    address: Ipv4Addr,
}

pub(super) struct Network {
    /// A TCP connection from the laptop to the NAS, which must last for the whole run.
    connection: TcpStream,
    _echo: Echo,
    pub(super) members: Vec<Member>,
    pub(super) routers: [Router; 3],
    pub(super) internet: Internet,
}

impl Network {
    /// Two public machines, and six in a home, an office and a café.
    pub(super) fn new() -> Self {
        let internet = Internet::new();
        let [vps1, vps2] = ["vps1", "vps2"].map(|name| internet.public(name));
        let routers = [
            (NatKind::PortRestricted, 1),
            (NatKind::LinuxOpenInput, 2),
            (NatKind::SymRandom, 3),
        ]
        .map(|(kind, subnet)| internet.home(Plan::new(kind).subnet(subnet)));
        let [home, office, cafe] = &routers;
        let others = [
            vps2,
            home.machine("nas"),
            home.machine("pi"),
            home.machine("desk"),
            office.machine("office"),
            office.machine("runner"),
            cafe.machine("laptop"),
        ];

        let mut members = vec![Member {
            address: vps1.up().v4,
            machine: vps1,
        }];
        members[0].machine.allow_everything();
        for machine in others {
            let is_admin = ADMINS.contains(&machine.name());
            let role = if is_admin { "admin" } else { "member" };
            let invite = members[0].machine.invite(&["--role", role]);
            let address = machine.join(&invite).v4;
            members.push(Member { machine, address });
        }

        let (nas, laptop) = (find(&members, "nas"), &find(&members, "laptop").machine);
        let echo = Echo::start(&nas.machine, ECHO_PORT);
        let server = nas.address;
        laptop.await_ping(server.into(), RECOVERY);
        let connection = laptop.enter(|| TcpStream::connect((server, ECHO_PORT)));
        let connection = connection.expect("the service listens");
        Self {
            connection,
            _echo: echo,
            members,
            routers,
            internet,
        }
    }

    pub(super) fn machine(&self, name: &str) -> &Machine {
        &find(&self.members, name).machine
    }

    pub(super) fn machines(&self) -> impl Iterator<Item = &Machine> {
        self.members.iter().map(|member| &member.machine)
    }

    /// Each machine sends large pings to another, until the result is dropped.
    pub(super) fn start_traffic(&self, random: &mut SplitMix64) -> Vec<Process> {
        let count = self.members.len();
        let distance = 1 + random.below(count - 1);
        let ping = |(place, machine): (usize, &Machine)| {
            let target = self.members[(place + distance) % count].address.to_string();
            machine.start(&["ping", "-qn", "-i", "0.02", "-s", "1200", &target])
        };
        self.machines().enumerate().map(ping).collect()
    }

    /// Runs `faults`, and checks that they do not disturb two machines in one LAN.
    pub(super) fn keep_lan_connected(&self, faults: impl FnOnce()) {
        let pi = find(&self.members, "pi").address;
        let pings = self.machine("nas").ping_on(pi.into(), 100);
        faults();

        let Ping {
            sent,
            received,
            text,
            ..
        } = stop_ping(pings);
        assert!(
            sent <= received + LAN_LOSSES_MAX,
            "nas has lost pi:\n{text}"
        );
    }

    /// Waits until all machines reach each other, and checks that TCP delivers the right data.
    pub(super) fn await_traffic(&self, random: &mut SplitMix64) {
        for machine in self.machines() {
            assert!(machine.runs(), "the node on {} has ended", machine.name());
        }
        for (place, from) in self.machines().enumerate() {
            for to in &self.members[..place] {
                from.await_ping(to.address.into(), RECOVERY);
            }
        }

        Echo::check(&self.connection, b"still here");
        let pair = random.some_of(self.members.iter().collect(), 2);
        let (from, to) = (pair[0], pair[1]);
        hashed_transfer(
            &from.machine,
            &to.machine,
            to.address.into(),
            TRANSFER_BYTES,
        );
    }
}

fn find<'a>(members: &'a [Member], name: &str) -> &'a Member {
    let found = members.iter().find(|it| it.machine.name() == name);
    found.unwrap_or_else(|| panic!("there is no machine {name}"))
}
