//! The node's part of wires: every kind of path, encryption, offload, guests and restarts.

use std::net::{IpAddr, UdpSocket};

use netns_tests::{
    DEADLINE, Internet, Lab, Machine, NatKind, Process, bridge_address, hashed_transfer, peer,
    wait_until,
};
use nsm_netns_tests::Nsm;
use rustix::process::Signal;

/// The server's addresses: on the IP wire, then on the Ethernet wire.
const SERVER: [&str; 4] = ["10.9.0.1", "fd09::1", "10.8.0.1", "fd08::1"];

/// Runs its arguments with a file descriptor store, like systemd. SIGUSR1 kills them, and SIGUSR2
/// starts them again.
const SUPERVISOR: &str = r#"
import fcntl, os, signal, socket, sys
inbox, store = socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM), {}
inbox.bind("\0notify")
def start(*_):
    global child
    if (child := os.fork()) == 0:
        for number, copy in enumerate([fcntl.fcntl(it, fcntl.F_DUPFD_CLOEXEC, 100) for it in store.values()], 3):
            os.dup2(copy, number)
        os.environ.update(NOTIFY_SOCKET="@notify", LISTEN_PID=str(os.getpid()), LISTEN_FDS=str(len(store)), LISTEN_FDNAMES=":".join(store))
        os.execvp("setpriv", ["setpriv", "--pdeathsig", "KILL", *sys.argv[1:]])
signal.signal(signal.SIGUSR1, lambda *_: os.kill(child, 9))
signal.signal(signal.SIGUSR2, lambda *_: (os.wait(), start()))
start()
while True:
    text, descriptors, _, _ = socket.recv_fds(inbox, 4096, 1)
    fields = dict(line.split("=", 1) for line in text.decode().splitlines())
    if "FDSTORE" in fields:
        [store[fields["FDNAME"]]] = descriptors
        os.set_inheritable(descriptors[0], False)
    elif "FDSTOREREMOVE" in fields and fields["FDNAME"] in store:
        os.close(store.pop(fields["FDNAME"]))
"#;

fn ip(text: &str) -> IpAddr {
    text.parse().expect("the text must be an IP address")
}

fn until(what: &str, mut is_true: impl FnMut() -> bool) {
    wait_until(what, 4 * DEADLINE, || is_true().then_some(()));
}

/// Runs `hopmesh wire` for a container until it reports its result.
fn agent(on: &Machine, inside: &Machine, line: &str) -> Process {
    let line = format!("wire {line} --foreground --netns {}", inside.namespace());
    wait_until(&line, 2 * DEADLINE, || {
        let mut agent = on.launch(&[], &line.split(' ').collect::<Vec<_>>(), None);
        until(&line, || !agent.runs() || agent.stdout().contains('}'));
        eprint!("{}", agent.stderr());
        agent.runs().then_some(agent)
    })
}

/// Runs a test with a client on `from` and a server on `to`, which an IP wire and an Ethernet wire
/// connect.
fn wired(from: &Machine, to: &Machine, test: impl FnOnce(&Machine, &Machine)) {
    let _managers = [from, to].map(Nsm::start);
    let client = from.container("client");
    let server = to.container("server");
    let address = bridge_address();
    server.ip(&format!("link add br0 address {address} up type bridge"));
    server.ip("address add 10.8.0.1/24 dev br0\naddress add fd08::1/64 dev br0 nodad");
    let _agents = [
        agent(
            to,
            &server,
            "offer db --addresses 10.9.0.0/24 --addresses fd09::/64",
        ),
        agent(to, &server, "offer lan --bridge br0"),
        agent(from, &client, "connect db --interface db"),
        agent(from, &client, "connect lan --interface lan"),
    ];
    client.ip("address add 10.8.0.2/24 dev lan\naddress add fd08::2/64 dev lan nodad");
    test(&client, &server);
}

/// Sends TCP, and pings that need fragments, to all addresses of the server.
fn transfers(client: &Machine, server: &Machine) {
    for address in SERVER {
        until(&format!("long pings reach {address}"), || {
            client
                .run(&["ping", "-n", "-c", "1", "-W", "0.5", "-s", "3000", address])
                .code
                == Some(0)
        });
        hashed_transfer(client, server, ip(address), 2_000_000);
    }
}

#[test]
fn wires_follow_a_relayed_path_that_becomes_narrow() {
    let internet = Internet::new();
    let [a, _hop, c] = internet.anchors(["a", "b", "c"]);
    internet.cut(&a, &c);
    wired(&a, &c, |client, server| {
        transfers(client, server);
        internet.narrow(1300);
        transfers(client, server);
        // Packets already arrive during the search, and must still do so with its result.
        until("a has measured the MTU", || {
            client.await_ping(ip(SERVER[0]), DEADLINE);
            peer(&a.status(), "c")["path"]["mtu"] == 1280
        });
        transfers(client, server);
    });
}

