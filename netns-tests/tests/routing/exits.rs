//! Exit nodes: all traffic leaves through another machine and none bypasses it, regardless of
//! faults of the exit or the node.

mod split;

use std::fs;
use std::io::{Read, Write};
use std::net::{IpAddr, SocketAddr, TcpListener, TcpStream};
use std::time::{Duration, UNIX_EPOCH};

use netns_tests::{
    Capture, DEADLINE, Guest, Internet, Ipv6, LinkConditions, Machine, NatKind, OwnClock, OwnEtc,
    Plan, Process, RESOLVER, Router, Underlay, wait_until,
};
use rustix::process::Signal;
use serde_json::Value;

/// Timeout for a connection to a site.
const PATIENCE: Duration = Duration::from_secs(2);
/// Minimum number of DNS queries in the test. Every tenth is accompanied by two connection
/// attempts.
const QUESTIONS: u64 = 10_000;

/// Sends DNS queries for unique names to all servers in turn, and connects to sites, until it is
/// stopped. Prints the number of queries.
const FLOOD: &str = r#"
import collections, itertools, socket, sys, time
servers, sites = sys.argv[1].split(","), sys.argv[2].split(",")
family = lambda address: socket.AF_INET6 if ":" in address else socket.AF_INET
open_ones = collections.deque()
for i in itertools.count():
    label = b"leak%06d" % i
    question = b"\0\1\1\0\0\1\0\0\0\0\0\0" + bytes([len(label)]) + label + b"\7example\3org\0\0\1\0\1"
    server = servers[i % len(servers)]
    s = socket.socket(family(server), socket.SOCK_DGRAM)
    s.setblocking(False)
    try:
        s.sendto(question, (server, 53))
    except OSError:
        pass
    open_ones.append(s)
    if i % 10 == 0:
        for site in sites:
            t = socket.socket(family(site), socket.SOCK_STREAM)
            t.setblocking(False)
            t.connect_ex((site, 81))
            open_ones.append(t)
    while len(open_ones) > 200:
        open_ones.popleft().close()
    if i % 100 == 0:
        print(i, flush=True)
        time.sleep(0.02)
"#;

/// A minimal server that reports the source addresses of its clients.
struct Site<'a> {
    machine: &'a Machine,
    listeners: Vec<TcpListener>,
}

impl<'a> Site<'a> {
    fn new(machine: &'a Machine) -> Self {
        let listen = |ip: IpAddr| {
            machine.enter(|| {
                TcpListener::bind((ip, 80)).expect("binding the machine's own address must succeed")
            })
        };
        let listeners: Vec<_> = machine.underlay().into_iter().map(listen).collect();
        listeners.iter().for_each(|listener| {
            listener
                .set_nonblocking(true)
                .expect("the socket must accept the option")
        });
        Self { machine, listeners }
    }

    /// The source address of a machine as seen at each of our addresses; `None` if it cannot
    /// connect.
    fn sees(&self, from: &Machine) -> Vec<Option<IpAddr>> {
        self.machine
            .underlay()
            .into_iter()
            .zip(&self.listeners)
            .map(|(ip, listener)| sees(from, (ip, 80).into(), listener))
            .collect()
    }
}

fn sees(from: &Machine, site: SocketAddr, listener: &TcpListener) -> Option<IpAddr> {
    let mut stream = from
        .enter(|| TcpStream::connect_timeout(&site, PATIENCE))
        .ok()?;
    let own = stream.local_addr().expect("the socket has a local address");
    stream.write_all(format!("{own}\n").as_bytes()).ok()?;
    wait_until("the site has accepted the connection", PATIENCE, || {
        let (mut accepted, peer) = listener.accept().ok()?;
        accepted
            .set_read_timeout(Some(PATIENCE))
            .expect("the timeout is not zero");
        let mut said = [0; 64];
        // The client may have abandoned an earlier connection while there was no path.
        let size = accepted.read(&mut said).unwrap_or(0);
        (said[..size] == *format!("{own}\n").as_bytes()).then(|| Some(peer.ip().to_canonical()))
    })
}

