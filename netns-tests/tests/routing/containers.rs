//! Containers on a member: with the rules of a newer Docker than `home::docker` has, and with
//! podman.

mod closed_port;

use std::net::{IpAddr, Ipv4Addr, TcpListener, TcpStream, UdpSocket};
use std::time::Duration;

use netns_tests::{
    DEADLINE, Internet, Lab, Machine, OwnEtc, Podman, Process, RESOLVER, Up, bridge_address,
    wait_until,
};

/// The settings and the rules of Docker 27 after `docker run -p 8080:80 -p 5353:53`.
const DOCKER: &str = "ip address add 172.17.0.1/16 dev docker0
sysctl -qw net.ipv4.ip_forward=1; sysctl -eqw net.bridge.bridge-nf-call-iptables=1
iptables-restore <<END
*filter
:FORWARD DROP [0:0]
:DOCKER - [0:0]
:DOCKER-ISOLATION-STAGE-1 - [0:0]
:DOCKER-ISOLATION-STAGE-2 - [0:0]
:DOCKER-USER - [0:0]
-A FORWARD -j DOCKER-USER
-A FORWARD -j DOCKER-ISOLATION-STAGE-1
-A FORWARD -o docker0 -m conntrack --ctstate RELATED,ESTABLISHED -j ACCEPT
-A FORWARD -o docker0 -j DOCKER
-A FORWARD -i docker0 ! -o docker0 -j ACCEPT
-A FORWARD -i docker0 -o docker0 -j ACCEPT
-A DOCKER -d 172.17.0.2/32 ! -i docker0 -o docker0 -p tcp -m tcp --dport 80 -j ACCEPT
-A DOCKER -d 172.17.0.2/32 ! -i docker0 -o docker0 -p tcp -m tcp --dport 53 -j ACCEPT
-A DOCKER-ISOLATION-STAGE-1 -i docker0 ! -o docker0 -j DOCKER-ISOLATION-STAGE-2
-A DOCKER-ISOLATION-STAGE-1 -j RETURN
-A DOCKER-ISOLATION-STAGE-2 -o docker0 -j DROP
-A DOCKER-ISOLATION-STAGE-2 -j RETURN
-A DOCKER-USER -j RETURN
COMMIT
*nat
:DOCKER - [0:0]
-A PREROUTING -m addrtype --dst-type LOCAL -j DOCKER
-A OUTPUT ! -d 127.0.0.0/8 -m addrtype --dst-type LOCAL -j DOCKER
-A POSTROUTING -s 172.17.0.0/16 ! -o docker0 -j MASQUERADE
-A POSTROUTING -s 172.17.0.2/32 -d 172.17.0.2/32 -p tcp -m tcp --dport 80 -j MASQUERADE
-A POSTROUTING -s 172.17.0.2/32 -d 172.17.0.2/32 -p tcp -m tcp --dport 53 -j MASQUERADE
-A DOCKER -i docker0 -j RETURN
-A DOCKER ! -i docker0 -p tcp -m tcp --dport 8080 -j DNAT --to-destination 172.17.0.2:80
-A DOCKER ! -i docker0 -p tcp -m tcp --dport 5353 -j DNAT --to-destination 172.17.0.2:53
COMMIT
END";
/// The container with the published ports.
const WEB: Ipv4Addr = Ipv4Addr::new(172, 17, 0, 2);
/// The address that [`RESOLVER`] gives every name.
const ANY_NAME: &str = "203.0.113.7";
/// Timeout for one attempt to connect.
const PATIENCE: Duration = Duration::from_secs(1);

/// Sets up Docker's network with two containers. The first is [`WEB`].
fn docker(host: &Machine) -> [Machine; 2] {
    let address = bridge_address();
    host.ip(&format!(
        "link add docker0 address {address} up type bridge"
    ));
    host.shell(DOCKER);
    [2, 3].map(|number| {
        let container = host.container(&format!("c{number}"));
        let namespace = container.namespace();
        host.ip(&format!(
            "link add veth{number} up master docker0 type veth peer name eth0 netns {namespace}"
        ));
        container.ip(&format!(
            "link set eth0 up\naddress add 172.17.0.{number}/16 dev eth0\nroute add default via \
             172.17.0.1"
        ));
        container
    })
}

fn listen(machine: &Machine, port: u16) -> TcpListener {
    machine.enter(|| TcpListener::bind(("0.0.0.0", port)).expect("the port must be free"))
}

fn connects(from: &Machine, ip: Ipv4Addr, port: u16) -> bool {
    from.enter(|| TcpStream::connect_timeout(&(ip, port).into(), PATIENCE))
        .is_ok()
}

fn must_connect(from: &Machine, ip: Ipv4Addr, port: u16) {
    let what = format!("{} reaches {ip}:{port}", from.name());
    wait_until(&what, DEADLINE, || connects(from, ip, port).then_some(()));
}

/// The source address of the first connection.
fn client_of(listener: &TcpListener) -> IpAddr {
    listener.accept().expect("a client has connected").1.ip()
}

fn await_rule(machine: &Machine, rule: &str) {
    wait_until(rule, DEADLINE, || {
        machine
            .shell("nft list ruleset")
            .contains(rule)
            .then_some(())
    });
}

