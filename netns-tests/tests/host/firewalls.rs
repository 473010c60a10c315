//! The firewall of the machine's owner: the node prints commands, and these commands work.

use std::net::{IpAddr, SocketAddr, TcpListener, TcpStream};
use std::time::Duration;

use netns_tests::{DEADLINE, Firewall, Lab, Machine, wait_until};
use serde_json::Value;

const OFFICE: &str = "192.168.9.0/24";

fn await_solution(machine: &Machine, words: &str) {
    wait_until(
        &format!("{} no longer reports {words:?}", machine.name()),
        DEADLINE,
        || (!machine.problems().concat().contains(words)).then_some(()),
    );
}

/// Waits for the problem with these words, runs its command, and waits until it is gone. Returns
/// the command.
fn solve(machine: &Machine, words: &str, shell: &dyn Fn(&str) -> String) -> String {
    let problem = machine.await_problem(words);
    let command = problem
        .split('`')
        .nth(1)
        .expect("the problem must contain a command");
    shell(command);
    await_solution(machine, words);
    command.to_owned()
}

fn doctor(machine: &Machine) -> Value {
    let report: Value =
        serde_json::from_str(&machine.hopmesh(&["doctor"]).stdout).expect("it must print JSON");
    let checks = report["checks"]
        .as_array()
        .expect("the field must be a list");
    checks
        .iter()
        .find(|check| check["check"] == "firewall")
        .expect("the check must exist")
        .clone()
}

/// Opens a TCP connection. Firewalls often treat pings differently.
fn connects(from: &Machine, to: &Machine, address: IpAddr, patience: Duration) -> bool {
    let listener = to
        .enter(|| TcpListener::bind((address, 0)))
        .expect("the address must be the machine's");
    let target: SocketAddr = listener.local_addr().expect("the socket is bound");
    from.enter(|| TcpStream::connect_timeout(&target, patience))
        .is_ok()
}

/// Founds a network on `server`, whose firewall is closed, and makes it a router. Returns the
/// printed commands.
fn open_step_by_step(lab: &Lab, server: &Machine, shell: &dyn Fn(&str) -> String) -> [String; 3] {
    let laptop = lab.machine("laptop");
    let office = lab.office("office", [192, 168, 9]);
    let printer = office.machine("printer");
    let printer_address = printer.underlay4().expect("the office has IPv4").into();
    office.plug(server);
    let up = server.up();
    assert!(
        up.json["warnings"].to_string().contains("UDP port 41820"),
        "{}",
        up.json
    );
    assert_eq!(doctor(server)["outcome"], "failed");
    let port = solve(server, "UDP port 41820", shell);
    laptop.join(&server.invite(&[]));
    server.json(&["route", "advertise", OFFICE]);
    server.json(&["route", "approve", server.name(), OFFICE]);

    laptop.await_problem("cannot forward packets to 192.168.9.0/24, because its firewall");
    assert!(!connects(
        &laptop,
        &printer,
        printer_address,
        Duration::from_millis(300)
    ));
    // Check this before `connects` opens a listener on the server.
    assert!(
        !server
            .problems()
            .concat()
            .contains("connections from members"),
        "no server listens"
    );
    let _server = server
        .enter(|| TcpListener::bind("0.0.0.0:2222"))
        .expect("the port must be free");
    assert!(!connects(
        &laptop,
        server,
        up.v4.into(),
        Duration::from_millis(300)
    ));
    let members = server.await_problem("connections from members");
    let forwarding = solve(server, "packets forwarded", shell);
    await_solution(&laptop, "cannot forward");
    assert!(connects(&laptop, &printer, printer_address, DEADLINE));

    let members = members
        .split('`')
        .nth(1)
        .expect("the problem must contain a command");
    if members != forwarding {
        solve(server, "connections from members", shell);
    }
    assert!(
        up.addresses()
            .into_iter()
            .all(|address| connects(&laptop, server, address, DEADLINE))
    );
    assert_eq!(
        doctor(server)["reason"],
        "no rule is known to drop our packets"
    );
    [port, forwarding, members.to_owned()]
}

#[test]
fn each_verdict_includes_the_rules_of_iptables_legacy() {
    let lab = Lab::new();
    let server = lab.machine("server");
    let close = "for t in iptables-legacy ip6tables-legacy; do
        $t -P INPUT DROP; $t -A INPUT -m conntrack --ctstate RELATED,ESTABLISHED -j ACCEPT
        $t -A INPUT -i lo -j ACCEPT; $t -A INPUT -p ipv6-icmp -j ACCEPT
    done";
    server.shell(close);
    // Like the service, this node cannot read those rules.
    let wrap = ["setpriv", "--bounding-set=-net_raw", "--inh-caps=-net_raw"];
    server.adopt(server.launch(&wrap, &["up", "--machine-name", "server"], None));

    server.allow_everything();
    for command in ["status", "netcheck", "invite", "user add ana"] {
        let reply = server.json(&command.split(' ').collect::<Vec<_>>());
        assert_eq!(reply["outside"]["code"], "firewall-drops", "{command}");
    }
}

