//! Containers and small systems: a setting that the host refuses disables only the feature that
//! needs it.

use std::fs;
use std::net::{IpAddr, TcpListener, TcpStream};
use std::os::unix::fs::PermissionsExt;

use netns_tests::{
    DEADLINE, Lab, Machine, hashed_transfer, wait_until, with_mount, without_nftables,
};

const OFFICE: &str = "192.168.9.0/24";
const OFFICE6: &str = "fd09:0:0:9::/64";
/// Makes all sysctls read-only, as Docker does.
const READ_ONLY_SYSCTLS: &str = "mount --bind -o ro /proc/sys /proc/sys";

/// A mount command that replaces `nft` with a program which rejects rules that match `pattern`,
/// like a kernel that lacks a module.
fn nft_rejecting(machine: &Machine, pattern: &str) -> String {
    let real = machine.folder().join("real-nft");
    let picky = machine.folder().join("picky-nft");
    fs::copy("/usr/sbin/nft", &real).expect("nftables must be installed");
    let script = format!(
        "#!/bin/sh\nrules=$(cat)\n\
         if echo \"$rules\" | grep -qE '{pattern}'; then echo 'Error: Not supported' >&2; exit 1; \
         fi\n\
         echo \"$rules\" | {} \"$@\"\n",
        real.display()
    );
    fs::write(&picky, script).expect("the test's folder must be writable");
    fs::set_permissions(&picky, fs::Permissions::from_mode(0o755))
        .expect("the test created this file");
    format!("mount --bind {} /usr/sbin/nft", picky.display())
}

/// Starts a router under these mounts, which serves both prefixes of an office. Returns the
/// addresses of the printer there, and the printer.
fn serve_office(
    lab: &Lab,
    router: &Machine,
    member: &Machine,
    mounts: &str,
) -> ([IpAddr; 2], Machine) {
    let office = lab.office("office", [192, 168, 9]);
    let printer = office.machine("printer");
    office.plug(router);
    let wrap = with_mount(mounts);
    router.adopt(router.launch(
        &wrap.each_ref().map(String::as_str),
        &["up", "--machine-name", "r"],
        None,
    ));
    member.join(&router.invite(&[]));
    for prefix in [OFFICE, OFFICE6] {
        router.json(&["route", "advertise", prefix]);
        router.json(&["route", "approve", "r", prefix]);
    }
    (
        [
            printer.underlay4().expect("IPv4").into(),
            printer.underlay6().expect("IPv6").into(),
        ],
        printer,
    )
}

fn resolves_own_name(machine: &Machine) -> bool {
    let own = machine.status()["node"]["addresses"][0]
        .as_str()
        .expect("an address")
        .to_owned();
    let name = format!("{}.home.internal", machine.name());
    machine
        .run(&[
            "dig",
            "+short",
            "+time=2",
            "+tries=1",
            &format!("@{own}"),
            &name,
        ])
        .stdout
        .trim()
        == own
}

#[test]
fn read_only_sysctls_disable_only_the_family_whose_value_is_wrong() {
    let lab = Lab::new();
    let [router, member] = ["r", "m"].map(|name| lab.machine(name));
    let _ = router.run(&["sysctl", "-w", "net.ipv4.ip_forward=1"]).ok();
    let ([v4, v6], _printer) = serve_office(&lab, &router, &member, READ_ONLY_SYSCTLS);
    router.await_problem("--sysctl net.ipv6.conf.all.forwarding=1");
    let problems = router.problems().join("\n");
    assert!(!problems.contains("IPv4"), "{problems}");
    member.await_ping(v4, DEADLINE);

    let _ = router
        .run(&["sysctl", "-w", "net.ipv6.conf.all.forwarding=1"])
        .ok();
    member.await_ping(v6, DEADLINE);
    wait_until("the problem ends", DEADLINE, || {
        router.status()["problems"].get(0).is_none().then_some(())
    });
    router.stop();
    router.remove_fence();
    assert_eq!(router.run(&["nft", "list", "tables"]).ok(), "");
}

#[test]
fn rejected_rules_disable_only_their_own_features() {
    let lab = Lab::new();
    let [router, member] = ["r", "m"].map(|name| lab.machine(name));
    let mount = nft_rejecting(&router, "ip6 daddr .* masquerade|dport set");
    let ([v4, _], _printer) = serve_office(&lab, &router, &member, &mount);
    router.await_problem(&format!("does not forward to {OFFICE6}"));
    let problems = router.problems().join("\n");
    assert!(
        problems.contains("port 53") && !problems.contains(OFFICE),
        "{problems}"
    );
    member.await_ping(v4, DEADLINE);
    assert!(resolves_own_name(&router));
    let rules = router.run(&["nft", "list", "ruleset"]).ok();
    assert!(
        rules.contains("chain astray"),
        "packets for the mesh must still be confined: {rules}"
    );
    assert_eq!(
        router
            .run(&["sysctl", "-n", "net.ipv6.conf.all.forwarding"])
            .ok(),
        "0\n"
    );
}

