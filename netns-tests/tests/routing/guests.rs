//! WireGuard guests: wireguard-go clients behind NATs reach the network through a member. This
//! tests against an independent implementation of the protocol.

use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use netns_tests::{
    DEADLINE, Guest, Internet, Lab, Machine, NatKind, OwnEtc, Plan, RESOLVER, Router,
    anonymous_kib, captured_udp, hashed_transfer, stop_ping, wait_until,
};
use serde_json::Value;

/// All nodes must know a new guest within this time after its host has announced it.
const PROPAGATION_TIMEOUT: Duration = Duration::from_secs(5);
/// A guest must be reachable within this time after a change of address. It sends a keepalive every
/// 25 s, and its next packet reveals the new address.
const ROAMING_TIMEOUT: Duration = Duration::from_secs(5);

/// Number of bytes in each direction. TCP segments of the mesh are longer than the tunnel's MTU, so
/// they must be split.
const BULK: usize = 8 << 20;

/// Adds a guest and returns its wg-quick configuration.
fn add(host: &Machine, args: &[&str]) -> String {
    let json = host.json(&[&["guest", "add"], args].concat());
    json["configuration"]
        .as_str()
        .expect("`guest add --json` has `configuration`")
        .to_owned()
}

fn answers(from: &Machine, to: IpAddr) -> bool {
    from.run(&["ping", "-c", "1", "-W", "1", &to.to_string()])
        .code
        == Some(0)
}

/// Waits until a ping is answered.
fn reaches(from: &Machine, to: IpAddr, patience: Duration) {
    let what = format!("{} reaches {to}", from.name());
    wait_until(&what, patience, || answers(from, to).then_some(()));
}

/// Looks up a name with the DNS server in the guest's configuration.
fn look_up(guest: &Guest<'_>, name: &str, kind: &str) -> String {
    let server = format!("@{}", guest.dns[0]);
    guest
        .machine()
        .run(&["dig", "+short", "+time=1", "+tries=2", &server, name, kind])
        .ok()
        .trim()
        .to_owned()
}

fn home(internet: &Internet, kind: NatKind) -> Router {
    internet.home(Plan::new(kind))
}

fn guest<'a>(list: &'a Value, name: &str) -> Option<&'a Value> {
    list["guests"]
        .as_array()?
        .iter()
        .find(|guest| guest["name"] == name)
}