/// The exits `e` and `f`, a user `u` behind a home NAT whose router is its resolver, and a DNS
/// server that only the exits use.
struct Fixture {
    internet: Internet,
    home: Router,
    exits: [Machine; 2],
    user: Machine,
    etc: OwnEtc,
    site: Machine,
    resolver: Machine,
    asked: Process,
    /// The host settings of the first exit and of the user before any node was started.
    found: [String; 2],
}

fn ground() -> Fixture {
    let internet = Internet::new();
    let public = |name: &str| internet.public_on(name, Underlay::Dual, None);
    let [resolver, site] = ["resolver", "site"].map(public);
    let asked = resolver.start(&["python3", "-u", "-c", RESOLVER]);
    asked
        .wait_stdout(DEADLINE, |text| text.contains("ready").then_some(()))
        .expect("the server must start");
    let exits = ["e", "f"].map(public);
    let address = resolver
        .underlay4()
        .expect("the machine must have an IPv4 address");
    let home = internet.home(Plan::new(NatKind::PortRestricted).ipv6(Ipv6::Firewall));
    let user = home.machine("u");
    // Strict reverse path filtering, as in some distributions: packets must arrive on the interface
    // through which replies would leave.
    let strict = user.run(&[
        "sh",
        "-c",
        "for f in /proc/sys/net/ipv4/conf/*/rp_filter; do echo 1 > $f; done",
    ]);
    assert_eq!(strict.code, Some(0));
    let found = [&exits[0], &user].map(Machine::host_snapshot);
    for (number, exit) in exits.iter().enumerate() {
        let etc = OwnEtc::new(exit, &format!("nameserver {address}\n"));
        let words = ["up", "--machine-name", exit.name()];
        if number == 0 {
            exit.adopt(exit.launch(&etc.wrap(), &words, None));
        } else {
            let invite = exits[0].invite(&[]);
            let words = ["join", &invite, "--machine-name", exit.name()];
            exit.adopt(exit.launch(&etc.wrap(), &words, None));
        }
    }
    let etc = OwnEtc::new(&user, &format!("nameserver {}\n", user.router()));
    Fixture {
        internet,
        home,
        exits,
        user,
        etc,
        site,
        resolver,
        asked,
        found,
    }
}

impl Fixture {
    fn start(&self) {
        let node = self
            .user
            .launch(&self.etc.wrap(), &["up", "--machine-name", "u"], None);
        self.user.adopt(node);
    }

    /// The source addresses that the site sees if the user's traffic leaves through this exit.
    fn by(exit: &Machine) -> Vec<Option<IpAddr>> {
        exit.underlay().into_iter().map(Some).collect()
    }

    fn await_way(&self, site: &Site<'_>, seen: &[Option<IpAddr>]) {
        wait_until(&format!("the site sees {seen:?}"), DEADLINE, || {
            (site.sees(&self.user) == seen).then_some(())
        });
    }

    /// Whether a name can be resolved in the same way as by the user's programs.
    fn resolves(&self, name: &str) -> bool {
        let words = ["timeout", "8", "getent", "ahostsv4", name];
        self.user
            .run(&[&self.etc.wrap()[..], &words].concat())
            .stdout
            .contains("203.0.113.7")
    }
}

fn exit_of(status: &Value) -> (&str, &str) {
    (
        status["exit"]["node"].as_str().unwrap_or(""),
        status["exit"]["state"].as_str().unwrap_or(""),
    )
}

/// Captures all traffic of the user's machine that does not belong to the mesh.
fn beside_the_mesh(ground: &Fixture) -> Capture<'_> {
    let to_any_of = |machines: &[&Machine]| {
        let addresses = machines.iter().flat_map(|machine| machine.underlay());
        let tests: Vec<String> = addresses.map(|ip| format!("dst host {ip}")).collect();
        tests.join(" or ")
    };
    let incoming = to_any_of(&[&ground.user]);
    // A node dials streams to a peer that does not answer over UDP.
    let streams = format!(
        "({}) and (tcp dst port 41820 or tcp dst port 443)",
        to_any_of(&ground.exits.each_ref())
    );
    let datagrams = "udp dst port 41820 or udp dst port 41821";
    let beacons = "udp dst port 41819 or igmp or ip6[6] = 0";
    // The names of the DHT's bootstrap nodes resolve to this address.
    let dht = "dst host 203.0.113.7";
    let neighbours = "arp or (icmp6 and ip6[40] >= 133 and ip6[40] <= 136)";

    let expected = [&incoming, &streams, datagrams, beacons, dht, neighbours];
    let filter = expected.map(|kind| format!("not ({kind})")).join(" and ");
    ground.user.capture(&filter)
}

