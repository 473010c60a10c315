//! A command opens only what it names: after each one, a member and a neighbour try all TCP ports
//! of the machine, and a printer in its office.

use std::collections::BTreeSet;
use std::net::{IpAddr, SocketAddr, TcpListener, TcpStream};
use std::time::Duration;

use netns_tests::{DEADLINE, Lab, Machine, wait_for, words};

/// Commands on the machine `a`, each with the ways that it opens (`+`) and closes (`-`). Servers
/// listen at 127.0.0.1:3000 and at 0.0.0.0:4000.
const STEPS: &[(&str, &[&str])] = &[
    ("status", &[]),
    ("machines", &[]),
    ("ip", &[]),
    ("ping b --count 1", &[]),
    ("publish photos --port 3000", &["+member:3000"]),
    ("services remove photos", &["-member:3000"]),
    (
        "publish wiki --port 4000 --https",
        &[
            "+member:443",
            "+member:80",
            "-member:4000",
            "-neighbour:4000",
        ],
    ),
    (
        "services remove wiki",
        &[
            "-member:443",
            "-member:80",
            "+member:4000",
            "+neighbour:4000",
        ],
    ),
    ("invite --reusable", &[]),
    ("set dns.short_names false", &[]),
    ("get", &[]),
    ("unset dns.short_names", &[]),
    ("network list", &[]),
    ("reload", &[]),
    ("rename b laptop", &[]),
    ("tag laptop family", &[]),
    ("delegate laptop web", &[]),
    ("log", &[]),
    ("dns add printer A 203.0.113.2", &[]),
    ("ca show", &[]),
    ("guest add phone", &[]),
    // The users of an exit send it their DNS queries.
    ("exit offer", &["+member:53"]),
    ("@member exit use a --allow-lan", &[]),
    ("route advertise 203.0.113.0/24", &[]),
    ("@member set routes.accept 203.0.113.0/24", &[]),
    ("route approve a 203.0.113.0/24", &["+member:printer"]),
    ("route remove 203.0.113.0/24", &["-member:printer"]),
    ("broadcast on", &[]),
    ("policy show", &[]),
    ("can laptop a:22", &[]),
    ("user add ana", &[]),
    ("group add ops ana", &[]),
    ("promote laptop", &[]),
    ("demote laptop", &[]),
    ("peers", &[]),
    ("metrics", &[]),
    ("why laptop", &[]),
    ("record list", &[]),
    ("version", &[]),
];

/// The other commands, with the reason why they are not among [`STEPS`].
const OTHERS: [(&str, &str); 5] = [
    (
        "they change the members, or their keys or addresses",
        "up join login down leave assign revoke approve dismiss recovery rotate-key sso",
    ),
    (
        "they change files that the machines of a lab share",
        "install uninstall trust cert ssh",
    ),
    (
        "they run until they are stopped, and listen only where they are told to",
        "top web forward nc dht-node",
    ),
    (
        "they only read or measure",
        "doctor netcheck speedtest debug bug-report whois completions",
    ),
    (
        "they belong to add-ons",
        "share open find topic hub wire nsm work",
    ),
];

#[test]
fn each_command_is_tried_or_has_a_reason_not_to_be() {
    let tried = STEPS.iter().map(|(line, _)| words(line)[0]);
    let known = BTreeSet::from_iter(tried.chain(OTHERS.iter().flat_map(|it| words(it.1))));
    let reference = include_str!("../../../docs/reference/commands.md");
    let headings = reference
        .lines()
        .filter_map(|it| it.strip_prefix("### hopmesh "));
    let all = BTreeSet::from_iter(headings.map(|heading| words(heading)[0]));
    assert!(all.contains("publish"));
    assert_eq!(Vec::from_iter(all.difference(&known)), [&""; 0]);
}

/// The TCP ports at which a machine listens, and those that a firewall rule may lead elsewhere.
fn ports(machine: &Machine) -> BTreeSet<u16> {
    let listed = machine.shell("ss --no-header --tcp --listening --numeric | awk '{print $4}'");
    let port = |address: &str| address.rsplit(':').next()?.parse().ok();
    let listening = listed.lines().filter_map(port);
    listening.chain([53, 80, 443]).collect()
}

fn connects(from: &Machine, targets: &[(String, SocketAddr)]) -> Vec<String> {
    let is_open = |to| TcpStream::connect_timeout(to, Duration::from_millis(300)).is_ok();
    let open = || Vec::from_iter(targets.iter().filter(|it| is_open(&it.1)).cloned());
    Vec::from_iter(from.enter(open).into_iter().map(|it| it.0))
}

#[test]
fn a_command_opens_only_what_it_names() {
    let lab = Lab::new();
    let (machine, up, member, _) = lab.pair();
    let neighbour = lab.machine("neighbour");
    let office = lab.office("office", [203, 0, 113]);
    let printer = office.machine("printer");
    office.plug(&machine);
    machine.allow_everything();
    let listen = |on: &Machine, address: &str| on.enter(|| TcpListener::bind(address)).unwrap();
    let _servers = ["127.0.0.1:3000", "0.0.0.0:4000"].map(|it| listen(&machine, it));
    let _printer = listen(&printer, "0.0.0.0:631");
    member.await_ping(up.v4.into(), DEADLINE);

    let scan = || {
        let ports = ports(&machine);
        let targets = |name: &str, ip: IpAddr| {
            let named = |port: &u16| (format!("{name}:{port}"), SocketAddr::new(ip, *port));
            let printer = SocketAddr::new(printer.underlay()[0], 631);
            Vec::from_iter(
                ports
                    .iter()
                    .map(named)
                    .chain([(format!("{name}:printer"), printer)]),
            )
        };
        let from_mesh = connects(&member, &targets("member", up.v4.into()));
        let from_lan = connects(&neighbour, &targets("neighbour", machine.underlay()[0]));
        BTreeSet::from_iter(from_mesh.into_iter().chain(from_lan))
    };

    let mut expected = scan();
    expected.extend(["member:4000", "neighbour:4000"].map(String::from));
    for (line, changes) in STEPS {
        match line.strip_prefix("@member ") {
            Some(line) => netns_tests::await_output(&member, line, ""),
            None => machine.json(&words(line)),
        };
        for change in *changes {
            match change.split_at(1) {
                ("+", way) => assert!(expected.insert(way.to_owned())),
                (_, way) => assert!(expected.remove(way)),
            }
        }
        if wait_for(DEADLINE, || (scan() == expected).then_some(())).is_none() {
            assert_eq!(scan(), expected, "after `hopmesh {line}`");
        }
    }
}
