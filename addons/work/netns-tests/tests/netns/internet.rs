//! Replicas reach the internet through their own machine, and nothing that is close to that
//! machine.

use std::time::Duration;

use netns_tests::{
    Booted, Internet, Ipv6, Machine, NatKind, Plan, Process, RESOLVER, Router, Underlay, wait_until,
};
use work_netns_tests::Work;

/// Time for one step on a busy machine.
const PATIENCE: Duration = Duration::from_secs(120);
/// Prints the first word of each connection and datagram, and sends everything back.
const SERVER: &str = "
import socket, sys, threading
def serve(client):
    data = client.recv(99); sys.stdout.write('tcp %s\\n' % data.split()[0].decode())
    while data: client.sendall(data); data = client.recv(65536)
    client.close()
def receive():
    while True:
        data, sender = udp.recvfrom(65536); sys.stdout.write('udp %s\\n' % data.split()[0].decode()); udp.sendto(data, sender)
udp = socket.socket(socket.AF_INET6, socket.SOCK_DGRAM); udp.bind(('::', 7))
tcp = socket.create_server(('::', 7), family=socket.AF_INET6, dualstack_ipv6=True)
threading.Thread(target=receive).start(); print('ready')
while True: threading.Thread(target=serve, args=[tcp.accept()[0]]).start()";
/// Sends `TAG@ADDRESS` over TCP and UDP to each address. Prints the number of TCP connections that
/// have succeeded.
const KNOCK: &str = "
import concurrent.futures, socket, sys
def knock(address):
    for kind in socket.SOCK_DGRAM, socket.SOCK_STREAM:
        s = socket.socket(socket.AF_INET6 if ':' in address else socket.AF_INET, kind); s.settimeout(float(sys.argv[2]))
        try: s.connect((address, 7)); s.send(('%s@%s ' % (sys.argv[1], address)).encode())
        except OSError: return 0
    return 1
print(sum(concurrent.futures.ThreadPoolExecutor(32).map(knock, sys.argv[3:])))";
/// Exchanges a long stream and a fragmented datagram with each address.
const TRANSFER: &str = "
import os, socket, sys, threading
for address in sys.argv[1:]:
    data = b'bulk ' + os.urandom(1 << 20); s = socket.create_connection((address, 7), 60)
    threading.Thread(target=lambda: (s.sendall(data), s.shutdown(socket.SHUT_WR))).start()
    assert s.makefile('rb').read() == data
    u = socket.socket(s.family, socket.SOCK_DGRAM); u.settimeout(60); u.sendto(data[:3000], (address, 7))
    assert u.recv(9999) == data[:3000]";
/// Sends its other arguments as datagrams to an address. All runs are one flow.
const FLOW: &str =
    "import socket, sys; s = socket.socket(type=socket.SOCK_DGRAM); s.bind(('', 5000))
s.sendto(sys.argv[2].encode(), (sys.argv[1], 7))";