fn become_router(founder: &Machine) {
    founder.json(&["route", "advertise", "192.168.9.0/24"]);
    founder.json(&["route", "approve", founder.name(), "192.168.9.0/24"]);
    await_rule(founder, "192.168.9.0/24 masquerade");
}

fn dig(from: &Machine, server: Ipv4Addr, query: &str) -> String {
    from.run(&[
        "sh",
        "-c",
        &format!("dig +short +time=1 +tries=1 @{server} {query}"),
    ])
    .stdout
}

fn must_resolve(from: &Machine, server: Ipv4Addr, query: &str, answer: &str) {
    let what = format!("{server} answers {query} with {answer}");
    wait_until(&what, DEADLINE, || {
        dig(from, server, query).contains(answer).then_some(())
    });
}

/// Starts a name server on `resolver`, and a network on `founder`, which uses that server.
fn up_with_resolver(founder: &Machine, resolver: &Machine) -> (Up, Process) {
    let server = resolver.start(&["python3", "-u", "-c", RESOLVER]);
    server
        .wait_stdout(DEADLINE, |text| text.contains("ready").then_some(()))
        .expect("the server must start");
    let etc = OwnEtc::new(
        founder,
        &format!("nameserver {}\n", resolver.underlay4().expect("IPv4")),
    );
    (
        founder.adopt(founder.launch(&etc.wrap(), &["up", "--machine-name", founder.name()], None)),
        server,
    )
}

#[test]
fn a_router_and_an_exit_keep_their_containers_and_keep_neighbours_out() {
    let lab = Lab::new();
    let [host, member] = ["h", "m"].map(|name| lab.machine(name));
    let office = lab.office("office", [192, 168, 9]);
    let printer = office.machine("printer");
    let (inside, _) = office.plug(&host);
    let [web, _] = docker(&host);
    let own = host.up().v4;
    let peer = member.join(&host.invite(&[])).v4;
    let _servers = [listen(&member, 9000), listen(&host, 9000)];
    let containers_work = || {
        let published = listen(&web, 80);
        must_connect(&member, own, 8080);
        assert_eq!(
            client_of(&published),
            peer,
            "the container must see the member's address"
        );
        must_connect(&member, inside, 8080);
        must_connect(&host, own, 8080);
        must_connect(&web, peer, 9000);
        must_connect(&web, own, 9000);
    };
    become_router(&host);
    containers_work();
    host.json(&["exit", "offer"]);
    await_rule(&host, "0.0.0.0/0 masquerade");
    containers_work();

    member.must_ping(printer.underlay4().expect("IPv4").into());
    printer.ip(&format!(
        "route add {own} via {inside}\nroute add {peer} via {inside}"
    ));
    must_connect(&printer, inside, 9000);
    assert!(
        !connects(&printer, own, 9000),
        "a neighbour must not reach the mesh address"
    );
    assert!(
        !connects(&printer, peer, 9000),
        "a neighbour must not reach a member"
    );
    // NetworkManager shares a connection with such a rule.
    host.shell(
        "iptables -t nat -A POSTROUTING -s 192.168.9.0/24 ! -d 192.168.9.0/24 -j MASQUERADE",
    );
    assert!(
        !connects(&printer, peer, 9000),
        "a neighbour must not pose as the router"
    );
}

#[test]
fn containers_resolve_mesh_names_without_a_setting_and_neighbours_do_not() {
    let lab = Lab::new();
    let [host, resolver] = ["h", "r"].map(|name| lab.machine(name));
    let (Up { v4: own, .. }, asked) = up_with_resolver(&host, &resolver);
    let [web, _] = docker(&host);
    await_rule(&host, "container_queries");
    let local_server = resolver.underlay4().expect("IPv4");
    must_resolve(&web, local_server, "h.home.internal", &own.to_string());
    must_resolve(&web, local_server, "example.org", ANY_NAME);
    assert!(
        !asked.stdout().contains("home.internal"),
        "mesh names must stay on the machine"
    );

    // With `--dns`, the node is the only server.
    must_resolve(
        &web,
        own,
        "+tcp h.short-names.home.internal",
        &own.to_string(),
    );
    must_resolve(&web, own, "example.org", ANY_NAME);
    must_resolve(&web, own, "wiki.corp.internal", ANY_NAME);

    let outside = host.underlay4().expect("IPv4");
    resolver.ip(&format!("route add {own} via {outside}"));
    for server in [own, outside] {
        assert!(
            !dig(&resolver, server, "+noshort h.home.internal").contains("status:"),
            "{server}"
        );
    }
}