/// Checks that nothing was captured until now. Afterwards, `open` lets the end marker pass, and
/// other packets with it.
fn nothing_in(capture: Capture<'_>, user: &Machine, open: impl FnOnce()) {
    let opened_s = UNIX_EPOCH
        .elapsed()
        .expect("the clock is set")
        .as_secs_f64();
    open();
    let path = user.folder().join("leaks.pcap");
    fs::write(&path, capture.stop()).expect("the test's folder must be writable");
    let read = [
        "tcpdump",
        "-tt",
        "-n",
        "-e",
        "-r",
        path.to_str().expect("the path must be UTF-8"),
        "not udp port 4",
    ];
    let packets = user.run(&read).ok();
    let first_s = packets.split_whitespace().next().map(|time| {
        time.parse::<f64>()
            .expect("the line must start with a timestamp")
    });
    assert!(
        first_s.is_none_or(|first_s| first_s > opened_s),
        "these packets must not bypass the exit:\n{packets}"
    );
}

/// Makes all machines exits, and waits until the user knows them.
fn offered(user: &Machine, exits: &[Machine]) {
    for exit in exits {
        exit.json(&["exit", "offer"]);
    }
    for exit in exits {
        wait_until("the offer is known", DEADLINE, || {
            let listed = user.json(&["exit", "list"]);
            listed["exits"]
                .as_array()?
                .iter()
                .any(|listed| listed["node"] == exit.name())
                .then_some(())
        });
    }
}

/// Another program flushes the firewall and removes routing rules. Each machine must restore ours;
/// meanwhile, the remaining rules prevent leaks.
fn others_throw_rules_away(user: &Machine, exit: &Machine) {
    // Restored tables may be listed in another order.
    let tables = |machine: &Machine| machine.run(&["sh", "-c", "nft list tables | sort"]).ok();
    let rules = |family: &str| {
        user.run(&["ip", family, "rule", "show", "pref", "30000"])
            .ok()
    };
    let before = (tables(user), tables(exit), ["-4", "-6"].map(rules));
    let has_kill_switch =
        before.0.contains("hopmesh-home-exit") && before.1.contains("hopmesh-home");
    assert!(
        has_kill_switch && before.2.iter().all(|rule| rule.contains("0x484d")),
        "{before:?}"
    );
    for machine in [user, exit] {
        let _ = machine.run(&["nft", "flush", "ruleset"]).ok();
    }
    wait_until("the nftables rules are restored", DEADLINE, || {
        (tables(user) == before.0 && tables(exit) == before.1).then_some(())
    });
    for family in ["-4", "-6"] {
        let _ = user
            .run(&["ip", family, "rule", "del", "pref", "30000"])
            .ok();
    }
    wait_until("the routing rules are restored", DEADLINE, || {
        (["-4", "-6"].map(rules) == before.2).then_some(())
    });
}