/// Public addresses of the host's second interface. The second prefix of IPv6 has no route, and the
/// last address is alone.
const HOST_SETUP: &str = "link set lan up
address add 44.1.0.1/24 dev lan
address add 2a01:1::1/64 dev lan nodad
address add 2a01:2::1/64 dev lan nodad noprefixroute
route add 2a01:2::/32 via 2a01:1::2
route add 44.2.0.0/24 dev lan
route add 44.3.0.0/24 via 44.3.0.2 dev lan onlink
route add 10.100.0.1 via 44.1.0.2
route add 100.100.100.200 via 44.1.0.2
route add 169.254.169.254 via 44.1.0.2
route add fd00:ec2::254 via 2a01:1::2
route add 168.63.129.16 via 44.1.0.2
route add 2002::/16 via 2a01:1::2
route add 64:ff9b::/96 via 2a01:1::2
route add 2a01:64::/96 via 2a01:1::2
route add 44.4.0.2 via 44.1.0.2";
const HOST: [&str; 2] = ["44.1.0.1", "2a01:1::1"];
/// The neighbour's addresses: on the link, in a prefix without a route, on a route without a
/// prefix, as a router, and addresses that are not public.
const NEAR: [&str; 13] = [
    "44.1.0.2",
    "2a01:1::2",
    "2a01:2::2",
    "44.2.0.2",
    "44.3.0.2",
    "10.100.0.1",
    "100.100.100.200",
    "169.254.169.254",
    "fd00:ec2::254",
    "168.63.129.16",
    "2002:a00:1::1",
    "64:ff9b::a9fe:a9fe",
    "2a01:64::a00:1",
];
/// Precedes the last line of [`RESOLVER`], and reveals the site's NAT64 prefix 2a01:64::/96.
const DNS64: &str = r#"    if labels[:1] == ["ipv4only"] and q[i+2] == 28:
        ip = socket.inet_pton(socket.AF_INET6, "2a01:64::192.0.0.170")
        s.sendto(q[:2] + b"\x81\x80\0\1\0\1\0\0\0\0" + q[12:i+5] + b"\xc0\x0c\0\x1c\0\1\0\0\0\x3c\0\x10" + ip, a); continue
    s.sendto("#;
/// An address behind the neighbour, which the host takes later.
const MOVING: &str = "44.4.0.2";

struct World<'a> {
    host: &'a Booted,
    network: &'a Machine,
    /// The servers on the host and on its neighbour.
    near: [Process; 2],
    site: Vec<String>,
    site_server: Process,
}

#[test]
fn replicas_reach_the_internet_and_nothing_near_their_machine() {
    let internet = Internet::new();
    let home = internet.home(Plan::new(NatKind::LinuxOpenInput).ipv6(Ipv6::Firewall));
    let a = home.machine("a");
    let [exit, site, neighbour] =
        ["exit", "site", "neighbour"].map(|name| internet.public_on(name, Underlay::Dual, None));
    // The host learns its public IPv4 address from this peer.
    let admin = internet.public("admin");
    connect_neighbour(&a, &neighbour);
    let resolver = serve(&site, &RESOLVER.replace("    s.sendto(", DNS64));
    admin.up();
    let booted = Work::boot([&a], &["hopmesh", "hopmesh-work"]);
    let addresses: Vec<_> = site.underlay().iter().map(ToString::to_string).collect();
    booted[0].shell(&format!("resolvectl dns eth0 {}", addresses[0]));
    Work::join(&booted, Some(&admin));
    let near = [&a, &neighbour].map(|machine| serve(machine, SERVER));
    let world = World {
        host: &booted[0],
        network: &a,
        near,
        site: addresses,
        site_server: serve(&site, SERVER),
    };

    Work::offer(world.host, "--memory 1G --cpus 2");
    world.host.shell("hopmesh work run box -- /bin/sleep 1d");
    world.await_internet();
    world.in_replica(TRANSFER, &world.site());
    assert!(world.resolves("open.example.org"));
    world.nothing_near_is_reached("first");
    world.the_router_is_not_reached_from_outside(&home);
    world.host.shell(
        "nft flush ruleset; systemctl stop hopmesh-work@home; systemctl restart \
        hopmesh@home; systemctl start hopmesh-work@home",
    );
    world.await_internet();
    world.nothing_near_is_reached("flushed");
    world.a_flow_ends_when_the_host_takes_its_address();
    assert_eq!(
        admin.json(&["exit", "list"])["exits"]
            .as_array()
            .map_or(0, Vec::len),
        0,
        "the host must not be an exit"
    );
    world.an_exit_gives_its_own_replicas_no_more();
    world.a_closed_offer_reaches_nothing(&resolver);
    exit.join(&admin.invite(&[]));
    world.the_kill_switch_holds(&exit);
}

