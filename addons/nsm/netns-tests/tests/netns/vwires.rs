//! `hopmesh wire`: the commands, the built-in services and chains (addons/nsm/README.md).

use std::fs;
use std::net::{IpAddr, UdpSocket};
use std::process::Command;

use netns_tests::{
    AddOn, DEADLINE, Internet, Lab, Machine, OwnEtc, Underlay, as_nobody, hashed_transfer, hopmesh,
    receives, wait_until,
};
use nsm_netns_tests::Nsm;
use rustix::process::{Pid, Signal, kill_process};
use serde_json::{Value, json};

/// The output of an agent in the background. Dropping it kills the agent with SIGKILL.
struct Agent(Value);

impl Agent {
    fn text(&self, key: &str) -> &str {
        self.0[key].as_str().expect("the field must be a string")
    }

    fn address(&self, index: usize) -> IpAddr {
        ip(self.0["addresses"][index]
            .as_str()
            .and_then(|text| text.split('/').next())
            .expect("the node must have an address"))
    }

    fn runs(&self) -> bool {
        fs::read_link(format!("/proc/{}/exe", self.0["pid"]))
            .is_ok_and(|path| path.to_string_lossy().contains("hopmesh-wire"))
    }
}

impl Drop for Agent {
    fn drop(&mut self) {
        if let Some(pid) = self.0["pid"]
            .as_i64()
            .and_then(|pid| Pid::from_raw(pid as i32))
            .filter(|_| self.runs())
        {
            let _ended = kill_process(pid, Signal::KILL);
            until("the agent has ended", || !self.runs());
        }
    }
}

fn ip(text: &str) -> IpAddr {
    text.parse().expect("the text must be an IP address")
}

fn words(line: &str) -> Vec<&str> {
    line.split_whitespace().collect()
}

fn until(what: &str, mut is_true: impl FnMut() -> bool) {
    wait_until(what, 2 * DEADLINE, || is_true().then_some(()));
}

fn wire(on: &Machine, line: &str) -> Value {
    on.json(&words(&format!("wire {line}")))
}

fn offer(on: &Machine, inside: &Machine, line: &str) -> Agent {
    Agent(wire(
        on,
        &format!("offer {line} --netns {}", inside.namespace()),
    ))
}

fn try_connect(on: &Machine, inside: &Machine, line: &str) -> Result<Agent, String> {
    let done = on.hopmesh(&words(&format!(
        "wire connect {line} --netns {}",
        inside.namespace()
    )));
    serde_json::from_str(&done.stdout)
        .map(Agent)
        .map_err(|_| done.stderr)
}

/// Retries, because a new offer takes a moment to reach other machines.
fn connect(on: &Machine, inside: &Machine, line: &str) -> Agent {
    wait_until(line, DEADLINE, || {
        try_connect(on, inside, line)
            .inspect_err(|error| eprint!("{error}"))
            .ok()
    })
}

fn refusal(on: &Machine, inside: &Machine, line: &str) -> String {
    try_connect(on, inside, line)
        .err()
        .unwrap_or_else(|| panic!("connect {line} has succeeded"))
}

/// Number of interfaces besides `lo`.
fn links(inside: &Machine) -> usize {
    inside
        .run(&words("ip -o link show up"))
        .ok()
        .lines()
        .count()
        - 1
}

/// The state of a host, without the MTU of the mesh, which the node raises when it has measured a
/// path.
fn snapshot(host: &Machine) -> String {
    host.host_snapshot()
        .lines()
        .filter(|line| !line.contains("/hm-home/mtu:"))
        .collect()
}

fn reaches(from: &Machine, arguments: &str) -> bool {
    from.run(&words(&format!("ping -n -c 1 -W 0.5 {arguments}")))
        .code
        == Some(0)
}

