//! Two machines with default settings, and without a third one, meet through a DHT of libtorrent
//! and Transmission. The simulator measures how long that takes on the internet.

use std::net::IpAddr;
use std::time::{Duration, Instant};

use netns_tests::frozen::{VERSION_0_3, copy_state, facts_of, turn_clock_back};
use netns_tests::{
    Internet, Ipv6, LinkConditions, Machine, NatKind, OwnClock, Plan, PublicDht, Router, Up,
    wait_until,
};
use rustix::process::Signal;

/// Longer than `join` tries.
const PATIENCE: Duration = Duration::from_secs(150);

/// A NAS that has founded a network, and a laptop somewhere else.
struct Lab {
    nas: Machine,
    address: IpAddr,
    laptop: Machine,
    home: Router,
    away: NatKind,
    ipv6: Ipv6,
    _dht: PublicDht,
    internet: Internet,
}

fn router(internet: &Internet, kind: NatKind, ipv6: Ipv6) -> Router {
    let line = LinkConditions {
        loss: 0.03,
        ..LinkConditions::delay_ms(25)
    };
    internet.home(Plan::new(kind).ipv6(ipv6).wire(line))
}

/// Makes a machine with IPv6 send from a temporary address, as desktops do.
fn use_temporary_address(machine: &Machine) {
    if let Some(stable) = machine.underlay6() {
        machine.shell(&format!(
            "sysctl net.ipv6.conf.eth0.use_tempaddr=2
            ip address change {stable}/64 dev eth0 mngtmpaddr nodad"
        ));
        machine.await_stable_addresses();
        let route = machine.shell("ip route get 2a11:ffff::1");
        assert!(!route.contains(&format!("src {stable} ")), "{route}");
    }
}

fn await_can_meet(machine: &Machine, expected: bool) {
    wait_until(&format!("can_meet is {expected}"), PATIENCE, || {
        (machine.status()["outside"]["can_meet"] == expected).then_some(())
    });
}

impl Lab {
    fn new(home: NatKind, away: NatKind, ipv6: Ipv6) -> Self {
        Self::with(home, away, ipv6, |nas, _| nas.up())
    }

    /// `start` gets the NAS and the laptop, and starts the former.
    fn with(
        home: NatKind,
        away: NatKind,
        ipv6: Ipv6,
        start: impl FnOnce(&Machine, &Machine) -> Up,
    ) -> Self {
        let internet = Internet::new();
        let dht = internet.public_dht();
        let home = router(&internet, home, ipv6);
        let (nas, laptop) = (
            home.machine("nas"),
            router(&internet, away, ipv6).machine("laptop"),
        );
        for machine in [&nas, &laptop] {
            dht.announce_to(machine);
            use_temporary_address(machine);
        }
        Self {
            address: start(&nas, &laptop).v4.into(),
            nas,
            laptop,
            home,
            away,
            ipv6,
            _dht: dht,
            internet,
        }
    }

    fn join(&self) {
        self.meet("joins", || self.enrol(&self.nas.invite(&[])));
    }

    fn enrol(&self, invite: &str) {
        let joining = self.laptop.launch(&[], &["join", invite], None);
        let up = joining.wait_stdout(PATIENCE, |text| text.lines().find_map(Up::parse));
        assert!(up.is_some(), "{}", joining.stderr());
        self.laptop.adopt(joining);
    }

    /// Lets the laptop sleep until the NAS misses it, and wake behind another router.
    fn wake_elsewhere(&self) {
        self.laptop.unplug();
        self.laptop.signal(Signal::STOP);
        wait_until("the NAS misses the laptop", PATIENCE, || {
            (self.nas.status()["peers"][0]["state"] != "connected").then_some(())
        });
        self.laptop
            .carry_to(&router(&self.internet, self.away, self.ipv6));
        use_temporary_address(&self.laptop);
        self.laptop.signal(Signal::CONT);
    }

    /// Waits until the laptop reaches the NAS after an event.
    fn meet(&self, what: &str, event: impl FnOnce()) {
        let began = Instant::now();
        event();
        self.laptop.await_ping(self.address, PATIENCE);
        println!("{what}: {:.1?}", began.elapsed());
    }

