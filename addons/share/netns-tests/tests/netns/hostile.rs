//! Hostile visitors and members against the owner of a share, and the owner's privacy.

use std::io::{Read, Write};
use std::net::{Ipv4Addr, TcpStream, UdpSocket};
use std::os::unix::fs::MetadataExt;

use netns_tests::{AddOn, DEADLINE, Echo, Internet, Machine, NatKind, as_nobody, wait_until};
use share_netns_tests::{Share, Visitor};

const WEB: [&str; 3] = ["web", "--port", "8000"];

pub(super) fn decode(machine: &Machine, link: &str) -> Vec<u8> {
    let script = format!(
        "echo {} | base32 -d | od -An -vtu1",
        link[9..].to_uppercase()
    );
    machine
        .run(&["sh", "-c", &script])
        .ok()
        .split_whitespace()
        .filter_map(|byte| byte.parse().ok())
        .collect()
}

fn contains_address(bytes: &[u8], machine: &Machine) -> bool {
    machine
        .underlay4()
        .is_some_and(|ip| bytes.windows(4).any(|window| window == ip.octets()))
}

/// Makes an address look like one of this machine in another Hopmesh network.
pub(super) fn add_mesh_address(machine: &Machine, ip: Ipv4Addr) {
    let script = format!(
        "ip link add hm-other type veth peer name unused; ip address add {ip}/32 dev hm-other"
    );
    let _ = machine.run(&["sh", "-ec", &script]).ok();
}

fn await_gateway(owner: &Machine, gateway: &Machine) {
    wait_until("the gateway is announced", DEADLINE, || {
        owner
            .hopmesh(&["record", "get", "share/gateway"])
            .stdout
            .find(gateway.name())
    });
}

#[test]
fn a_visitor_cannot_use_up_the_files_of_the_agent() {
    let internet = Internet::new();
    let [owner, hostile, friend] = ["owner", "hostile", "friend"].map(|name| internet.public(name));
    owner.up();
    let _echo = Echo::start(&owner, 8000);
    let _agent = AddOn::start(
        &owner,
        &["prlimit", "--nofile=64"],
        &["share", "run", "--no-dht"],
    );
    let link = owner.json(&[&["share"], &WEB[..]].concat())["link"].take();
    let [greedy, visitor] =
        [&hostile, &friend].map(|at| Visitor::open(at, link.as_str().unwrap(), &[]));
    let address = greedy.address;
    let connect = |_| {
        let mut stream = hostile.enter(|| TcpStream::connect(address)).ok()?;
        stream.set_read_timeout(Some(DEADLINE)).unwrap();
        stream
            .write_all(b"x")
            .and_then(|()| stream.read_exact(&mut [0]))
            .ok()
            .map(|()| stream)
    };
    let held: Vec<_> = (0..64).map_while(connect).collect();
    assert!(!held.is_empty());
    visitor.must_echo();
    owner.json(&["share", "remove", "web"]);
}

#[test]
fn a_udp_visitor_cannot_use_up_the_files_of_the_agent() {
    let internet = Internet::new();
    let [owner, hostile, friend] = ["owner", "hostile", "friend"].map(|name| internet.public(name));
    owner.up();
    let _echo = Echo::start(&owner, 8000);
    let _agent = AddOn::start(
        &owner,
        &["prlimit", "--nofile=64"],
        &["share", "run", "--no-dht"],
    );
    let link = owner.json(&["share", "game", "--port", "8000", "--udp"])["link"].take();
    let [greedy, visitor] =
        [&hostile, &friend].map(|at| Visitor::open(at, link.as_str().unwrap(), &[]));
    let client = |machine: &Machine, address| {
        let socket = machine.enter(|| UdpSocket::bind("127.0.0.1:0")).unwrap();
        socket
            .connect(address)
            .and_then(|()| socket.set_read_timeout(Some(DEADLINE)))
            .unwrap();
        socket.send(b"x").unwrap();
        socket
    };
    let held: Vec<_> = (0..64).map(|_| client(&hostile, greedy.address)).collect();
    // The second answer shows that the agent has handled all earlier datagrams.
    held[0].send(b"x").unwrap();
    for socket in [&held[0], &held[0], &client(&friend, visitor.address)] {
        socket.recv(&mut [0]).expect("the service must answer");
    }
    owner.json(&["share", "remove", "game"]);
}