#[test]
fn wires_are_listed_watched_and_closed_and_end_with_their_namespace() {
    let (a, _, b, _) = Lab::new().pair();
    let _managers = [&a, &b].map(Nsm::start);
    let server = a.container("s");
    let client = b.container("c");
    assert!(refusal(&b, &client, "db").contains("db"));
    server.ip("address add 172.20.0.1/32 dev lo");
    let db = offer(
        &a,
        &server,
        "db --label v=1 --addresses 10.9.0.0/24 --addresses fd09::/64 --route 172.20.0.0/16",
    );
    let watch = b.launch(&[], &["wire", "watch"], None);
    let wires = [0, 1, 2, 3, 4].map(|n| {
        connect(
            &b,
            &client,
            &format!("db --interface db{n} --exclude 10.9.0.2/31"),
        )
    });
    assert_eq!(
        wires[0].0["addresses"],
        json!(["10.9.0.4/32", "fd09::2/128"])
    );
    (0..5).for_each(|n| {
        until("each wire works", || {
            reaches(&client, &format!("-I db{n} 10.9.0.1"))
        })
    });
    hashed_transfer(&client, &server, ip("172.20.0.1"), 1 << 20);
    client.must_ping(ip("fd09::1"));
    let list = wire(&b, "list");
    assert_eq!(
        list["services"],
        json!([{ "service": "db", "endpoint": db.text("endpoint"), "owner": "a/uid/0", "labels": { "v": "1" } }])
    );
    assert_eq!(
        (
            list["wires"].as_array().unwrap().len(),
            &list["wires"][0]["node"]
        ),
        (5, &json!("a"))
    );
    assert_eq!(wire(&a, "list")["wires"][0]["addresses"][0], "10.9.0.1/32");

    wire(&b, "remove db0");
    wire(&b, &format!("remove {}", wires[1].text("id")));
    // Without its file, the agent is treated like another user's, so the manager closes its wire.
    let agents = fs::read_dir(b.state_dir().join("hopmesh-wire"))
        .unwrap()
        .next()
        .unwrap()
        .unwrap()
        .path();
    fs::remove_file(agents.join(format!("{}.agent", wires[2].0["pid"]))).unwrap();
    wire(&b, "remove db2");
    until("three are closed", || {
        [links(&client), links(&server)] == [2, 2] && !wires[..3].iter().any(Agent::runs)
    });
    until("watch reports them", || {
        watch.stdout().matches("closed").count() == 3
    });
    assert!(
        b.hopmesh(&words("wire remove db0"))
            .stderr
            .contains("hopmesh wire list")
    );
    drop(client);
    until("the rest ends with the namespace", || {
        links(&server) == 0 && !wires.iter().any(Agent::runs)
    });
    wire(&a, "remove db");
    until("the offer is gone", || {
        !db.runs() && wire(&b, "list") == json!({ "wires": [], "services": [], "permanent": [] })
    });
}

#[test]
fn a_descriptor_that_never_closes_does_not_stop_the_manager() {
    let a = Lab::new().machine("a");
    a.up();
    let nsm = Nsm::start(&a);
    let user = netns_tests::pass_unclosable_file(&a, &nsm.socket);
    let held = user.wait_stdout(DEADLINE, |text| text.find("held"));
    assert!(held.is_some(), "{}", user.stderr());
    a.json(&["nsm", "status"]);
}

#[test]
fn a_lingering_socket_on_a_refused_connection_does_not_stop_the_manager() {
    /// Uses up the connections of `nobody`, and passes the socket on one more.
    const USER: &str = "
import os, signal, socket, struct, sys
os.chdir(os.path.dirname(sys.argv[1]))
os.setgroups([])
os.setgid(65534)
os.setuid(65534)
connections = [socket.socket(socket.AF_UNIX) for _ in range(257)]
for connection in connections: connection.connect(os.path.basename(sys.argv[1]))
server = socket.create_server(('127.0.0.1', 0))
with socket.create_connection(server.getsockname()) as full:
    full.setblocking(False)
    full.send(bytes(64 << 20))
    full.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack('ii', 1, 3600))
    socket.send_fds(connections[-1], [b'P'], [full.fileno()])
print('sent', flush=True)
try: connections[-1].recv(1)
except ConnectionResetError: pass
print('refused', flush=True)
signal.pause()";
    let a = Lab::new().machine("a");
    a.up();
    let mut nsm = Nsm::start(&a);
    a.shell(&format!("chmod o+x {}", a.state_dir().display()));
    nsm.manager.process.signal(Signal::STOP);
    let user = a.start(&[
        "/usr/bin/python3",
        "-c",
        USER,
        &nsm.socket.to_string_lossy(),
    ]);
    let sent = user.wait_stdout(DEADLINE, |text| text.find("sent"));
    assert!(sent.is_some(), "{}", user.stderr());
    nsm.manager.process.signal(Signal::CONT);
    until("the manager refuses", || user.stdout().contains("refused"));
    a.json(&["nsm", "status"]);
    let waits = format!("cat /proc/{}/task/*/wchan; true", nsm.manager.process.pid());
    until("no thread lingers", || {
        !a.shell(&waits).contains("wait_woken")
    });
}