    fn join_and_wake(&self) {
        self.join();
        self.wake_elsewhere();
        self.meet("wakes", || {});
    }
}

#[test]
fn behind_ordinary_nats_they_meet_after_every_change() {
    let lab = Lab::new(
        NatKind::PortRestricted,
        NatKind::PortRestrictedX,
        Ipv6::Absent,
    );
    lab.join_and_wake();
    lab.meet("has a new home address", || lab.home.renumber());

    let sockets = lab.laptop.shell("ss --udp --listening --numeric");
    assert!(sockets.contains(":41820 "), "{sockets}");
}

#[test]
fn an_invite_works_a_day_later_when_the_home_has_another_address() {
    let kind = NatKind::PortRestricted;
    let mut clock = None;
    let lab = Lab::with(kind, kind, Ipv6::Absent, |nas, _| {
        let clock = clock.insert(OwnClock::new(nas));
        clock.set("-25h");
        nas.wrap_commands(&clock.wrap());
        nas.up()
    });
    let invite = lab.nas.invite(&["--expires", "2d"]);
    await_can_meet(&lab.nas, true);

    clock.unwrap().set("+0");
    lab.home.renumber();
    lab.meet("joins", || lab.enrol(&invite));
}

#[test]
fn invites_and_links_of_version_0_3_work_from_a_hotspot() {
    let facts = facts_of(VERSION_0_3);
    for (issuer, invite) in [("admin", "invite"), ("founder", "open_link")] {
        let start = |nas: &Machine, laptop: &Machine| {
            copy_state(&format!("{VERSION_0_3}/{issuer}"), nas);
            turn_clock_back(nas, &facts);
            turn_clock_back(laptop, &facts);
            nas.run_node(&["up"])
        };
        let (home, away) = (NatKind::PortRestricted, NatKind::SymRandom);
        let lab = Lab::with(home, away, Ipv6::Absent, start);
        lab.enrol(facts[invite].as_str().unwrap());
        // Their policies deny ICMP.
        wait_until("the issuer answers", PATIENCE, || {
            (lab.laptop.hopmesh(&["ping", issuer, "-c", "1"]).code == Some(0)).then_some(())
        });
    }
}

#[test]
fn a_laptop_on_a_hotspot_meets_its_home() {
    Lab::new(NatKind::PortRestricted, NatKind::SymRandom, Ipv6::Absent).join_and_wake();
}

/// The laptop's first datagrams, to the last known address, make the home's router change its port.
#[test]
fn a_laptop_meets_its_home_behind_a_linux_router() {
    for away in [NatKind::PortRestricted, NatKind::SymRandom] {
        Lab::new(NatKind::LinuxOpenInput, away, Ipv6::Absent).join_and_wake();
    }
}

#[test]
fn a_laptop_meets_its_home_behind_a_carrier() {
    Lab::new(NatKind::SymRandom, NatKind::PortRestrictedX, Ipv6::Absent).join_and_wake();
}

#[test]
fn behind_two_hard_nats_they_meet_over_ipv6() {
    Lab::new(NatKind::SymRandom, NatKind::SymRandom, Ipv6::Firewall).join_and_wake();
}

#[test]
fn behind_two_hard_nats_without_ipv6_they_say_why_and_what_helps() {
    let lab = Lab::new(NatKind::SymRandom, NatKind::SymRandom, Ipv6::Absent);
    let invite = lab.nas.invite(&[]);
    await_can_meet(&lab.nas, true);
    let failed = lab
        .laptop
        .launch(&[], &["join", &invite], None)
        .done(PATIENCE);
    let text = failed.stdout + &failed.stderr;
    assert!(
        text.contains("a random port for each destination") && text.contains("enable IPv6"),
        "{text}"
    );
    await_can_meet(&lab.nas, false);

    lab.laptop.carry_to(&lab.home);
    lab.join();
    await_can_meet(&lab.nas, true);
    lab.wake_elsewhere();
    for machine in [&lab.laptop, &lab.nas] {
        machine.await_problem("a random port for each destination");
        await_can_meet(machine, false);
    }
}
