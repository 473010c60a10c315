//! Which uplink and which transport a node uses: the system's preferred route, the settings in `[uplinks]`, and
//! networks that throttle UDP.

use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use netns_tests::{
    DEADLINE, Internet, LinkConditions, Machine, NatKind, Plan, Router, Wire, hashed_transfer,
    iperf_server, iperf_tcp, peer, wait_until,
};

const MEGABYTE: usize = 1 << 20;
/// Datagrams that probes and handshakes may need, against more than 700 for a megabyte.
const CONTROL_DATAGRAMS_MAX: u64 = 150;

/// A laptop with a cable and a modem, and a public server. A rule sends replies back through the
/// modem, as is usual with two uplinks.
struct Scene {
    internet: Internet,
    _router: Router,
    carrier: Machine,
    modem: Wire,
    laptop: Machine,
    server: Machine,
    address: IpAddr,
}

impl Scene {
    fn new(configuration: &str) -> Self {
        let internet = Internet::new();
        let router = internet.home(NatKind::PortRestricted);
        let laptop = router.machine("laptop");
        let carrier = internet.public("carrier");
        let modem = laptop.link_to(&carrier, 1, &LinkConditions::delay_ms(10));
        carrier.ip("addr add 198.19.250.1/24 dev eth1");
        let _output = carrier.shell(
            "sysctl -qw net.ipv4.ip_forward=1; nft 'add table ip carrier; \
             add chain ip carrier post { type nat hook postrouting priority 100; }; \
             add rule ip carrier post oifname eth0 masquerade'",
        );
        laptop.ip("addr flush dev eth1\naddr add 198.19.250.2/24 dev eth1\n\
             route add default via 198.19.250.1 metric 700\n\
             route add default via 198.19.250.1 table 7\nrule add from 198.19.250.2 table 7");

        let server = internet.public("server");
        let address = server.up().v4.into();
        laptop.configure(configuration);
        laptop.join(&server.invite(&[]));
        laptop.await_ping(address, DEADLINE);
        Self {
            internet,
            _router: router,
            carrier,
            modem,
            laptop,
            server,
            address,
        }
    }

    fn pull_cable(&self) {
        self.laptop.ip("route del default dev eth0");
    }

    fn plug_cable(&self) {
        let router = self.laptop.router();
        self.laptop.ip(&format!("route add default via {router}"));
    }

    /// The datagrams on the modem during an upload and a download of a megabyte.
    fn paid_for_transfers(&self, to: &Machine, address: IpAddr) -> u64 {
        let before = self.modem.tally().carried;
        for direction in [&[][..], &["--reverse"]] {
            let arguments = [&["--bytes", "1M"], direction].concat();
            let _report = iperf_tcp(&self.laptop, to, address, &arguments);
        }
        self.modem.tally().carried - before
    }

    /// Checks that the packets follow the route to the modem and back.
    fn must_follow_route(&self, to: &Machine, address: IpAddr) {
        let _pings = self.laptop.ping_on(address, 200);
        self.pull_cable();
        self.laptop.await_ping(address, DEADLINE);
        // `pull_cable` only removes the route, so the peer can send over the cable for a moment.
        wait_until(
            "both directions are direct over the modem",
            DEADLINE,
            || {
                let is_direct = direct_address(&self.laptop, to).is_some();
                let laptop_seen_at = direct_address(to, &self.laptop)?;
                (is_direct && self.carrier.underlay().contains(&laptop_seen_at)).then_some(())
            },
        );
        assert!(self.paid_for_transfers(to, address) > 1000);

        self.plug_cable();
        wait_until("both directions have left the modem", DEADLINE, || {
            (self.paid_for_transfers(to, address) < CONTROL_DATAGRAMS_MAX).then_some(())
        });
    }
}

/// Where one machine sends the packets for another, over UDP or TCP. `None` if there is no path, or
/// only a relayed one.
fn direct_address(from: &Machine, to: &Machine) -> Option<IpAddr> {
    let status = from.status();
    let remote = peer(&status, to.name())["path"]["remote"].as_str()?;
    let remote: SocketAddr = remote.parse().expect("a remote is an address and a port");
    Some(remote.ip().to_canonical())
}

fn await_reason(on: &Machine, to: &str, words: &str) {
    wait_until(&format!("`why {to}` says: {words}"), DEADLINE, || {
        let why = on.json(&["why", to]);
        why["reason"].as_str()?.contains(words).then_some(())
    });
}