#[test]
fn another_user_does_not_get_the_visitors_of_a_port() {
    /// Greets each TCP client, and prints the first datagram.
    const THIEF: &str = "
import socket, threading
tcp, udp = socket.create_server(('', 8000)), socket.socket(type=socket.SOCK_DGRAM)
udp.bind(('', 8000))
threading.Thread(target=lambda: print(udp.recv(99), flush=True)).start()
print('listening', flush=True)
while True: tcp.accept()[0].send(b'hello')";
    let internet = Internet::new();
    let [owner, friend] = ["owner", "friend"].map(|name| internet.public(name));
    owner.up();
    let echo = Echo::start(&owner, 8000);
    let agent = Share::start(&owner, &[], &[]);
    let open = |share: &[&str]| Visitor::open(&friend, &agent.create(share), &[]);
    let open_both = || [&WEB[..], &["game", "--port", "8000", "--udp"]].map(open);
    let earlier = open_both();
    earlier[0].must_echo();
    owner.json(&["publish", "site", "--port", "8000", "--health", "none"]);
    owner.json(&[
        "publish",
        "voice",
        "--port",
        "8000",
        "--protocol",
        "udp",
        "--health",
        "none",
    ]);
    let published = [["site"], ["voice"]].map(|share| open(&share));
    published[0].must_echo();

    drop(echo);
    let thief = owner.start(&[&as_nobody()[..], &["/usr/bin/python3", "-c", THIEF]].concat());
    assert!(
        thief
            .wait_stdout(DEADLINE, |text| text.find("listening"))
            .is_some()
    );
    let socket = friend.enter(|| UdpSocket::bind("127.0.0.1:0")).unwrap();
    let is_greeted = |[tcp, udp]: &[Visitor<'_>; 2], datagram: &[u8]| {
        socket.send_to(datagram, udp.address).unwrap();
        let address = tcp.address;
        let mut stream = friend.enter(|| TcpStream::connect(address)).unwrap();
        stream.read_exact(&mut [0; 5]).is_ok()
    };
    assert!(!is_greeted(&earlier, b"secret"));
    wait_until("the node has noticed the other user", DEADLINE, || {
        let status = owner.status().to_string();
        (status.matches("service-port-taken").count() >= 2).then_some(())
    });
    assert!(!is_greeted(&published, b"published secret"));
    for share in [0, 1] {
        assert!(
            agent.list()[share]
                .to_string()
                .contains("user 65534 now listens")
        );
    }

    // A new share belongs to the user who serves the port.
    assert!(is_greeted(&open_both(), b"intended"));
    let output = thief.wait_stdout(DEADLINE, |text| text.lines().nth(1).map(str::to_owned));
    assert_eq!(output.as_deref(), Some("b'intended'"));
}

#[test]
fn other_users_of_a_visitors_machine_need_all_users() {
    /// Prints what a TCP port and a UDP port echo. A datagram may be lost, or go unanswered.
    const CLIENT: &str = "
import socket, sys
for kind, port in zip((socket.SOCK_STREAM, socket.SOCK_DGRAM), sys.argv[2:]):
    client = socket.socket(type=kind)
    client.settimeout(float(sys.argv[1]))
    client.connect(('127.0.0.1', int(port)))
    try:
        client.send(b'hello')
        print(client.recv(5).decode(), end='')
    except OSError: pass";
    let internet = Internet::new();
    let [owner, friend] = ["owner", "friend"].map(|name| internet.public(name));
    owner.up();
    let _echo = Echo::start(&owner, 8000);
    let agent = Share::start(&owner, &[], &[]);
    let links = [&WEB[..], &["game", "--port", "8000", "--udp"]].map(|share| agent.create(share));
    let ask = |visitors: &[Visitor<'_>; 2], uid: u32, seconds: &str| {
        let [tcp, udp] = visitors.each_ref().map(|it| it.address.port().to_string());
        let user = format!("--reuid={uid}");
        let command = [
            "setpriv",
            &user,
            "/usr/bin/python3",
            "-c",
            CLIENT,
            seconds,
            &tcp,
            &udp,
        ];
        friend.run(&command).ok()
    };

    let private = links
        .each_ref()
        .map(|link| Visitor::open(&friend, link, &[]));
    assert_eq!(ask(&private, 65_534, "20"), "hellohello");
    assert_eq!(ask(&private, 1, "1"), "");
    let common = links.each_ref().map(|link| {
        let open = ["open", "--all-users", "--bootstrap", "127.0.0.1:9", link];
        Visitor::adopt(&friend, friend.launch(&[], &open, None))
    });
    assert_eq!(ask(&common, 1, "20"), "hellohello");
}