#[test]
#[expect(clippy::too_many_lines, reason = "the steps share one network")]
fn no_traffic_bypasses_the_exit_whatever_happens() {
    let ground = ground();
    let [first, second] = &ground.exits;
    let user = &ground.user;
    let site = Site::new(&ground.site);
    let direct = site.sees(user);
    assert_eq!(direct[0], Some(ground.home.wan4().into()));
    user.configure_resolver("");
    let joined = user.launch(
        &ground.etc.wrap(),
        &["join", &first.invite(&[]), "--machine-name", "u"],
        None,
    );
    user.adopt(joined);
    let refused = user.hopmesh(&["exit", "use", "e"]);
    assert!(
        refused.stdout.contains("is not an exit"),
        "{}",
        refused.stdout
    );
    offered(user, &ground.exits);

    user.json(&["exit", "use", "e"]);
    let capture = beside_the_mesh(&ground);
    let resolver = ground.resolver.underlay();
    let own = [
        user.router().to_string(),
        user.status()["node"]["addresses"][0]
            .as_str()
            .unwrap()
            .to_owned(),
    ];
    let servers: Vec<String> = resolver
        .iter()
        .map(ToString::to_string)
        .chain(own)
        .collect();
    let sites: Vec<String> = ground
        .site
        .underlay()
        .iter()
        .map(ToString::to_string)
        .collect();
    let mut flood = user.start(&[
        "python3",
        "-u",
        "-c",
        FLOOD,
        &servers.join(","),
        &sites.join(","),
    ]);
    ground.await_way(&site, &Fixture::by(first));
    assert!(
        ground.resolves("www.example.org"),
        "names must resolve through the exit"
    );
    assert_eq!(exit_of(&user.status()), ("e", "reachable"));
    others_throw_rules_away(user, first);
    ground.await_way(&site, &Fixture::by(first));

    user.kill();
    assert_eq!(
        site.sees(user),
        [None, None],
        "nothing may leak after the node is killed"
    );
    assert!(!ground.resolves("dead.example.org"));
    user.json(&["restore-host"]);
    assert_eq!(
        site.sees(user),
        [None, None],
        "nothing may leak while only the kill switch remains"
    );
    ground.start();
    ground.await_way(&site, &Fixture::by(first));

    first.unplug();
    wait_until("the exit is lost", DEADLINE, || {
        (exit_of(&user.status()).1 == "unreachable").then_some(())
    });
    assert_eq!(
        site.sees(user),
        [None, None],
        "nothing may leak after the exit is lost"
    );
    user.await_problem("uses the exit e, which does not answer");
    user.json(&["exit", "use", "f"]);
    ground.await_way(&site, &Fixture::by(second));
    assert!(ground.resolves("again.example.org"));
    second.json(&["exit", "remove"]);
    wait_until("the exit is withdrawn", DEADLINE, || {
        (exit_of(&user.status()).1 == "not-an-exit").then_some(())
    });
    assert_eq!(
        site.sees(user),
        [None, None],
        "nothing may leak after the exit is withdrawn"
    );

    user.json(&["down"]);
    assert_eq!(
        site.sees(user),
        [None, None],
        "nothing may leak while the node is down"
    );
    let asked = flood.wait_stdout(Duration::from_secs(120), |said| {
        let count: u64 = said.lines().last()?.parse().ok()?;
        (count >= QUESTIONS).then_some(count)
    });
    assert!(
        asked.is_some(),
        "too few queries were sent: {}",
        flood.stderr()
    );
    flood.signal(Signal::TERM);
    let _ended = flood.done(DEADLINE);
    nothing_in(capture, user, || _ = user.json(&["exit", "use", "none"]));
    assert_eq!(site.sees(user), direct, "traffic must be direct again");
    let told = ground.asked.stdout();
    assert!(
        told.contains("www.example.org") && told.contains("again.example.org"),
        "the resolver must receive both queries"
    );
    assert!(!told.contains("dead.example.org"));
    user.remove_fence();
    assert!(
        user.host_snapshot() == ground.found[1],
        "the user's host must be restored"
    );
    first.plug();
    first.json(&["down"]);
    first.remove_fence();
    assert!(
        first.host_snapshot() == ground.found[0],
        "the exit's host must be restored"
    );
}

#[test]
fn a_guest_uses_its_host_or_the_hosts_exit_for_all_traffic() {
    let ground = ground();
    let [first, second] = &ground.exits;
    let site = Site::new(&ground.site);
    let refused = first.hopmesh(&["guest", "add", "phone", "--full-tunnel"]);
    assert!(refused.stdout.contains("exit offer"), "{}", refused.stdout);
    first.json(&["exit", "offer"]);
    wait_until("the offer is known", DEADLINE, || {
        second
            .hopmesh(&["exit", "use", "e"])
            .code
            .filter(|code| *code == 0)
    });
    // One phone is a guest of the exit itself, the other a guest of a member that uses the exit.
    // Both are behind NATs without IPv6.
    for (host, kind) in [
        (first, NatKind::PortRestricted),
        (second, NatKind::SymRandom),
    ] {
        let home = ground.internet.home(Plan::new(kind));
        let name = format!("phone-of-{}", host.name());
        let phone = home.machine(&name);
        let added = host.json(&["guest", "add", &name, "--full-tunnel"]);
        let configuration = added["configuration"]
            .as_str()
            .expect("the configuration must be a string");
        assert!(
            configuration.contains("\nAllowedIPs = 0.0.0.0/0, ::/0\n"),
            "{configuration}"
        );
        let capture = phone.capture("tcp or port 53");
        let guest = Guest::up(&phone, configuration);
        wait_until("the site sees the exit", DEADLINE, || {
            (site.sees(&phone) == Fixture::by(first)).then_some(())
        });
        let asked = phone.run(&[
            "dig",
            "+short",
            "+time=2",
            &format!("@{}", guest.dns[0]),
            &format!("{name}.example.org"),
        ]);
        assert_eq!(
            asked.stdout.trim(),
            "203.0.113.7",
            "wrong answer from {}",
            host.name()
        );
        assert!(ground.asked.stdout().contains(&name));
        nothing_in(capture, &phone, || ());
    }
}