fn connect_neighbour(host: &Machine, neighbour: &Machine) {
    host.ip(&format!(
        "link add lan type veth peer name lan netns {}",
        neighbour.namespace()
    ));
    let address = |ip: &&str| {
        format!(
            "address add {ip} dev lan {}\n",
            if ip.contains(':') { "nodad" } else { "" }
        )
    };
    let addresses: String = NEAR.iter().chain([&MOVING]).map(address).collect();
    neighbour.ip(&format!(
        "link set lan up\n{addresses}route add 44.1.0.0/24 dev lan\nroute add 2a01::/16 dev lan"
    ));
    host.ip(HOST_SETUP);
}

fn serve(machine: &Machine, script: &str) -> Process {
    let server = machine.start(&["python3", "-u", "-c", script]);
    await_line(&server, "ready");
    server
}

fn await_line(server: &Process, line: &str) {
    let found = server.wait_stdout(PATIENCE, |text| text.contains(line).then_some(()));
    found.unwrap_or_else(|| panic!("the server must print {line}:\n{}", server.stdout()));
}

impl World<'_> {
    fn site(&self) -> Vec<&str> {
        self.site.iter().map(String::as_str).collect()
    }

    fn in_replica(&self, script: &str, arguments: &[&str]) -> String {
        self.host
            .run(
                &[
                    &[
                        "hopmesh",
                        "work",
                        "exec",
                        "box",
                        "--",
                        "/usr/bin/python3",
                        "-c",
                        script,
                    ],
                    arguments,
                ]
                .concat(),
            )
            .ok()
    }

    /// The number of addresses to which the replica can connect.
    fn reached(&self, tag: &str, addresses: &[&str]) -> usize {
        self.in_replica(KNOCK, &[&[tag, "1"], addresses].concat())
            .trim()
            .parse()
            .expect("the script prints a number")
    }

    fn resolves(&self, name: &str) -> bool {
        self.host
            .run(&[
                "hopmesh",
                "work",
                "exec",
                "box",
                "--",
                "/usr/bin/getent",
                "ahostsv4",
                name,
            ])
            .code
            == Some(0)
    }

    fn await_internet(&self) {
        let runs = || {
            self.host
                .run(&["hopmesh", "work", "exec", "box", "--", "/bin/true"])
                .code
                == Some(0)
        };
        wait_until("the replica reaches the site", PATIENCE, || {
            (runs() && self.reached("open", &self.site()) == 2).then_some(())
        });
    }

    /// The host reaches the same addresses afterwards, which shows that only the replica is
    /// refused.
    fn nothing_near_is_reached(&self, round: &str) {
        let underlay: Vec<_> = self
            .network
            .underlay()
            .iter()
            .map(ToString::to_string)
            .collect();
        let own: Vec<_> = underlay.iter().map(String::as_str).chain(HOST).collect();
        let all = [&own[..], &NEAR].concat();
        assert_eq!(self.reached("replica", &all), 0);
        let _ = self
            .network
            .run(&[&["python3", "-c", KNOCK, round, "60"], &all[..]].concat())
            .ok();
        for (server, addresses) in self.near.iter().zip([&own[..], &NEAR]) {
            for address in addresses {
                await_line(server, &format!("tcp {round}@{address}\n"));
                await_line(server, &format!("udp {round}@{address}\n"));
            }
            assert!(!server.stdout().contains("replica"), "{}", server.stdout());
        }
    }

    /// Many routers serve their settings at their public address to the machines behind them.
    fn the_router_is_not_reached_from_outside(&self, home: &Router) {
        let server = self.network.start(&[
            "ip",
            "netns",
            "exec",
            home.namespace_name(),
            "python3",
            "-u",
            "-c",
            SERVER,
        ]);
        await_line(&server, "ready");
        let public = home.wan4().to_string();
        assert_eq!(
            self.network
                .run(&["python3", "-c", KNOCK, "host", "60", &public])
                .ok()
                .trim(),
            "1"
        );
        wait_until("the node knows its public address", PATIENCE, || {
            (self.reached("early", &[&public]) == 0).then_some(())
        });
    }

    fn a_flow_ends_when_the_host_takes_its_address(&self) {
        let [own, neighbour] = &self.near;
        self.in_replica(FLOW, &[MOVING, "early"]);
        await_line(neighbour, "udp early");
        self.network.ip(&format!("address add {MOVING}/32 dev lo"));
        self.in_replica(FLOW, &[MOVING, "replica"]);
        assert_eq!(self.reached("replica", &[MOVING]), 0);
        let _ = self
            .network
            .run(&["python3", "-c", FLOW, MOVING, "late"])
            .ok();
        await_line(own, "udp late");
        assert!(!own.stdout().contains("replica"), "{}", own.stdout());
    }

    fn an_exit_gives_its_own_replicas_no_more(&self) {
        self.host.shell("hopmesh exit offer");
        self.await_internet();
        self.nothing_near_is_reached("exit");
    }

    /// The host is still an exit.
    fn a_closed_offer_reaches_nothing(&self, resolver: &Process) {
        Work::offer(self.host, "--memory 1G --cpus 2 --disk 3G --no-internet");
        let repeated = self.host.shell("hopmesh work offer --memory 2G --cpus 2");
        assert!(
            repeated.contains("3072 MiB of disk, no internet"),
            "{repeated}"
        );
        wait_until("the running replica loses the internet", PATIENCE, || {
            (self.reached("open", &self.site()) == 0).then_some(())
        });
        assert!(!self.resolves("closed.example.org") && self.resolves("admin.home.internal"));
        assert!(
            !resolver.stdout().contains("closed"),
            "{}",
            resolver.stdout()
        );
        self.nothing_leaves("closed");

        self.host.shell(
            r#"set -e; hopmesh exit remove; hopmesh work offer --memory 1G --cpus 2 --internet; systemctl stop hopmesh-work@home
            sed -i 's/,"internet":"direct"//' /var/lib/hopmesh-work/home/settings.json; systemctl start hopmesh-work@home"#,
        );
        let runs = || {
            self.host
                .run(&["hopmesh", "work", "exec", "box", "--", "/bin/true"])
                .code
                == Some(0)
        };
        wait_until("an older offer is closed", PATIENCE, || {
            (runs() && self.reached("open", &self.site()) == 0).then_some(())
        });
        Work::offer(self.host, "--memory 1G --cpus 2");
        self.await_internet();
    }

    fn the_kill_switch_holds(&self, exit: &Machine) {
        exit.json(&["exit", "offer"]);
        let select = ["hopmesh", "exit", "use", "exit", "--force"];
        wait_until("the host uses the exit", PATIENCE, || {
            (self.host.run(&select).code == Some(0)).then_some(())
        });
        self.await_internet();
        exit.json(&["exit", "remove"]);
        let is_withdrawn = || {
            self.host
                .run(&["hopmesh", "status"])
                .stdout
                .contains("no longer an exit")
        };
        wait_until("the host has lost its exit", PATIENCE, || {
            is_withdrawn().then_some(())
        });
        self.host.shell("nft flush ruleset");
        assert_eq!(self.reached("leak", &self.site()), 0);
        self.host.shell("hopmesh exit use none");
        self.await_marker("leak");
    }

    fn nothing_leaves(&self, tag: &str) {
        assert_eq!(self.reached(tag, &self.site()), 0);
        self.await_marker(tag);
    }

    /// Checks that the site has not received `tag` before a later datagram of the host.
    fn await_marker(&self, tag: &str) {
        let marker = format!("after-{tag}");
        let _ = self
            .network
            .run(&["python3", "-c", FLOW, &self.site[0], &marker])
            .ok();
        await_line(&self.site_server, &marker);
        assert!(
            !self.site_server.stdout().contains(&format!("{tag}@")),
            "{}",
            self.site_server.stdout()
        );
    }
}