#[test]
fn guests_behind_nats_join_through_a_member_and_can_be_removed() {
    let internet = Internet::new();
    let resolver = internet.public("resolver");
    let asked = resolver.start(&["python3", "-u", "-c", RESOLVER]);
    asked
        .wait_stdout(DEADLINE, |text| text.contains("ready").then_some(()))
        .expect("the server must start");
    let founder = internet.public("nas");
    let address = resolver
        .underlay4()
        .expect("the machine must have an IPv4 address");
    let etc = OwnEtc::new(&founder, &format!("nameserver {address}\n"));
    let up = founder.adopt(founder.launch(&etc.wrap(), &["up", "--machine-name", "nas"], None));
    // This node is not an admin, so an admin must assign the addresses of its guests.
    let host = internet.public("host");
    let joined = host.join(&founder.invite(&[]));
    let routers = [NatKind::PortRestricted, NatKind::SymRandom].map(|kind| home(&internet, kind));
    let pocket = routers[0].machine("pocket");
    let bag = routers[1].machine("bag");
    let configuration = add(&host, &["phone"]);
    let phone = Guest::up(&pocket, &configuration);
    let tablet = Guest::up(
        &bag,
        &add(&founder, &["tablet", "--address", &sibling(up.v4)]),
    );

    for to in up.addresses().into_iter().chain(joined.addresses()) {
        reaches(&pocket, to, DEADLINE);
        reaches(&bag, to, DEADLINE);
    }
    for to in &phone.addresses {
        reaches(&founder, *to, PROPAGATION_TIMEOUT);
        reaches(&host, *to, PROPAGATION_TIMEOUT);
        reaches(&bag, *to, PROPAGATION_TIMEOUT);
    }
    assert_eq!(
        tablet.addresses[0].to_string(),
        sibling(up.v4),
        "the guest must get the requested address"
    );
    for name in ["phone.home.internal", "phone.host.home.internal"] {
        assert_eq!(
            look_up(&phone, name, "A"),
            phone.addresses[0].to_string(),
            "{name}"
        );
        assert_eq!(
            look_up(&tablet, name, "AAAA"),
            phone.addresses[1].to_string(),
            "{name}"
        );
    }
    // This is the guest's only DNS server, so it must forward queries for other names, but not for
    // names of the mesh.
    assert_eq!(look_up(&tablet, "www.example.org", "A"), "203.0.113.7");
    assert_eq!(look_up(&tablet, "nobody.home.internal", "A"), "");
    let told = asked.stdout();
    assert!(
        told.contains("www.example.org") && !told.contains("internal"),
        "the resolver must receive only external names: {told}"
    );
    let reverse = tablet.machine().run(&[
        "dig",
        "+short",
        &format!("@{}", tablet.dns[0]),
        "-x",
        &phone.addresses[1].to_string(),
    ]);
    assert_eq!(reverse.ok().trim(), "phone.home.internal.");
    for (ours, theirs) in up.addresses().into_iter().zip(&phone.addresses) {
        hashed_transfer(&pocket, &founder, ours, BULK);
        hashed_transfer(&founder, &pocket, *theirs, BULK);
    }

    let listed = founder.json(&["peers"]);
    assert_eq!(
        guest(&listed, "phone").expect("`peers` must list the guest")["host"],
        "host"
    );
    let own = host.json(&["guest", "list"]);
    let tunnel = guest(&own, "phone").expect("the host must list its guest");
    assert!(
        tunnel["last_handshake_s"].is_number() && tunnel["rx_bytes"].as_u64() > Some(1000),
        "{own}"
    );

    // The guest's NAT gets another address. The next packet informs the host.
    routers[0].renumber();
    reaches(&pocket, up.v4.into(), ROAMING_TIMEOUT);
    reaches(&founder, phone.addresses[0], ROAMING_TIMEOUT);

    // The restarted host contacts its guest at the last known address, because the guest does not
    // notice the restart.
    host.stop();
    host.run_node(&["up"]);
    reaches(&founder, phone.addresses[0], ROAMING_TIMEOUT);
    reaches(&pocket, joined.v4.into(), ROAMING_TIMEOUT);

    let _ = host.json(&["guest", "remove", "phone"]);
    assert!(
        !answers(&pocket, joined.v4.into()),
        "a removed guest must be unreachable at once"
    );
    wait_until("no member knows the guest", PROPAGATION_TIMEOUT, || {
        guest(&founder.json(&["guest", "list"]), "phone")
            .is_none()
            .then_some(())
    });
    assert_eq!(look_up(&tablet, "phone.home.internal", "A"), "");
    assert!(!answers(&founder, phone.addresses[0]));
    reaches(&bag, up.v4.into(), ROAMING_TIMEOUT);
}

/// An unused address in the same range.
fn sibling(first: std::net::Ipv4Addr) -> String {
    let [a, b, ..] = first.octets();
    format!("{a}.{b}.3.77")
}

#[test]
fn a_guest_is_reachable_behind_every_nat_that_allows_outgoing_udp() {
    let internet = Internet::new();
    let host = internet.public("host");
    let up = host.up();
    let kinds = NatKind::ALL
        .into_iter()
        .filter(|kind| *kind != NatKind::UdpBlocked);
    let homes: Vec<Router> = kinds.map(|kind| home(&internet, kind)).collect();
    let machines: Vec<Machine> = homes
        .iter()
        .map(|router| router.machine(&format!("{:?}", router.kind())))
        .collect();
    let guests: Vec<Guest<'_>> = (machines.iter().enumerate())
        .map(|(number, machine)| Guest::up(machine, &add(&host, &[&format!("guest{number}")])))
        .collect();
    // Each guest must reach the next one and the host, and vice versa.
    for (guest, next) in guests.iter().zip(guests.iter().cycle().skip(1)) {
        reaches(guest.machine(), up.v6.into(), DEADLINE);
        reaches(next.machine(), up.v4.into(), DEADLINE);
        reaches(guest.machine(), next.addresses[0], DEADLINE);
        reaches(&host, guest.addresses[1], DEADLINE);
    }
}

/// The repeated payload of the pings.
const PING_PAYLOAD: &[u8; 16] = b"not in the open!";

