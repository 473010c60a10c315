//! Open networks with the real binary: the commands of `docs/guide/open.md`, and a link whose
//! addresses are dead.

#![expect(clippy::unwrap_used, reason = "the helpers of a test are part of it")]

use netns_tests::{DEADLINE, Internet, Lab, Machine, NatKind, OwnDht, Process, Up, wait_until};

/// `serve ADDRESS` answers on some ports; `ADDRESS TRAFFIC` prints the result of an attempt.
const PROBE: &str = include_str!("../policy/probe.py");

fn found(machine: &Machine) -> (Up, String) {
    let up = machine.run_node(&["up", "--network", "garden", "--open", "--machine-name", "a"]);
    let link = up.invite.clone().unwrap();
    (up, link)
}

fn serve(on: &Machine, up: &Up) -> Process {
    let server = on.start(&["python3", "-u", "-c", PROBE, "serve", &up.v4.to_string()]);
    server
        .wait_stdout(DEADLINE, |text| text.contains("ready").then_some(()))
        .unwrap();
    server
}

fn is_open(from: &Machine, to: &Up, traffic: &str) -> bool {
    from.run(&["python3", "-S", "-c", PROBE, &to.v4.to_string(), traffic])
        .ok()
        .trim()
        == "open"
}

fn await_open(from: &Machine, to: &Up, traffic: &str) {
    wait_until("the service answers", DEADLINE, || {
        is_open(from, to, traffic).then_some(())
    });
}

fn assert_fails(on: &Machine, args: &[&str], reason: &str) {
    let done = on.hopmesh(args);
    assert!(
        done.code == Some(1) && format!("{}{}", done.stdout, done.stderr).contains(reason),
        "{done:?}"
    );
}

#[test]
fn an_invite_does_not_pass_for_a_public_link() {
    let lab = Lab::new();
    let [a, b] = ["a", "b"].map(|name| lab.machine(name));
    let (_, link) = found(&a);
    b.refused(
        &["join", "--public", &a.invite(&[])],
        &["not a public link", "--public"],
    );
    b.adopt(b.launch(&[], &["join", "--public", &link], None));
}

#[test]
fn strangers_join_with_one_link_and_reach_only_published_ports() {
    let lab = Lab::new();
    let [a, b, c, d] = ["a", "b", "c", "d"].map(|name| lab.machine(name));
    let (founder, link) = found(&a);
    a.json(&[
        "publish",
        "chess",
        "--port",
        "3000",
        "--allow-publisher",
        "any",
    ]);
    let host = b.join(&link);
    let player = c.join(&link);
    let _servers = [serve(&a, &founder), serve(&b, &host), serve(&c, &player)];
    await_open(&b, &founder, "tcp/3000");
    assert!(
        !is_open(&b, &founder, "tcp/22")
            && !is_open(&a, &host, "ping")
            && !is_open(&c, &host, "tcp/3000")
    );

    b.json(&["publish", "chess", "--port", "3000"]);
    await_open(&c, &host, "tcp/3000");
    assert!(
        !is_open(&c, &host, "tcp/22")
            && !is_open(&c, &host, "udp/3000")
            && !is_open(&b, &player, "tcp/3000")
    );
    c.json(&["publish", "chess", "--port", "3000"]);
    await_open(&b, &player, "tcp/3000");
    a.json(&["can", &player.name, &format!("{}:3000", host.name)]);
    assert_fails(
        &b,
        &["publish", "forum", "--port", "443"],
        "--allow-publisher",
    );
    assert_fails(&b, &["exit", "offer"], "public link");
    assert_fails(&b, &["network", "close"], "only an admin");

    a.json(&["network", "close"]);
    assert_fails(&d, &["join", &link], "closed");
    a.json(&["network", "open"]);
    a.json(&["network", "limit", "2"]);
    assert_fails(&d, &["join", &link], "full");
    a.json(&["revoke", &host.name]);
    wait_until("b is out", DEADLINE, || {
        (!is_open(&c, &host, "tcp/3000")).then_some(())
    });
    d.join(c.json(&["network", "link"])["link"].as_str().unwrap());
    await_open(&d, &player, "tcp/3000");
    d.json(&["leave"]);
    let network = &a.status()["network"];
    assert!(
        network["admission"]["places_taken"] == 2 && network["epoch"] == 1,
        "{network}"
    );
}

#[test]
fn no_range_takes_the_subnets_of_a_stopped_network() {
    const SUBNET: &str = "10.96.200.0/24";
    const PRINTER: &str = "10.96.200.9";
    let lab = Lab::new();
    let [router, member, stranger, office] = ["r", "m", "s", "o"].map(|name| lab.machine(name));
    router.configure("[network]\nipv4_range = '10.88.0.0/16'\n");
    router.up();
    member.join(&router.invite(&[]));
    router.json(&["route", "advertise", SUBNET]);
    router.json(&["route", "approve", "r", SUBNET]);
    let into_mesh = |address: &str| {
        member
            .run(&["ip", "route", "get", address])
            .stdout
            .find("dev hm-")
    };
    wait_until("the subnet is in the mesh", DEADLINE, || into_mesh(PRINTER));
    member.stop();

    for founder in [&stranger, &office] {
        founder.configure("[network]\nipv4_range = '10.96.0.0/16'\n");
    }
    let (up, link) = found(&stranger);
    let (_, open) = member.run_node_in("garden", &["join", &link, "--machine-name", "m"]);
    wait_until("the range is in the mesh", DEADLINE, || {
        into_mesh(&up.v4.to_string())
    });
    assert_eq!(into_mesh(PRINTER), None);
    drop(open);

    office.run_node(&["up", "--network", "office", "--machine-name", "o"]);
    let joining = member.launch_in(
        "office",
        &["join", &office.invite(&[]), "--machine-name", "m"],
    );
    let refusal = joining.done(DEADLINE);
    let said = refusal.stdout + &refusal.stderr;
    assert!(said.contains(&format!("overlaps with {SUBNET}")), "{said}");
    assert!(said.contains("stopped network"), "{said}");
}

#[test]
fn a_private_network_cannot_be_opened() {
    let lab = Lab::new();
    let a = lab.machine("a");
    a.up();
    assert_fails(&a, &["network", "open"], "private");
    a.stop();
    assert_fails(&a, &["up", "--open"], "private");
}

#[test]
fn an_old_link_leads_through_the_dht_and_two_nats_to_a_later_admin() {
    let internet = Internet::new();
    let dht = OwnDht::new(&internet);
    let homes = [(); 2].map(|()| internet.home(NatKind::PortRestricted));
    let a = internet.public("a");
    let b = homes[0].machine("b");
    let c = homes[1].machine("c");
    [&a, &b, &c]
        .iter()
        .for_each(|machine| machine.configure(&dht.toml()));
    let (_, link) = found(&a);
    let admin = b.join(&a.invite(&["--role", "admin"]));
    wait_until("b has a pool", DEADLINE, || {
        (b.json(&["network", "status"])["admission"]["places"] == 500).then_some(())
    });
    b.json(&["publish", "forum", "--port", "443"]);
    let _server = serve(&b, &admin);
    a.stop();
    let joining = c.launch(&[], &["join", &link], None);
    joining.wait_stdout(3 * DEADLINE, |text| text.lines().find_map(Up::parse));
    c.adopt(joining);
    await_open(&c, &admin, "tcp/443");
}