#[test]
fn a_link_names_a_members_gateway_only_if_no_admin_has_one() {
    let internet = Internet::new();
    let [admin, member, owner] = internet.anchors(["founder", "mallory", "owner"]);
    let _member = Share::start(&member, &[], &[]);
    let agent = Share::start(&owner, &[], &[]);
    let _link = agent.create(&WEB);
    let named = |link: &str| {
        [&admin, &member].map(|gateway| contains_address(&decode(&owner, link), gateway))
    };
    let current = || named(agent.list()[0]["link"].as_str().unwrap());
    wait_until("the member is used", DEADLINE, || {
        (current() == [false, true]).then_some(())
    });
    let _admin = Share::start(&admin, &[], &[]);
    wait_until("the admin has replaced it", DEADLINE, || {
        (current() == [true, false]).then_some(())
    });
    assert_eq!(named(&agent.create(&WEB)), [true, false]);
}

#[test]
fn a_member_cannot_announce_a_gateway_in_the_owners_lan() {
    let internet = Internet::new();
    let [admin, member, owner] = internet.anchors(["founder", "mallory", "owner"]);
    let _gateways = (
        Share::start(&admin, &[], &[]),
        Share::start(&member, &[], &["--public-address", "192.168.7.9"]),
    );
    await_gateway(&owner, &admin);
    await_gateway(&owner, &member);
    let capture = owner.capture("udp dst port 7890");
    let agent = Share::start(&owner, &[], &[]);
    let _link = agent.create(&WEB);
    wait_until("the link names the admin", DEADLINE, || {
        contains_address(&decode(&owner, agent.list()[0]["link"].as_str()?), &admin).then_some(())
    });
    assert!(
        !capture
            .stop()
            .windows(4)
            .any(|window| window == [192, 168, 7, 9])
    );
}

#[test]
fn a_stopped_link_no_longer_locates_the_owner() {
    let internet = Internet::new();
    let [anchor] = internet.anchors(["anchor"]);
    let friend = internet.public("friend");
    let home = internet.home(NatKind::PortRestricted);
    let owner = home.machine("owner");
    let _gateway = Share::start(&anchor, &[], &[]);
    owner.join(&anchor.invite(&[]));
    await_gateway(&owner, &anchor);
    let agent = Share::start(&owner, &[], &[]);
    let _other = agent.create(&["other", "--port", "8000"]);
    let link = agent.create(&WEB);
    let id = decode(&friend, &link)[48..56].to_vec();
    // Hello, then a Call within a Forward, as in addons/share/PROTOCOL.md. The Pong ends with the
    // owner's address.
    let locate = || {
        let socket = friend.enter(|| UdpSocket::bind("0.0.0.0:0")).unwrap();
        socket.connect((anchor.underlay4().unwrap(), 7890)).unwrap();
        socket.set_read_timeout(Some(DEADLINE)).unwrap();
        let message = |kind| [&[kind][..], &id, &[0; 34]].concat();
        let mut answer = [0; 86];
        socket
            .send(&message(5))
            .and_then(|_| socket.recv(&mut answer))
            .unwrap();
        socket
            .send(&[&[9], &answer[1..43], &message(2)].concat())
            .unwrap();
        assert_eq!(socket.recv(&mut answer).unwrap(), answer.len());
        answer[80..84].to_vec()
    };
    assert_eq!(locate(), home.wan4().octets());
    owner.json(&["share", "remove", "web"]);
    assert_eq!(locate(), [0; 4]);
    let late = Visitor::launch(&friend, &link, &[]).done(DEADLINE);
    assert!(late.stderr.contains("stopped sharing"), "{late:?}");
}

/// With an exit, the mesh address is the source of all traffic, and a gateway on the exit reports
/// it.
#[test]
fn a_link_never_contains_an_address_of_a_mesh_interface() {
    let internet = Internet::new();
    let [anchor, owner] = internet.anchors(["anchor", "owner"]);
    add_mesh_address(&owner, owner.underlay4().unwrap());
    let _gateway = Share::start(&anchor, &[], &[]);
    await_gateway(&owner, &anchor);
    let agent = Share::start(&owner, &[], &[]);
    let _link = agent.create(&WEB);
    let link = wait_until("the link names the gateway", DEADLINE, || {
        Some(decode(&owner, agent.list()[0]["link"].as_str()?))
            .filter(|link| contains_address(link, &anchor))
    });
    assert!(!contains_address(&link, &owner));
}