#[test]
fn containers_use_the_exit_of_their_host_and_never_leak() {
    let internet = Internet::new();
    let [exit, host, site] = ["e", "h", "site"].map(|name| internet.public(name));
    let (Up { v4: peer, .. }, _resolver) = up_with_resolver(&exit, &site);
    exit.json(&["exit", "offer"]);
    let own = host.join(&exit.invite(&[])).v4;
    host.shell("sysctl -qw net.ipv4.conf.all.rp_filter=1");
    wait_until("the offer is known", DEADLINE, || {
        host.hopmesh(&["exit", "use", "e"])
            .code
            .filter(|code| *code == 0)
    });
    let [web, other] = docker(&host);
    let _servers = [listen(&web, 80), listen(&web, 53), listen(&exit, 9000)];
    must_connect(&host, WEB, 53);
    must_connect(&other, WEB, 80);
    must_connect(&exit, own, 8080);
    must_connect(&exit, own, 5353);
    must_connect(&web, peer, 9000);
    // The container still has the name server of a local network, which the kill switch blocks.
    must_resolve(&web, Ipv4Addr::new(192, 168, 1, 1), "example.org", ANY_NAME);
    let public = site.underlay4().expect("IPv4");
    let visitors = listen(&site, 80);
    must_connect(&web, public, 80);
    assert_eq!(client_of(&visitors), exit.underlay4().expect("IPv4"));

    host.stop();
    must_connect(&host, WEB, 80);
    must_connect(&other, WEB, 80);
    assert!(
        !connects(&web, public, 80),
        "nothing may leak while the node is stopped"
    );
    host.shell("while ip rule del pref 30001 2>/dev/null; do :; done");
    assert!(
        !connects(&web, public, 80),
        "the nftables rules alone must prevent leaks"
    );
}

#[test]
fn kube_proxy_does_not_masquerade_the_datagrams_of_the_mesh() {
    let lab = Lab::new();
    let [host, neighbour] = ["h", "n"].map(|name| lab.machine(name));
    let rule =
        "iptables -t nat -A POSTROUTING -m mark --mark 0x4000/0x4000 -j MASQUERADE --random-fully";
    host.shell(rule);
    host.up();
    await_rule(&host, "astray");
    let receiver = neighbour.enter(|| UdpSocket::bind("0.0.0.0:9").unwrap());
    let to = neighbour.underlay4().unwrap();
    let marked = "import socket; s = socket.socket(type=socket.SOCK_DGRAM); s.setsockopt(1, \
        socket.SO_MARK, 0x484d)";
    let _ = host
        .run(&[
            "python3",
            "-c",
            &format!("{marked}; s.bind(('', 7777)); s.sendto(b'x', ('{to}', 9))"),
        ])
        .ok();
    receiver.set_read_timeout(Some(DEADLINE)).unwrap();
    assert_eq!(receiver.recv_from(&mut [0]).unwrap().1.port(), 7777);
}

#[test]
fn podman_works_if_it_starts_after_the_node_has_turned_on_forwarding() {
    let lab = Lab::new();
    let [host, member] = ["h", "m"].map(|name| lab.machine(name));
    let office = lab.office("office", [192, 168, 9]);
    let printer = office.machine("printer");
    let (inside, _) = office.plug(&host);
    let own = host.up().v4;
    let peer = member.join(&host.invite(&[])).v4;
    become_router(&host);

    let podman = Podman::new(&host);
    let root = host.folder().join("root");
    let _ = podman.shell("install -D /bin/busybox root/busybox").ok();
    let limits = "--timeout 300 --cap-add NET_RAW";
    let network = "--publish 8080:80 --dns 192.168.9.53";
    let program = format!("--rootfs {} /busybox httpd -f", root.display());
    let _ = podman
        .shell(&format!(
            "podman run --detach --rm --name web {limits} {network} {program}"
        ))
        .ok();
    let must_run = |line: &str| {
        wait_until(line, DEADLINE, || {
            let done = podman.shell(&format!("podman exec web /busybox {line}"));
            (done.code == Some(0)).then_some(done.stdout)
        })
    };
    let neighbour = printer.underlay4().expect("IPv4");
    must_run(&format!("ping -c 1 -W 1 {neighbour}"));
    must_run(&format!("ping -c 1 -W 1 {peer}"));
    assert!(must_run("nslookup -type=a m.home.internal").contains(&peer.to_string()));
    must_connect(&member, own, 8080);
    must_connect(&printer, inside, 8080);

    let beyond = member.underlay4().expect("IPv4");
    printer.ip(&format!("route add {beyond} via {inside}"));
    let _server = listen(&member, 9000);
    host.shell("iptables -t nat -A POSTROUTING -s 192.168.9.0/24 -o eth0 -j MASQUERADE");
    assert!(
        !connects(&printer, beyond, 9000),
        "the machine must not become a router for its neighbours"
    );

    host.stop();
    must_connect(&printer, inside, 8080);
    assert!(
        !connects(&printer, beyond, 9000),
        "a stopped node must not leave its machine a router"
    );
    host.up();
    await_rule(&host, "192.168.9.0/24 masquerade");
    must_connect(&printer, inside, 8080);
    assert!(
        !connects(&printer, beyond, 9000),
        "a restart must not forget who has turned on forwarding"
    );

    host.stop();
    host.shell("sysctl -qw net.ipv4.ip_forward=0");
    host.up();
    await_rule(&host, "192.168.9.0/24 masquerade");
    host.stop();
    assert_eq!(
        host.shell("sysctl -n net.ipv4.ip_forward").trim(),
        "0",
        "the owner's setting must return"
    );
}