#[test]
fn an_agent_waits_until_a_slow_manager_has_closed_its_wire() {
    let a = Lab::new().machine("a");
    a.up();
    let mut nsm = Nsm::start(&a);
    let client = a.container("client");
    let line = format!(
        "wire connect mesh --foreground --netns {}",
        client.namespace()
    );
    let mut agent = a.launch(&[], &words(&line), None);
    until("the wire is up", || agent.stdout().contains('}'));
    let server = a.container("server");
    let line = format!("wire offer db --foreground --netns {}", server.namespace());
    let mut offer = AddOn::start(&a, &[], &words(&line));

    // An offer ends with its agent, so that one gives up on the manager. The other must not.
    nsm.manager.process.signal(Signal::STOP);
    agent.signal(Signal::TERM);
    until("the agent is closing its wire", || {
        !agent.runs() || has_waiting_call(&a, &nsm)
    });
    offer.process.signal(Signal::TERM);
    until("the offer has given up", || !offer.process.runs());
    assert!(
        agent.runs(),
        "a purge would now stop the manager, and leave the wire"
    );
    nsm.manager.process.signal(Signal::CONT);
    let _ = agent.done(DEADLINE).ok();
    until("the wire has ended", || links(&client) == 0);
}

/// Whether a connection waits for the manager to accept it.
fn has_waiting_call(machine: &Machine, nsm: &Nsm<'_>) -> bool {
    let sockets = format!("ss -Hxl src {}", nsm.socket.display());
    let listener = machine.shell(&sockets);
    listener.split_whitespace().nth(2) != Some("0")
}

#[test]
fn errors_before_a_request_name_their_remedy() {
    let a = Lab::new().machine("a");
    a.up();
    for line in ["nsm status", "wire list"] {
        let error = a.hopmesh(&words(line)).stderr;
        assert!(
            error.contains("hopmesh-nsm is not running") && !error.contains("os error"),
            "{error}"
        );
    }
    assert!(
        a.hopmesh(&words("wire offer db --host --permanent"))
            .stderr
            .contains("needs systemd")
    );

    // Root of a user namespace cannot write to /run. Nor may it search the parents of the binary's
    // folder.
    let folder = hopmesh().with_file_name("").display().to_string();
    let environment = [
        "env",
        "-u",
        "XDG_RUNTIME_DIR",
        "-u",
        "RUNTIME_DIRECTORY",
        "-C",
        &folder,
    ];
    let rootless = words("unshare -rn ./hopmesh-wire connect db --host --foreground");
    let error = a
        .run(&[&environment[..], &as_nobody(), &rootless].concat())
        .stderr;
    assert!(error.contains("set XDG_RUNTIME_DIR"), "{error}");

    let _manager = Nsm::start(&a);
    let island = a.container("i");
    let error = a
        .hopmesh(&[
            "wire",
            "offer",
            "web",
            "--exit",
            "--netns",
            island.namespace(),
        ])
        .stderr;
    assert!(error.contains("an exit needs a default route"), "{error}");
    let _hop = offer(&a, &island, "db --pass-through --label app=filter");
    assert!(refusal(&a, &a.container("c"), "db").contains("the service has no last endpoint"));
}