/// The configured rate of the exit in Mbit/s, which any test machine can forward.
const RATE_MBIT: f64 = 40.0;

#[test]
fn an_exit_shares_its_rate_between_users_and_not_connections() {
    let ground = ground();
    let [exit, other] = &ground.exits;
    let user = &ground.user;
    user.adopt(user.launch(
        &ground.etc.wrap(),
        &["join", &exit.invite(&[]), "--machine-name", "u"],
        None,
    ));
    exit.json(&["exit", "offer"]);
    for machine in [user, other] {
        wait_until("the offer is known", DEADLINE, || {
            machine
                .hopmesh(&["exit", "use", "e"])
                .code
                .filter(|code| *code == 0)
        });
    }
    exit.configure_resolver(&format!("[exit]\nmax_rate = {RATE_MBIT}\n"));
    let taken = exit.json(&["reload"]);
    assert!(
        taken["applied"].to_string().contains("exit.max_rate"),
        "{taken}"
    );
    // Add the typical delay of a site: TCP cannot send less than two segments per round trip.
    let mirror =
        ground
            .internet
            .public_on("mirror", Underlay::V4, Some(&LinkConditions::delay_ms(15)));
    let address = mirror
        .underlay4()
        .expect("the machine must have an IPv4 address")
        .to_string();
    let servers = ["5201", "5202"]
        .map(|port| mirror.start(&["iperf3", "-s", "-1", "--forceflush", "-p", port]));
    servers.iter().for_each(|server| {
        server
            .wait_stdout(DEADLINE, |said| said.contains("listening").then_some(()))
            .expect("the server must start");
    });
    // Downloads: eight connections compete with one.
    let words = |port, count| {
        [
            "iperf3", "-J", "-R", "-c", &address, "-t", "8", "-O", "2", "-p", port, "-P", count,
        ]
        .map(str::to_owned)
    };
    let runs = [(user, words("5201", "8")), (other, words("5202", "1"))];
    let runs = runs.map(|(machine, words)| machine.start(&words.each_ref().map(String::as_str)));
    let rates = runs.map(|run| {
        let told: Value =
            serde_json::from_str(&run.done(DEADLINE).ok()).expect("the output must be JSON");
        told["end"]["sum_received"]["bits_per_second"]
            .as_f64()
            .expect("iperf3 must report the received rate")
            / 1e6
    });
    println!("{rates:.1?} Mbit/s");
    let total = rates[0] + rates[1];
    // A busy machine forwards less. The scenario `exit_share` checks that the whole rate
    // is used.
    assert!(total < RATE_MBIT * 1.2, "{rates:?} Mbit/s");
    assert!(
        rates[1] > total * 0.3,
        "the rate must be shared by user, not by connection: {rates:?} Mbit/s"
    );
    assert!(
        exit.status()["drops"]["exit_budget"]
            .as_u64()
            .is_some_and(|count| count > 0)
    );
}

/// Simulates a reboot, after which the kernel has no kill switch. The node must restore it before
/// anything else. Discovery traffic, such as the DHT and beacons, does not use the exit.
fn after_a_reboot(ground: &Fixture) {
    let user = &ground.user;
    user.kill();
    assert_eq!(user.run(&["nft", "flush", "ruleset"]).code, Some(0));
    let capture = user.capture("dst host 203.0.113.7 or udp dst port 41819");
    ground.start();
    assert!(
        user.run(&["nft", "list", "tables"])
            .stdout
            .contains("inet hopmesh-home-exit")
    );
    let path = user.folder().join("capture.pcap");
    for carrier in ["dst host 203.0.113.7", "udp dst port 41819"] {
        let read = [
            "tcpdump",
            "-n",
            "-r",
            path.to_str().expect("the path must be UTF-8"),
            carrier,
        ];
        wait_until(carrier, DEADLINE, || {
            (!user.run(&read).stdout.is_empty()).then_some(())
        });
    }
    drop(capture);
}