#[test]
fn a_router_without_nat_lets_no_neighbour_into_the_mesh() {
    let lab = Lab::new();
    let [router, member] = ["r", "m"].map(|name| lab.machine(name));
    let _ = router.run(&["sysctl", "-w", "net.ipv4.ip_forward=1"]).ok();
    let mount = nft_rejecting(&router, "type nat|ct state");
    let (_, printer) = serve_office(&lab, &router, &member, &mount);
    router.await_problem(&format!("does not forward to {OFFICE}"));
    let target = member.status()["node"]["addresses"][0]
        .as_str()
        .expect("an address")
        .to_owned();
    let inside = router
        .run(&[
            "sh",
            "-c",
            "ip -4 -o addr show eth1 | grep -o '192[0-9.]*' | head -1",
        ])
        .ok();
    printer.ip(&format!("route add {target} via {}", inside.trim()));
    let _answer = printer.run(&["ping", "-c", "1", "-W", "1", &target]);
    let received = member.run(&["nstat", "-asz", "IcmpInEchos"]).ok();
    assert_eq!(received.split_whitespace().nth(2), Some("0"), "{received}");
    router.must_ping(target.parse().expect("the text must be an IP address"));
}

#[test]
fn the_dns_server_moves_to_port_53_when_its_redirects_cannot_be_restored() {
    let lab = Lab::new();
    let a = lab.machine("a");
    a.adopt(a.launch(&["unshare", "-m"], &["up", "--machine-name", "a"], None));
    let inside = |script: &str| {
        a.run(&[
            "nsenter",
            "-m",
            "-t",
            &a.pid().to_string(),
            "sh",
            "-c",
            script,
        ])
        .ok()
    };
    inside("mount --bind /dev/null /usr/sbin/nft");
    let _ = a.run(&["nft", "flush", "ruleset"]).ok();
    a.await_problem("install nftables");
    wait_until("names resolve", DEADLINE, || {
        resolves_own_name(&a).then_some(())
    });
    inside("umount /usr/sbin/nft");
    wait_until("the rules return", DEADLINE, || {
        a.run(&["nft", "list", "tables"])
            .ok()
            .contains("hopmesh-home")
            .then_some(())
    });
}

#[test]
fn the_kill_switch_holds_without_nftables_and_its_owner_can_open_it() {
    let lab = Lab::new();
    let a = lab.machine("a");
    let outside = lab
        .machine("outside")
        .underlay4()
        .expect("IPv4")
        .to_string();
    let has_route = || {
        a.run(&["ip", "route", "get", &outside])
            .stdout
            .contains("dev eth0")
    };
    a.up();
    a.stop();
    // A damaged choice of an exit closes the kill switch.
    fs::write(a.state_dir().join("exit.state"), "damaged").unwrap();
    a.adopt(a.launch(&without_nftables(), &["up"], None));
    a.await_problem("block traffic outside the exit");
    assert!(!has_route());
    a.json(&["exit", "use", "none"]);
    assert!(has_route());

    // This refusal precedes the others, which `--force` or an exit would lift in vain.
    let refused = a.hopmesh(&["exit", "use", "auto"]);
    assert!(refused.stdout.contains("needs nftables"), "{refused:?}");
}

#[test]
fn members_are_reachable_from_a_sandbox_without_routing_rules_marks_ipv6_and_offloads() {
    let lab = Lab::new();
    let [a, b] = ["a", "b"].map(|name| lab.machine(name));
    let library = b.folder().join("sandbox.so").display().to_string();
    let source = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/host/sandbox.c");
    let _ = b
        .run(&["cc", "-shared", "-fPIC", "-o", &library, source])
        .ok();
    let up = a.up();
    a.json(&["exit", "offer"]);
    b.configure("[interface]\nworkers = 2\n");
    let preload = format!("LD_PRELOAD={library}");
    b.adopt(b.launch(
        &["env", &preload],
        &["join", &a.invite(&[]), "--machine-name", "b"],
        None,
    ));
    b.await_ping(up.v4.into(), DEADLINE);
    hashed_transfer(&b, &a, up.v4.into(), 300_000);
    b.await_problem("policy routing");
    assert!(resolves_own_name(&b));
    wait_until("the exit is known", DEADLINE, || {
        b.json(&["exit", "list"])["exits"].get(0).map(drop)
    });

    // A login from outside is no reason to suggest `--force`, which would not help.
    let sshd = (b.underlay4().unwrap(), 2222);
    let _listener = b.enter(|| TcpListener::bind(sshd).unwrap());
    let _login = a.enter(|| TcpStream::connect(sshd).unwrap());
    b.refused(&["exit", "use", "a"], &["SO_MARK"]);
    b.must_ping(up.v4.into());

    // An exit that was chosen outside the sandbox is reported as a problem.
    b.stop();
    b.up();
    wait_until("the exit is chosen", DEADLINE, || {
        (b.hopmesh(&["exit", "use", "a", "--force"]).code == Some(0)).then_some(())
    });
    b.stop();
    b.adopt(b.launch(&["env", &preload], &["up"], None));
    b.await_problem("SO_MARK");
}