#[test]
fn a_wire_outlives_the_managers_and_heals_with_its_address() {
    let (a, _, b, _) = Lab::new().pair();
    let mut managers = [&a, &b].map(Nsm::start);
    let server = a.container("s");
    let client = b.container("c");
    let line = format!(
        "wire offer db --foreground --addresses 10.9.0.0/24 --netns {}",
        server.namespace()
    );
    let mut db = AddOn::start(&a, &[], &words(&line));
    let [first, kept] =
        ["first", "kept"].map(|name| connect(&b, &client, &format!("db --interface {name}")));
    let devices = || [&client, &server].map(|inside| inside.run(&words("ip -o -4 address")).ok());
    let before = devices();
    drop(first);
    let first = connect(&b, &client, "db --interface first");
    assert_eq!(devices(), before, "a restarted agent keeps its wire");
    drop(first);
    wire(&b, "remove first");
    until("the wire of a killed agent is closed", || {
        links(&client) + links(&server) == 2
    });
    let before = devices();
    for nsm in &mut managers {
        nsm.manager.kill();
        client.must_ping(ip("10.9.0.1"));
        nsm.manager.restart();
        let probe = connect(&b, &client, "db");
        wire(&b, &format!("remove {}", probe.text("id")));
        until("the devices are the same", || devices() == before);
    }
    db.kill();
    until("a killed offer leaves nothing", || {
        links(&client) + links(&server) == 0
    });
    assert_eq!(wire(&b, "list")["wires"][0]["state"], "down");
    db.restart();
    let start = std::time::Instant::now();
    until("the wire has healed", || {
        reaches(&server, &kept.address(0).to_string())
    });
    eprintln!("healed after {:?}", start.elapsed());
    client.ip("link delete kept");
    until("the interface is back", || reaches(&client, "10.9.0.1"));
}

#[test]
fn a_permanent_wire_that_cannot_connect_restores_its_resolv_conf() {
    let a = Lab::new().machine("a");
    a.up();
    let _manager = Nsm::start(&a);
    // A power failure leaves these two files.
    let file = a.folder().join("resolv.conf");
    let backup = serde_json::json!({ "path": file, "text": "before\n", "had_directory": true });
    fs::write(&file, "nameserver 10.9.0.1\n").unwrap();
    fs::create_dir_all(a.state_dir().join("wire")).unwrap();
    fs::write(a.state_dir().join("wire/1f.original"), backup.to_string()).unwrap();
    let line = format!("wire connect missing --resolv-conf {}", file.display());
    let done = a
        .launch(&["env", "HOPMESH_WIRE_PERMANENT=1f"], &words(&line), None)
        .done(DEADLINE);
    assert!(
        done.stderr.contains("no endpoint offers"),
        "{}",
        done.stderr
    );
    assert_eq!(fs::read_to_string(&file).unwrap(), "before\n");
}

#[test]
fn wires_with_the_addresses_of_the_mesh_stay_apart() {
    let (a, up, b, _) = Lab::new().pair();
    let _managers = [&a, &b].map(Nsm::start);
    let address = IpAddr::from(up.v4);
    let [red, blue] = [("red", ""), ("blue", "--ethernet")].map(|(name, payload)| {
        let server = a.container(name);
        let client = b.container(&format!("{name}c"));
        let agents = [
            offer(
                &a,
                &server,
                &format!("{name} {payload} --addresses {address}/31"),
            ),
            connect(&b, &client, name),
        ];
        assert_eq!(
            client.run(&["ip", "link"]).ok().contains("link/ether"),
            name == "blue"
        );
        if agents[1].address(0) == address {
            (server, client, agents)
        } else {
            (client, server, agents)
        }
    });
    let udp = |on: &Machine, port| on.enter(|| UdpSocket::bind(("0.0.0.0", port)).unwrap());
    let flows = [(&red.0, &red.1), (&blue.0, &blue.1), (&b, &a)];
    let inboxes = flows.map(|(_, to)| udp(to, 4000));
    let underlay = a.capture("udp");
    for (from, to) in flows {
        hashed_transfer(from, to, address, 100_000);
        udp(from, 0)
            .send_to(
                format!("secret of {}", to.name()).as_bytes(),
                (address, 4000),
            )
            .unwrap();
    }
    for ((from, to), inbox) in flows.iter().zip(inboxes) {
        udp(from, 0).send_to(b"last", (address, 4000)).unwrap();
        assert_eq!(
            netns_tests::heard_until(&inbox, b"last"),
            [format!("secret of {}", to.name()).into_bytes()]
        );
    }
    assert!(!String::from_utf8_lossy(&underlay.stop()).contains("secret of"));
}