#[test]
fn the_printed_commands_open_ufw() {
    let lab = Lab::new();
    let server = lab.machine("server");
    let ufw = Firewall::ufw(&server);
    let commands = open_step_by_step(&lab, &server, &|line| ufw.shell(line));
    let expected = [
        "ufw allow 41820/udp && ufw allow 41820/tcp",
        "ufw route allow in on hm-home",
        "ufw allow in on hm-home",
    ];
    assert_eq!(commands, expected);
    server.json(&["route", "advertise", OFFICE, "--no-snat"]);
    let command = solve(&server, "from a subnet", &|line| ufw.shell(line));
    assert_eq!(command, "ufw route allow out on hm-home");
    // The profile opens the same ports.
    let _open = server.invite(&[]);
    ufw.shell("ufw delete allow 41820/udp && ufw delete allow 41820/tcp");
    server.await_problem("UDP port");
    ufw.shell("ufw allow Hopmesh");
    await_solution(&server, "UDP port");
}

#[test]
fn the_printed_commands_open_firewalld() {
    let lab = Lab::new();
    let server = lab.machine("server");
    let firewalld = Firewall::firewalld(&server);
    let commands = open_step_by_step(&lab, &server, &|line| firewalld.shell(line));
    assert!(
        commands
            .iter()
            .all(|command| command.starts_with("firewall-cmd --permanent")),
        "{commands:?}"
    );
    // The service opens the same ports.
    let _open = server.invite(&[]);
    firewalld.shell("firewall-cmd --remove-port=41820/udp");
    server.await_problem("UDP port");
    firewalld.shell("firewall-cmd --add-service=hopmesh");
    await_solution(&server, "UDP port");
}

#[test]
fn the_printed_commands_open_plain_nftables() {
    let lab = Lab::new();
    let server = lab.machine("server");
    let shell = |line: &str| server.run(&["sh", "-c", line]).ok();
    shell(
        "nft 'table inet mine {
            set open { type inet_service; elements = { 123, 443 }; }
            chain in {
                type filter hook input priority 0; policy drop
                ct state vmap { established : accept, related : accept, invalid : drop }
                iif lo accept; meta l4proto ipv6-icmp accept; ip saddr 192.0.2.7 accept; udp dport @open accept
            }
            chain through { type filter hook forward priority 0; reject; }
        }'",
    );
    open_step_by_step(&lab, &server, &shell);
}

#[test]
fn a_client_learns_that_its_exit_has_lost_its_route() {
    let lab = Lab::new();
    let (exit, _, user, _) = lab.pair();
    exit.json(&["exit", "offer"]);
    let _ = exit
        .run(&[
            "sh",
            "-c",
            "ip -6 route flush default; ip route del default",
        ])
        .ok();
    wait_until("the user can select the exit", DEADLINE, || {
        (user.hopmesh(&["exit", "use", exit.name()]).code == Some(0)).then_some(())
    });
    user.await_problem("cannot forward traffic to the internet, because it has no route");
    exit.await_problem("no IPv4 route");
    exit.ip(&format!("route add default via {}", exit.router()));
    await_solution(&user, "cannot forward");
}

#[test]
fn a_client_learns_that_its_router_has_lost_its_link() {
    let lab = Lab::new();
    let (router, _, user, _) = lab.pair();
    router.ip(
        "link add lan0 type veth peer name switch0\nlink set lan0 up\naddr add 192.168.9.1/24 \
            dev lan0",
    );
    router.json(&["route", "advertise", OFFICE]);
    router.json(&["route", "approve", router.name(), OFFICE]);
    user.await_problem("cannot forward packets to 192.168.9.0/24, because it has no route");
    router.ip("link set switch0 up");
    await_solution(&user, "cannot forward");
}

mod long {
    use super::*;

    /// The kernel does not report changes of iptables-legacy, so each step waits for the next poll.
    #[test]
    fn the_printed_commands_open_both_variants_of_iptables() {
        for variant in ["nft", "legacy"] {
            let lab = Lab::new();
            let server = lab.machine("server");
            let shell = |line: &str| server.run(&["sh", "-ec", line]).ok();
            shell(&format!(
                "for t in iptables-{variant} ip6tables-{variant}; do
                    $t -P INPUT DROP; $t -P FORWARD DROP; $t -N DOCKER-USER; $t -A FORWARD -j DOCKER-USER
                    $t -A INPUT -m conntrack --ctstate RELATED,ESTABLISHED -j ACCEPT
                    $t -A INPUT -i lo -j ACCEPT; $t -A INPUT -p ipv6-icmp -j ACCEPT
                done"
            ));
            let [_, forwarding, _] = open_step_by_step(&lab, &server, &shell);
            assert!(
                forwarding.contains("-I DOCKER-USER -o hm-home"),
                "{forwarding}"
            );
        }
    }

    #[test]
    fn a_failed_join_names_the_firewall_and_the_port() {
        let lab = Lab::new();
        let [server, laptop] = ["server", "laptop"].map(|name| lab.machine(name));
        laptop.configure("[dht]\nenabled = false\n[lan]\nenabled = false\n");
        let _ufw = Firewall::ufw(&server);
        server.up();
        laptop.refused(
            &["join", &server.invite(&[])],
            &["firewall", "UDP port 41820"],
        );
    }
}