#[test]
fn wires_work_without_udp() {
    let internet = Internet::new();
    let [a] = internet.anchors(["a"]);
    let b = internet.home(NatKind::UdpBlocked).machine("b");
    b.join(&a.invite(&[]));
    wired(&b, &a, transfers);
}

#[test]
fn wires_keep_offload_and_nothing_is_readable_on_the_underlay() {
    const SECRET: &[u8] = b"only for the other end of the wire";
    let (a, _, b, _) = Lab::new().pair();
    wired(&a, &b, |client, server| {
        transfers(client, server);
        for (machine, direction) in [(client, "tx"), (server, "rx")] {
            let links = machine
                .run(&["ip", "-j", "-s", "link", "show", "type", "tun"])
                .ok();
            let links: Vec<serde_json::Value> = serde_json::from_str(&links).unwrap();
            let is_offloaded = |link: &&serde_json::Value| {
                let count = |key: &str| link["stats64"][direction][key].as_u64().unwrap_or(0);
                count("bytes") > 2000 * count("packets")
            };
            assert_eq!(links.iter().filter(is_offloaded).count(), 2, "{links:?}");
        }
        let capture = a.capture("ip or ip6");
        for address in SERVER.map(ip) {
            let inbox = server.enter(|| UdpSocket::bind((address, 7)).unwrap());
            inbox.set_read_timeout(Some(DEADLINE)).unwrap();
            client
                .enter(|| UdpSocket::bind("[::]:0").unwrap())
                .send_to(SECRET, (address, 7))
                .unwrap();
            assert_eq!(inbox.recv(&mut [0; 100]).unwrap(), SECRET.len());
        }
        let captured = capture.stop();
        assert!(!captured.windows(SECRET.len()).any(|bytes| bytes == SECRET));
        assert!(
            netns_tests::captured_udp(&captured)
                .iter()
                .any(|datagram| datagram.starts_with(&[0xa9, 2]))
        );
        let group = &a.status()["wires"][0];
        assert_eq!(
            [&group["service"], &group["role"], &group["peer"]],
            ["db", "client", "b"]
        );
    });
}

#[test]
fn a_guest_on_a_wire_has_a_name_and_only_its_own_addresses_until_it_ends() {
    let (a, at_a, b, at_b) = Lab::new().pair();
    let _manager = Nsm::start(&b);
    let web = b.container("web");
    let _agent = agent(&b, &web, "connect mesh --label name=web --interface mesh");
    let address = wait_until("a knows the guest", DEADLINE, || {
        a.status()["guests"][0]["addresses"][1].as_str().map(ip)
    });
    assert_eq!(a.status()["guests"][0]["name"], "web");
    for (node, up) in [(&a, &at_a), (&b, &at_b)] {
        web.await_ping(up.v4.into(), DEADLINE);
        hashed_transfer(&web, node, up.v4.into(), 2_000_000);
        hashed_transfer(node, &web, address, 2_000_000);
    }
    web.ip(&format!("address add {} dev lo", at_b.v4));
    web.enter(|| UdpSocket::bind((at_b.v4, 0)).unwrap())
        .send_to(b"forged", (at_a.v4, 7))
        .unwrap();
    until("the forged packet is dropped", || {
        b.status()["drops"]["foreign_source"].is_u64()
    });
    drop(web);
    until("the guest is gone", || {
        a.status()["guests"] == serde_json::json!([])
            && b.status()["wires"] == serde_json::json!([])
    });
}

#[test]
fn a_packet_waits_for_the_session_of_a_restarted_node_and_down_leaves_nothing() {
    let (a, at_a, b, _) = Lab::new().pair();
    b.stop();
    b.adopt(b.launch(&["python3", "-c", SUPERVISOR], &["up"], None));
    wired(&b, &a, |client, server| {
        let _guest = agent(&b, client, "connect mesh --label name=web --interface mesh");
        client.await_ping(at_a.v4.into(), DEADLINE);
        transfers(client, server);
        let addresses = || {
            client
                .run(&["ip", "-o", "address", "show", "scope", "global"])
                .ok()
        };
        let before = addresses();
        b.signal(Signal::USR1);
        until("the node is dead", || {
            b.hopmesh(&["status"]).code != Some(0)
        });
        let inbox = server.enter(|| UdpSocket::bind((SERVER[0], 7)).unwrap());
        inbox.set_read_timeout(Some(2 * DEADLINE)).unwrap();
        client
            .enter(|| UdpSocket::bind("0.0.0.0:0").unwrap())
            .send_to(b"first", (SERVER[0], 7))
            .unwrap();
        b.signal(Signal::USR2);
        assert_eq!(inbox.recv(&mut [0; 100]).unwrap(), 5);
        transfers(client, server);
        client.await_ping(at_a.v4.into(), DEADLINE);
        assert_eq!(addresses(), before, "the devices must keep their addresses");
        assert_eq!(b.hopmesh(&["down"]).code, Some(0));
        until("devices and guest are gone", || {
            addresses().is_empty() && a.status()["guests"] == serde_json::json!([])
        });
    });
}