#[test]
fn a_bridge_puts_a_client_on_the_lan() {
    let lab = Lab::new();
    let (a, _, b, _) = lab.pair();
    let office = lab.office("office", [192, 168, 7]);
    let _managers = [&a, &b].map(Nsm::start);
    let printer = office.machine("printer");
    let client = b.container("c");
    assert!(
        a.hopmesh(&words("wire offer lan --bridge eth0 --foreground"))
            .stderr
            .contains("there is no bridge")
    );
    office.plug(&a);
    a.ip("address flush dev eth1\nlink add br0 up type bridge\nlink set eth1 master br0");
    a.ip("link set eth1 address fc:ff:ff:00:00:01");
    let _agents = [
        Agent(wire(&a, "offer lan --bridge br0")),
        connect(&b, &client, "lan --interface lan"),
    ];
    assert!(
        a.run(&words("ip link show br0"))
            .ok()
            .contains("fc:ff:ff:00:00:01")
    );
    client.ip("address add 192.168.7.200/24 dev lan");
    client.must_ping(printer.underlay()[0]);
    hashed_transfer(&printer, &client, ip("192.168.7.200"), 1 << 20);

    let _excluding = connect(&b, &client, "lan --interface excluding --exclude fd00::/8");
    let _in_host = connect(&b, &b, "lan --interface host");
    let accepts_advertisements =
        [(&client, "lan"), (&client, "excluding"), (&b, "host")].map(|(inside, name)| {
            inside
                .run(&["sysctl", "-n", &format!("net.ipv6.conf.{name}.accept_ra")])
                .ok()
        });
    assert_eq!(accepts_advertisements, ["1\n", "0\n", "0\n"]);
}

#[test]
fn an_exit_leads_only_to_the_internet_and_leaves_nothing() {
    let internet = Internet::new();
    let [a, b, site] =
        ["a", "b", "site"].map(|name| internet.public_on(name, Underlay::Dual, None));
    let mesh = [a.up(), b.join(&a.invite(&[]))].map(|up| IpAddr::from(up.v4));
    let _managers = [&a, &b].map(Nsm::start);
    let [client, other] = ["c", "d"].map(|name| b.container(name));
    a.must_ping(mesh[1]);
    let _dns = site.start(&words(
        "dnsmasq -k -C /dev/null --pid-file --no-resolv --address=/#/203.0.113.9",
    ));
    let etc = OwnEtc::new(&a, &format!("nameserver {}\n", site.underlay()[0]));
    let before = snapshot(&a);
    let exit = Agent(
        a.launch(&etc.wrap(), &words("wire offer web --exit"), None)
            .done(DEADLINE)
            .ok()
            .parse()
            .unwrap(),
    );
    client.ip("route add blackhole default");
    let wires = [&client, &other].map(|inside| connect(&b, inside, "web"));
    hashed_transfer(&client, &site, site.underlay()[0], 1 << 20);
    if fs::exists("/proc/sys/net/ipv6/conf/all/force_forwarding").unwrap() {
        client.must_ping(site.underlay()[1]);
    }
    for closed in a.underlay().into_iter().chain(mesh).chain([
        a.router(),
        wires[1].address(0),
        wires[1].address(1),
    ]) {
        assert!(!reaches(&client, &closed.to_string()), "{closed}");
    }
    client.ip(&format!("address add {} dev lo", wires[1].address(0)));
    assert!(
        receives(
            &client,
            &site,
            wires[1].address(0),
            wires[0].address(0),
            site.underlay()[0]
        )
        .is_empty()
    );
    let dig = |line| {
        client
            .run(&words(&format!(
                "dig +short @{} {line}",
                wires[0].0["dns"][0].as_str().unwrap()
            )))
            .ok()
    };
    assert_eq!(
        ["example.org", "+tcp example.org", "a.home.internal"].map(dig),
        ["203.0.113.9\n", "203.0.113.9\n", ""]
    );
    assert!(refusal(&b, &b, "web").contains("hopmesh exit use"));
    let on_link = format!("{} dev eth0", site.underlay()[0]);
    a.ip(&format!("route add {on_link}"));
    until("a destination on the link is closed", || {
        client
            .run(&words(&format!("ping -nc1 -W0.5 {}", site.underlay()[0])))
            .stdout
            .contains("filtered")
    });
    a.ip(&format!("route delete {on_link}"));
    drop(exit);
    until("the host is as before", || {
        snapshot(&a) == before && links(&client) == 0
    });
}