#[test]
fn guest_traffic_is_encrypted_on_every_wire() {
    let lab = Lab::new();
    let (host, _, other, joined) = lab.pair();
    let device = lab.machine("device");
    let phone = Guest::up(&device, &add(&host, &["phone"]));
    let pattern: String = PING_PAYLOAD
        .iter()
        .map(|byte| format!("{byte:02x}"))
        .collect();
    for (from, to) in [
        (&device, joined.addresses().to_vec()),
        (&other, phone.addresses.clone()),
    ] {
        for to in to {
            reaches(from, to, DEADLINE);
            let wires = [&device, &host, &other].map(|machine| machine.capture("ip or ip6"));
            let _said = from
                .run(&[
                    "ping",
                    "-c",
                    "3",
                    "-i",
                    "0.2",
                    "-p",
                    &pattern,
                    &to.to_string(),
                ])
                .ok();
            for wire in wires.map(netns_tests::Capture::stop) {
                assert!(
                    wire.len() > 3 * PING_PAYLOAD.len(),
                    "the capture must contain the traffic"
                );
                assert!(
                    !wire
                        .windows(PING_PAYLOAD.len())
                        .any(|window| window == PING_PAYLOAD),
                    "a ping to {to} must be encrypted"
                );
            }
        }
    }
}

/// Rate of the flood in datagrams per second.
const FLOOD_PER_S: u32 = 20_000;
/// Number of pings to the host and to a guest that must be answered during the flood.
/// `cargo xtask bench paths flood` measures the exact loss, and how long a new guest waits.
const ANSWERS: usize = 100;
/// The first bytes of WireGuard's cookie reply. A device that gets one retries only after 5 s.
const COOKIE_REPLY: [u8; 4] = [3, 0, 0, 0];
/// Maximum growth of memory in KiB.
const GROWTH_KIB: u64 = 16 * 1024;

#[test]
fn a_flood_of_valid_initiations_does_not_disturb_members_and_guests() {
    let lab = Lab::new();
    let (host, up, other, joined) = lab.pair();
    let [device, later, stranger] = ["device", "later", "stranger"].map(|name| lab.machine(name));
    let configuration = add(&host, &["phone"]);
    let second = add(&host, &["tablet"]);
    let (phone, initiation) = Guest::up_with_initiation(&device, &configuration, joined.v4.into());
    let pid = host.pid();
    let memory = anonymous_kib(host.pid());

    let flood = stranger.flood(
        SocketAddr::new(host.underlay()[0], up.port),
        initiation,
        FLOOD_PER_S,
    );
    wait_until("the flood has arrived", DEADLINE, || {
        (host.status()["drops"]["guest"].as_u64()? > u64::from(FLOOD_PER_S)).then_some(())
    });
    let steady = [up.v4.into(), phone.addresses[0]].map(|to| other.ping_on(to, 50));
    let capture = later.capture("udp");
    let _tablet = Guest::up(&later, &second);
    reaches(&later, joined.v4.into(), DEADLINE);
    let datagrams = captured_udp(&capture.stop());
    let got_cookie = datagrams
        .iter()
        .any(|datagram| datagram.starts_with(&COOKIE_REPLY));
    assert!(
        !datagrams.is_empty() && !got_cookie,
        "a new device must get its session without a cookie"
    );
    for ping in steady {
        let enough = |text: &str| (text.matches("bytes from").count() >= ANSWERS).then_some(());
        assert!(
            ping.wait_stdout(DEADLINE, enough).is_some(),
            "{}",
            ping.stdout()
        );
        let ping = stop_ping(ping);
        assert!(
            ping.lost().len() * 10 <= ping.received as usize,
            "at most a tenth may be lost: {}",
            ping.text
        );
    }
    drop(flood);

    assert!(host.runs() && host.pid() == pid);
    let grown = anonymous_kib(pid).saturating_sub(memory);
    assert!(
        grown < GROWTH_KIB,
        "memory must stay bounded, but grew by {grown} KiB"
    );
    let counted = host.status()["drops"]["guest"].as_u64().unwrap_or(0);
    assert!(
        counted > 100,
        "replays must be counted, but the count is {counted}"
    );
    reaches(&device, up.v6.into(), ROAMING_TIMEOUT);
}