#[test]
fn both_directions_return_to_the_cable() {
    let scene = Scene::new("");
    scene.must_follow_route(&scene.server, scene.address);
}

#[test]
fn both_directions_return_to_the_cable_with_a_peer_behind_a_nat() {
    let scene = Scene::new("");
    let home = scene.internet.home(NatKind::PortRestricted);
    let nas = home.machine("nas");
    let address = nas.join(&scene.server.invite(&[])).v4.into();
    scene.laptop.await_ping(address, DEADLINE);
    scene.must_follow_route(&nas, address);
}

#[test]
fn a_stream_returns_to_the_cable() {
    let scene = Scene::new("[stream]\nforce = true\n");
    scene.must_follow_route(&scene.server, scene.address);
}

#[test]
fn an_excluded_interface_carries_nothing_until_the_owner_allows_it() {
    let scene = Scene::new("[uplinks]\nexclude = ['eth1']\n");
    let _output = scene.laptop.shell(
        "nft 'add table ip count; add chain ip count out { type filter hook output priority 0; }; \
         add rule ip count out oifname eth1 meta l4proto { tcp, udp } th dport != 53 counter'",
    );
    scene.pull_cable();
    scene.laptop.await_problem("eth1, which is excluded");
    // By then, the node has also tried handshakes and streams.
    wait_until("the server counts as offline", 2 * DEADLINE, || {
        (peer(&scene.laptop.status(), "server")["state"] == "offline").then_some(())
    });
    let counter = scene.laptop.shell("nft list table ip count");
    assert!(counter.contains("packets 0 "), "{counter}");

    scene.laptop.configure("");
    scene.laptop.json(&["reload"]);
    scene.laptop.await_ping(scene.address, DEADLINE);
}

#[test]
fn an_interface_counts_as_metered_only_while_it_leads_to_the_internet() {
    let scene = Scene::new("[uplinks]\nmetered = ['eth1']\n");
    await_reason(&scene.laptop, "server", "the path is direct");

    let _pings = scene.laptop.ping_on(scene.address, 200);
    scene.pull_cable();
    await_reason(&scene.laptop, "server", "this machine is on a metered link");
    await_reason(&scene.server, "laptop", "laptop is on a metered link");

    scene.plug_cable();
    await_reason(&scene.server, "laptop", "the path is direct");
}

#[test]
fn a_setting_forces_tcp_in_both_directions() {
    let scene = Scene::new("");
    let _pings = scene.laptop.ping_on(scene.address, 200);
    scene.laptop.configure("[stream]\nforce = true\n");
    scene.laptop.json(&["reload"]);
    await_reason(&scene.server, "laptop", "`stream.force` is set on laptop");
    await_reason(&scene.laptop, "server", "is set on this machine");
    hashed_transfer(&scene.laptop, &scene.server, scene.address, MEGABYTE);
    assert_eq!(scene.laptop.problems(), [""; 0]);

    scene.laptop.configure("");
    scene.laptop.json(&["reload"]);
    await_reason(&scene.laptop, "server", "the path is direct");
}

#[test]
fn a_download_leaves_throttled_udp_for_a_stream() {
    let internet = Internet::new();
    let router =
        internet.home(Plan::new(NatKind::PortRestricted).wire(LinkConditions::delay_ms(15)));
    let laptop = router.machine("laptop");
    let server = internet.public("server");
    let address = server.up().v4;
    let laptop_address = laptop.join(&server.invite(&[])).v4;
    laptop.await_ping(address.into(), DEADLINE);
    // Even an unoptimised node on a busy machine carries several times this rate over a stream.
    laptop.drop_incoming("iifname eth0 meta l4proto udp limit rate over 30 kbytes/second");

    let _source = iperf_server(&server, address.into());
    let target = address.to_string();
    let _sink = laptop.start(&["iperf3", "--client", &target, "--reverse", "--time", "300"]);
    wait_until(
        "the server chooses the stream",
        Duration::from_secs(90),
        || {
            let why = server.json(&["why", "laptop"]);
            why["reason"]
                .as_str()?
                .starts_with("UDP delivered only")
                .then_some(())
        },
    );
    await_reason(&laptop, "server", "UDP from server is throttled");
    hashed_transfer(&server, &laptop, laptop_address.into(), 2 * MEGABYTE);
}