#[test]
fn a_vl3_network_has_names_and_stable_addresses() {
    let (a, _, b, _) = Lab::new().pair();
    let _managers = [&a, &b].map(Nsm::start);
    let db = a.container("db");
    let web = b.container("web");
    let lab = Agent(wire(&a, "offer lab --vl3"));
    let file = b.folder().join("resolv.conf");
    fs::write(&file, "before\n").unwrap();
    let first = connect(&a, &db, "lab --label name=db");
    let second = connect(&b, &web, &format!("lab --resolv-conf {}", file.display()));
    assert!(
        matches!(first.address(0), IpAddr::V4(v4) if matches!(v4.octets(), [10, 128..=255, ..]))
    );
    let again = format!("lab --label name=again --resolv-conf {}", file.display());
    assert!(refusal(&b, &web, &again).contains("another wire uses"));
    let etc = OwnEtc::new(&web, &fs::read_to_string(&file).unwrap());
    for (index, family) in ["-4", "-6"].into_iter().enumerate() {
        let output = web
            .run(&[&etc.wrap()[..], &["ping", "-nc1", family, "db"]].concat())
            .ok();
        assert!(
            output.contains(&first.address(index).to_string()),
            "{output}"
        );
    }
    let forged = ip(&format!("{}9", second.address(0)));
    web.ip(&format!("address add {forged} dev lo"));
    assert!(receives(&web, &db, forged, second.address(0), first.address(0)).is_empty());

    let addresses = [second.address(0), first.address(0)];
    drop((first, second, lab));
    until("the file is restored", || {
        fs::read_to_string(&file).unwrap() == "before\n"
    });
    let _lab = Agent(wire(&a, "offer lab --vl3"));
    let second = connect(&b, &web, "lab");
    assert!(refusal(&b, &web, "lab --label name=db").contains("the name db is in use"));
    assert_eq!(
        [
            second.address(0),
            connect(&a, &db, "lab --label name=db").address(0)
        ],
        addresses
    );
}

#[test]
fn a_chain_cannot_be_skipped_and_fails_closed() {
    let (a, _, b, _) = Lab::new().pair();
    let _managers = [&a, &b].map(Nsm::start);
    let client = b.container("c");
    let [server, filter, capture] = [
        a.container("s"),
        b.container("filter"),
        a.container("capture"),
    ];
    for (service, payload, family) in [("db", "", "inet"), ("lan", "--ethernet", "bridge")] {
        let chain = "--addresses 10.9.0.0/24 --addresses fd09::/64 --through app=filter --through \
            app=capture";
        let _last = offer(&a, &server, &format!("{service} {payload} {chain}"));
        let hop = |on, inside: &Machine| {
            offer(
                on,
                inside,
                &format!("{service} --pass-through --label app={}", inside.name()),
            )
        };
        let before = capture.run(&["ip", "rule"]).ok();
        let _filter = hop(&b, &filter);
        refusal(&a, &client, service);
        let second = hop(&a, &capture);
        let _client = connect(&b, &client, &format!("{service} --label hop=last"));
        refusal(&b, &client, &format!("{service} --label app=capture"));
        let dump = capture.start(&words("tcpdump --immediate-mode -lni any icmp"));
        until("the capture sees packets", || {
            reaches(&client, "10.9.0.1") && dump.stdout().contains("echo reply")
        });
        let rule = format!(
            "table {family} t {{ chain c {{ type filter hook forward priority 0; ip protocol icmp \
             drop; }}; }}"
        );
        assert_eq!(filter.run(&["nft", &rule]).ok(), "");
        assert!(!reaches(&client, "10.9.0.1"));
        hashed_transfer(&client, &server, ip("fd09::1"), 1 << 20);
        assert_eq!(
            filter.run(&["nft", "delete", "table", family, "t"]).ok(),
            ""
        );

        drop(second);
        until("the whole chain is down", || {
            [&client, &filter, &capture, &server].map(links) == [0; 4]
        });
        until("no rules are left", || {
            [&filter, &capture]
                .iter()
                .all(|hop| hop.run(&["ip", "rule"]).ok() == before)
        });
        let _second = hop(&a, &capture);
        until("the chain has healed", || reaches(&client, "10.9.0.1"));
        assert!(
            a.hopmesh(&["wire", "offer", service, "--host", "--foreground"])
                .stderr
                .contains("as a/uid/0")
        );
        for machine in [&b, &a] {
            wire(machine, &format!("remove {service}"));
        }
        offer(&a, &server, service);
    }
}