#[test]
fn allowed_local_networks_stay_reachable_except_their_name_servers() {
    let ground = ground();
    let [exit, other] = &ground.exits;
    let user = &ground.user;
    let printer = ground.home.machine("printer");
    let site = Site::new(&ground.site);
    let page = Site::new(&printer);
    user.adopt(user.launch(
        &ground.etc.wrap(),
        &["join", &exit.invite(&[]), "--machine-name", "u"],
        None,
    ));
    exit.json(&["exit", "offer"]);
    wait_until("the offer is known", DEADLINE, || {
        let exits = user.json(&["exit", "list"])["exits"]
            .as_array()
            .map(Vec::len);
        (exits == Some(1)).then_some(())
    });
    user.json(&["exit", "use", "e"]);
    ground.await_way(&site, &Fixture::by(exit));
    assert_eq!(page.sees(user)[0], None);
    after_a_reboot(&ground);
    ground.await_way(&site, &Fixture::by(exit));
    user.json(&["exit", "use", "e", "--allow-lan"]);
    ground.await_way(&site, &Fixture::by(exit));
    assert_eq!(page.sees(user)[0], user.underlay4().map(IpAddr::V4));
    let capture = user.capture("port 53");
    let dig = format!("@{}", user.router());
    let asked = user.run(&["dig", "+time=1", "+tries=1", &dig, "www.example.org"]);
    assert_ne!(asked.code, Some(0));
    let asked = user.run(&[
        "dig",
        "+tcp",
        "+time=1",
        "+tries=1",
        &dig,
        "www.example.org",
    ]);
    assert_ne!(asked.code, Some(0));
    assert!(ground.resolves("www.example.org"));
    // A node cannot use an exit and be one at the same time.
    let both = user.hopmesh(&["exit", "offer"]);
    assert!(both.stdout.contains("exit use none"), "{}", both.stdout);
    other.json(&["exit", "offer"]);
    let both = other.hopmesh(&["exit", "use", "e"]);
    assert!(both.stdout.contains("exit remove"), "{}", both.stdout);
    // The private networks of the exit do not belong to the internet.
    let office = exit.run(&["ip", "addr", "add", "192.168.77.1/24", "dev", "lo"]);
    assert_eq!(office.code, Some(0));
    let inside = user.run(&["ping", "-c", "1", "-W", "1", "192.168.77.1"]);
    assert_ne!(
        inside.code,
        Some(0),
        "an exit must not give access to its local network: {}",
        inside.stdout
    );
    nothing_in(capture, user, || _ = user.json(&["exit", "use", "none"]));
    assert_eq!(page.sees(user)[0], user.underlay4().map(IpAddr::V4));
}

#[test]
fn a_machine_with_a_wrong_clock_reaches_the_internet_through_its_exit() {
    let ground = ground();
    let user = &ground.user;
    let exit = &ground.exits[0];
    let site = Site::new(&ground.site);
    let words = ["join", &exit.invite(&[]), "--machine-name", "u"];
    user.adopt(user.launch(&ground.etc.wrap(), &words, None));
    offered(user, &ground.exits[..1]);
    let _ = user.json(&["exit", "use", "e"]);
    let clock = OwnClock::new(user);
    let clock_wrap = clock.wrap();
    let wrap = [
        &ground.etc.wrap()[..],
        &clock_wrap.each_ref().map(String::as_str),
    ]
    .concat();
    for offset in ["-56y", "+10y"] {
        user.stop();
        clock.set(offset);
        let up = user.adopt(user.launch(&wrap, &["up"], None));
        ground.await_way(&site, &Fixture::by(exit));
        assert!(ground.resolves("pool.example.org"), "{offset}");
        exit.await_ping(up.v4.into(), DEADLINE);
    }
}
