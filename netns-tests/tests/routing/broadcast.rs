//! Broadcast and multicast across the mesh, with plain sockets and with avahi.

use std::fs;
use std::io::{BufRead, BufReader, Write};
use std::net::{IpAddr, Ipv4Addr, UdpSocket};
use std::os::unix::net::UnixStream;
use std::path::PathBuf;
use std::time::Duration;

use netns_tests::{
    DEADLINE, DOWNLOADS, Internet, Lab, Machine, NatKind, PathKind, Process, Up, await_path, hears,
    wait_until,
};

const PORT: u16 = 27_015;
const GROUP: Ipv4Addr = Ipv4Addr::new(224, 0, 2, 60);
/// Unpacks avahi from the folder `$1` into the folder `$0`, and runs it under the host name `$2`.
/// Its configuration is Debian's, with the change from the guide, and without D-Bus.
const AVAHI: &str = r#"cd "$0"
dpkg-deb --extract "$1"/avahi-daemon_*.deb .
sed -i -e 's/^#allow-point-to-point=no/allow-point-to-point=yes/' -e 's/^#enable-dbus=yes/enable-dbus=no/' \
    -e "s/^#host-name=.*/host-name=$2/" etc/avahi/avahi-daemon.conf
echo 'avahi:x:0:0::/:/bin/false' > etc/passwd
echo 'avahi:x:0:' > etc/group
mkdir -p run
mount --bind run /run
mount --bind etc /etc
exec usr/sbin/avahi-daemon --no-drop-root --no-chroot --no-rlimits"#;

fn switch_on(admin: &Machine, others: &[&Machine]) {
    assert_eq!(admin.json(&["broadcast", "on"])["is_on"], true);
    for machine in others {
        let takes_part =
            || (machine.status()["network"]["takes_part_in_broadcast"] == true).then_some(());
        wait_until("the setting has arrived", DEADLINE, takes_part);
    }
}

fn socket(machine: &Machine, address: Ipv4Addr, port: u16) -> UdpSocket {
    let socket = machine
        .enter(|| UdpSocket::bind((address, port)))
        .expect("the port must be free");
    socket
        .set_broadcast(true)
        .expect("a socket must accept the option");
    socket
        .set_read_timeout(Some(DEADLINE))
        .expect("a socket must accept the option");
    socket
}

fn assert_arrives(sender: &UdpSocket, to: Ipv4Addr, server: &UdpSocket) {
    let text = to.to_string().into_bytes();
    sender
        .send_to(&text, (to, PORT))
        .expect("there must be a route");
    assert_eq!(hears(server), Some(text), "a datagram to {to} must arrive");
}

#[test]
fn datagrams_to_broadcast_addresses_and_groups_arrive() {
    let lab = Lab::new();
    let [a, b] = ["a", "b"].map(|name| lab.machine(name));
    a.configure("");
    let up = a.up();
    let joined = b.join(&a.invite(&[]));
    a.must_ping(joined.v4.into());
    let server = socket(&b, Ipv4Addr::UNSPECIFIED, PORT);
    server
        .join_multicast_v4(&GROUP, &joined.v4)
        .expect("the interface must support multicast");
    let bound = socket(&a, up.v4, 0);
    bound
        .send_to(b"while it is off", (Ipv4Addr::BROADCAST, PORT))
        .expect("there must be a route");
    bound
        .send_to(b"unicast", (joined.v4, PORT))
        .expect("there must be a route");
    assert_eq!(hears(&server), Some(b"unicast".to_vec()));

    switch_on(&a, &[&b]);
    let addresses = a.run(&["ip", "-4", "address", "show", &up.interface]).ok();
    let directed = addresses
        .split_whitespace()
        .skip_while(|word| *word != "brd")
        .nth(1);
    let directed = directed
        .and_then(|text| text.parse().ok())
        .expect("games need a broadcast address");
    let unbound = socket(&a, Ipv4Addr::UNSPECIFIED, 0);
    assert_arrives(&unbound, directed, &server);
    assert_arrives(&bound, Ipv4Addr::BROADCAST, &server);
    assert_arrives(&bound, GROUP, &server);

    a.configure("[broadcast]\ndefault_route = true\n");
    a.json(&["reload"]);
    assert_arrives(&unbound, Ipv4Addr::BROADCAST, &server);
    assert_arrives(&unbound, GROUP, &server);

    let has_route = || {
        a.run(&["ip", "route", "show", "table", "all"])
            .ok()
            .contains("224.0.0.0/4")
    };
    assert!(has_route());
    a.json(&["broadcast", "off"]);
    wait_until("multicast returns to the local network", DEADLINE, || {
        (!has_route()).then_some(())
    });
}

/// A running avahi-daemon.
struct Avahi {
    process: Process,
    socket: PathBuf,
}

impl Avahi {
    fn start(machine: &Machine) -> Self {
        let folder = machine.folder().join("avahi");
        fs::create_dir(&folder).expect("the test's folder must be writable");
        let path = folder.to_str().expect("the path must be UTF-8");
        let words = [
            "unshare",
            "--mount",
            "--propagation=private",
            "sh",
            "-ec",
            AVAHI,
        ];
        let process = machine.start(&[&words[..], &[path, DOWNLOADS, machine.name()]].concat());
        let started = process.wait_stderr(DEADLINE, |text| {
            text.contains("startup complete").then_some(())
        });
        assert!(started.is_some(), "avahi must start: {}", process.stderr());
        Self {
            process,
            socket: folder.join("run/avahi-daemon/socket"),
        }
    }

    /// Asks for an address of a machine like libnss-mdns.
    fn resolve(&self, family: &str, name: &str) -> Option<IpAddr> {
        let mut stream = UnixStream::connect(&self.socket).ok()?;
        writeln!(stream, "RESOLVE-HOSTNAME-{family} {name}.local").ok()?;
        let answer = BufReader::new(stream).lines().next()?.ok()?;
        answer
            .strip_prefix('+')?
            .split_whitespace()
            .last()?
            .parse()
            .ok()
    }

    fn assert_finds(&self, other: &Up) {
        for (family, address) in ["IPV4", "IPV6"].into_iter().zip(other.addresses()) {
            let what = format!(
                "avahi finds {} at {address}: {}",
                other.name,
                self.process.stderr()
            );
            wait_until(&what, DEADLINE, || {
                self.resolve(family, &other.name)
                    .filter(|it| *it == address)
            });
        }
    }
}

#[test]
fn avahi_finds_three_machines_behind_nats() {
    let internet = Internet::new();
    let [anchor] = internet.anchors(["x"]);
    let routers =
        [NatKind::SymRandom, NatKind::SymRandom, NatKind::FullCone].map(|kind| internet.home(kind));
    let machines = [
        routers[0].machine("a"),
        routers[1].machine("b"),
        routers[2].machine("c"),
    ];
    let ups = machines
        .each_ref()
        .map(|machine| machine.join(&anchor.invite(&[])));
    switch_on(&anchor, &machines.each_ref());
    await_path(&machines[0], "b", Duration::from_secs(20), PathKind::is_via);

    let daemons = machines.each_ref().map(Avahi::start);
    for (daemon, own) in daemons.iter().zip(&ups) {
        ups.iter()
            .filter(|other| other.name != own.name)
            .for_each(|other| daemon.assert_finds(other));
    }
}