#[test]
fn a_podman_container_has_its_wire_until_it_stops() {
    let a = Lab::new().machine("a");
    a.up();
    let _manager = Nsm::start(&a);
    let server = a.container("s");
    let folder = a.folder().display();
    let _db = offer(&a, &server, "db --addresses 10.9.0.0/24");
    fs::create_dir(a.folder().join("root")).unwrap();
    fs::copy("/bin/busybox", a.folder().join("root/busybox")).unwrap();
    fs::write(
        a.folder().join("storage.conf"),
        format!("[storage]\ndriver='vfs'\ngraphroot='{folder}/g'\nrunroot='{folder}/r'"),
    )
    .unwrap();
    let storage = format!("CONTAINERS_STORAGE_CONF={folder}/storage.conf");
    let podman = |line: &str| {
        let output = Command::new("env")
            .args([
                &storage,
                "podman",
                "--cgroup-manager=cgroupfs",
                "--runtime=runc",
            ])
            .args(words(line))
            .output()
            .unwrap();
        assert!(output.status.success(), "{line}: {output:?}");
    };
    let unprivileged = "--ulimit nofile=1024 --ulimit nproc=1024 --cap-add NET_RAW";
    podman(&format!(
        "run -d --rm --name app {unprivileged} --network none --rootfs {folder}/root /busybox \
         sleep 120"
    ));
    let done = a
        .launch(
            &["env", &storage],
            &words("wire connect db --container app"),
            None,
        )
        .done(DEADLINE);
    let agent = Agent(done.ok().parse().unwrap());
    podman("exec app /busybox ping -c 1 10.9.0.1");
    podman("rm --force --time 0 app");
    until("the wire ends with the container", || {
        !agent.runs() && links(&server) == 0
    });
}

#[test]
fn the_policy_decides_who_connects_and_offers() {
    let (a, _, b, _) = Lab::new().pair();
    let _managers = [&a, &b].map(Nsm::start);
    let server = a.container("s");
    let client = b.container("c");
    let allow = |service: &str| {
        let path = a.folder().join("policy.toml");
        let rules = format!(
            "[[allow]]\nfrom = 'node:a'\nto = 'offer:db'\n[[allow]]\nfrom = 'node:b'\nto = \
             'wire:{service}'"
        );
        fs::write(&path, format!("default = 'deny'\n{rules}\n")).unwrap();
        a.json(&["policy", "set", path.to_str().unwrap()]);
        until("b has the policy", || {
            a.json(&["policy", "log"]) == b.json(&["policy", "log"])
        });
    };
    allow("db");
    let _agents = [
        offer(&a, &server, "db --addresses 10.9.0.0/24"),
        connect(&b, &client, "db"),
    ];
    client.must_ping(ip("10.9.0.1"));
    let refused = b
        .hopmesh(&words("wire offer db --host --foreground"))
        .stderr;
    assert!(
        refused.contains("offer:db") && refused.contains("-uUID"),
        "{refused}"
    );
    allow("other");
    until("the wire is closed", || {
        links(&client) + links(&server) == 0
    });
    assert!(refusal(&b, &client, "db").contains("wire:db"));
    allow("db");
    until("the wire is back", || reaches(&client, "10.9.0.1"));
}

mod long {
    use super::*;

    #[test]
    fn a_permanent_wire_waits_until_its_previous_address_is_free() {
        let a = Lab::new().machine("a");
        a.up();
        let _manager = Nsm::start(&a);
        let [server, old, new] = ["s", "old", "new"].map(|name| a.container(name));
        let _db = offer(&a, &server, "db --addresses 10.9.0.0/24");
        // This wire holds the address, as the one from before a power failure would.
        let before = connect(&a, &old, "db");
        fs::create_dir_all(a.state_dir().join("wire")).unwrap();
        fs::write(a.state_dir().join("wire/1f.addresses"), "10.9.0.2/32").unwrap();
        let line = format!("wire connect db --netns {}", new.namespace());
        let agent = a.launch(&["env", "HOPMESH_WIRE_PERMANENT=1f"], &words(&line), None);
        until("the agent has an answer", || {
            agent.stderr().contains("retrying") || !agent.stdout().is_empty()
        });
        wire(&a, &format!("remove {}", before.text("id")));
        wait_until("the agent is ready", 4 * DEADLINE, || {
            agent.stdout().ends_with('\n').then_some(())
        });
        assert!(agent.stdout().contains("10.9.0.2/32"), "{}", agent.stdout());
    }
}