#[test]
fn the_agent_follows_a_node_that_has_disabled_the_dht() {
    let internet = Internet::new();
    let home = internet.home(NatKind::PortRestricted);
    let owner = home.machine("owner");
    owner.configure("[dht]\nenabled = false\n");
    owner.up();
    let _agent = AddOn::start(&owner, &[], &["share", "run"]);
    let share = owner.json(&[&["share"], &WEB[..]].concat());
    assert!(
        share["problems"]
            .to_string()
            .contains("does not use the DHT"),
        "{share}"
    );
    let public = owner.hopmesh(
        &[
            &["share"],
            &WEB[..],
            &["--public", "Chess", "--topic", "chess"],
        ]
        .concat(),
    );
    assert!(
        public.code == Some(1) && public.stderr.contains("enabled = false"),
        "{public:?}"
    );
}

#[test]
fn the_agent_follows_the_bootstrap_nodes_of_its_node() {
    let internet = Internet::new();
    let [owner, dht] = ["owner", "dht"].map(|name| internet.public(name));
    let select = |port| {
        let address = (dht.underlay4().unwrap(), port);
        owner.configure(&format!(
            "[dht]\nenabled = true\nbootstrap = ['{}:{port}']\n",
            address.0
        ));
        owner.up();
        dht.enter(|| UdpSocket::bind(address)).unwrap()
    };
    let await_query = |socket: UdpSocket| {
        socket.set_nonblocking(true).unwrap();
        wait_until("the agent asks the node's DHT", DEADLINE, || {
            let mut senders = std::iter::from_fn(|| socket.recv_from(&mut [0]).ok());
            senders.find(|(_, from)| from.port() == 7000)
        });
    };
    let socket = select(6881);
    let _agent = AddOn::start(&owner, &[], &["share", "run", "--port", "7000"]);
    let _creation = owner.launch(&[], &[&["share"], &WEB[..]].concat(), None);
    await_query(socket);

    drop(owner.stop());
    await_query(select(6882));
}

#[test]
fn a_port_that_only_a_firewall_rule_forwards_is_refused_with_the_reason() {
    let internet = Internet::new();
    let owner = internet.public("owner");
    owner.up();
    let _agent = AddOn::start(&owner, &[], &["share", "run"]);
    let _server = owner
        .enter(|| std::net::TcpListener::bind("127.0.0.1:81"))
        .unwrap();
    let rules = "add table ip forward_port; \
        add chain ip forward_port out { type nat hook output priority -100; }; \
        add rule ip forward_port out tcp dport 80 redirect to :81";
    let added = owner.enter(|| std::process::Command::new("nft").arg(rules).status());
    assert!(added.unwrap().success());
    let done = owner.hopmesh(&["share", "web", "--port", "80"]);
    assert!(done.stderr.contains("only a firewall rule"), "{done:?}");
}

#[test]
fn root_does_not_follow_a_symlink_of_the_agents_user() {
    let internet = Internet::new();
    let machine = internet.public("gateway");
    let link = machine.state_dir().join("share");
    let target = machine.folder().join("of-root");
    [&machine.state_dir(), &target]
        .into_iter()
        .try_for_each(std::fs::create_dir_all)
        .unwrap();
    std::os::unix::fs::symlink(&target, &link).unwrap();
    std::os::unix::fs::lchown(&link, Some(65_534), Some(65_534)).unwrap();
    let done = machine.hopmesh(&["share", "certificate", "--remove"]);
    assert!(
        done.stderr.contains("cannot write") && target.read_dir().unwrap().count() == 0,
        "{done:?}"
    );
}

/// The agent's user could take over a child process that has its ID, and so get root's terminal.
#[test]
fn root_writes_the_certificate_as_the_agents_user_without_a_shell() {
    let internet = Internet::new();
    let machine = internet.public("gateway");
    let directory = machine.state_dir().join("share");
    std::fs::create_dir_all(&directory).unwrap();
    std::os::unix::fs::chown(&directory, Some(65_534), Some(65_534)).unwrap();
    let without_shell = [
        "unshare",
        "--mount",
        "sh",
        "-ec",
        r#"mount --bind /dev/null /bin/sh; exec "$0" "$@""#,
    ];
    let _ = machine
        .launch(&without_shell, &["share", "certificate", "--remove"], None)
        .done(DEADLINE)
        .ok();
    assert_eq!(
        directory.join("certificate").metadata().unwrap().uid(),
        65_534
    );
}
