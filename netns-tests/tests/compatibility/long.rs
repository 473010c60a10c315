//! Networks in which the real binaries of the oldest supported version run next to those under
//! test.

mod apt;

use std::net::IpAddr;

use hub_netns_tests::Hub;
use netns_tests::{
    AddOn, DEADLINE, Echo, Internet, Lab, Machine, NatKind, Up, await_output, hopmesh,
    oldest_hopmesh, peer, ping, wait_until, words,
};
use nsm_netns_tests::Nsm;
use share_netns_tests::https::{Browser, DOMAIN, Member, address};
use share_netns_tests::open_without_dht;
use share_netns_tests::{Share, Visitor};

use crate::{await_denied, await_name, await_open};

/// Every node serves both ports, and a policy allows one of them.
const PORTS: [u16; 2] = [8001, 8002];

#[derive(Clone, Copy)]
enum Version {
    Old,
    New,
}

use Version::{New, Old};

impl Version {
    fn machine(self, lab: &Lab, name: &str) -> Machine {
        self.install(lab.machine(name))
    }

    fn install(self, machine: Machine) -> Machine {
        if let Old = self {
            machine.install(&[], &oldest_hopmesh());
        }
        machine
    }
}

/// A member that publishes the service `NAME-web`.
struct Node {
    machine: Machine,
    up: Up,
    _servers: [Echo; 2],
}

impl Node {
    /// Joins with an invite, or creates the network.
    fn start(machine: Machine, invite: Option<String>) -> Self {
        let up = invite.map_or_else(|| machine.up(), |invite| machine.join(&invite));
        machine.json(&[
            "publish",
            &format!("{}-web", up.name),
            "--port",
            &PORTS[0].to_string(),
        ]);
        Self {
            _servers: PORTS.map(|port| Echo::start(&machine, port)),
            machine,
            up,
        }
    }

    fn address(&self) -> IpAddr {
        self.up.v4.into()
    }
}

#[test]
fn new_nodes_join_an_old_founder() {
    mixed_network(Old, New);
}

#[test]
fn old_nodes_join_a_new_founder() {
    mixed_network(New, Old);
}

/// Each version has an admin, which invites and later revokes a member of the other version.
fn mixed_network(first: Version, second: Version) {
    let lab = Lab::new();
    let a = Node::start(first.machine(&lab, "a"), None);
    let b = Node::start(
        second.machine(&lab, "b"),
        Some(a.machine.invite(&["--role", "admin"])),
    );
    let c = Node::start(first.machine(&lab, "c"), Some(b.machine.invite(&[])));
    let d = Node::start(second.machine(&lab, "d"), Some(a.machine.invite(&[])));
    let all = [&a, &b, &c, &d];
    check_pings_and_names(&all);
    set_and_check_policy(&a, &all, PORTS);
    set_and_check_policy(&b, &all, [PORTS[1], PORTS[0]]);
    revoke(&a, &d, &[&a, &b, &c]);
    revoke(&b, &c, &[&a, &b]);
    // Both have the network key of the second rotation.
    b.machine.stop();
    b.machine.up();
    check_pings_and_names(&[&a, &b]);
}

#[test]
fn an_old_network_is_upgraded_one_machine_at_a_time() {
    let lab = Lab::new();
    let a = Node::start(Old.machine(&lab, "a"), None);
    let [b, c, revoked] = ["b", "c", "revoked"]
        .map(|name| Node::start(Old.machine(&lab, name), Some(a.machine.invite(&[]))));
    let all = [&a, &b, &c];
    let mut ports = PORTS;
    set_and_check_policy(&a, &all, ports);
    revoke(&a, &revoked, &all);
    let invite = a.machine.invite(&[]);

    // The admin is in the middle, so that each version of it has members of both versions.
    for node in [&b, &a, &c] {
        node.machine.stop();
        node.machine.install(&[], &hopmesh());
        let up = node.machine.up();
        assert_eq!((&up.id, up.addresses()), (&node.up.id, node.up.addresses()));
        check_pings_and_names(&all);
        check_policy(&all, ports);
        check_revoked(&revoked, &[node]);
        ports.reverse();
        set_and_check_policy(&a, &all, ports);
    }
    let late = Node::start(Old.machine(&lab, "late"), Some(invite));
    check_policy(&[&c, &late], ports);
}

#[test]
fn each_version_joins_an_open_network_of_the_other() {
    for (first, second) in [(Old, New), (New, Old)] {
        let lab = Lab::new();
        let (founder, stranger) = (
            first.machine(&lab, "founder"),
            second.machine(&lab, "stranger"),
        );
        let up = founder.run_node(&words("up --open --node-name founder"));
        let _servers = PORTS.map(|port| Echo::start(&founder, port));
        founder.json(&["publish", "chess", "--port", &PORTS[0].to_string()]);
        let joined = stranger.join(up.invite.as_ref().unwrap());
        await_name(&stranger, joined.v4.into(), "chess", up.v4.into());
        await_open(&stranger, up.v4.into(), PORTS[0]);
        await_denied(&stranger, up.v4.into(), PORTS[1]);
    }
}

#[test]
fn the_add_ons_of_both_versions_work_together() {
    let lab = Lab::new();
    let (old, new) = (Old.machine(&lab, "old"), New.machine(&lab, "new"));
    old.up();
    new.join(&old.invite(&["--role", "admin"]));
    let _hubs = Hub::linked([&old, &new]);
    let _managers = [&old, &new].map(Nsm::start);
    let _agents = [&old, &new].map(|machine| add_on(machine, "work agent"));
    for (from, to) in [(&old, &new), (&new, &old)] {
        let name = format!("from-{}", from.name());
        let _ = from
            .hopmesh(&["topic", "publish", "--retain", &name, "hello"])
            .ok();
        await_output(to, &format!("topic subscribe --count 1 {name}"), "hello");

        let session = format!("mosquitto_sub -c -i logger -q 2 -t log/{name}");
        let _ = to.run(&words(&format!("{session} -E"))).ok();
        let publish = format!(
            "mosquitto_pub -q 2 -t log/{name} -m stored --will-topic gone --will-payload x"
        );
        let _ = from.run(&words(&publish)).ok();
        assert_eq!(to.run(&words(&format!("{session} -C 1"))).ok(), "stored\n");

        from.json(&["work", "run", &name, "--", "/bin/true"]);
        await_output(to, "work list", &name);

        let [server, client] =
            ["s", "c"].map(|role| from.container(&format!("{role}{}", from.name())));
        let inside =
            |container: &Machine| format!("{name} --foreground --netns {}", container.namespace());
        let _offer = add_on(
            from,
            &format!("wire offer {} --addresses 10.9.0.0/24", inside(&server)),
        );
        await_output(to, "nsm status", &name);
        let _wire = add_on(to, &format!("wire connect {}", inside(&client)));
        client.await_ping([10, 9, 0, 1].into(), DEADLINE);

        let (agent, _echo) = (Share::start(from, &[], &[]), Echo::start(from, 8000));
        Visitor::adopt(
            to,
            open_without_dht(to, &agent.create(&["echo", "--port", "8000"])),
        )
        .must_echo();
    }
}

#[test]
fn visitors_owners_and_gateways_of_both_versions_work_together() {
    let mixes = [
        [Old, New, New],
        [New, Old, New],
        [New, New, Old],
        [New, Old, Old],
        [Old, New, Old],
        [Old, Old, New],
    ];
    for [visitor, owner, gateway] in mixes {
        let internet = Internet::new();
        let [home, easy, hard] = [
            NatKind::LinuxOpenInput,
            NatKind::LinuxOpenInput,
            NatKind::SymRandom,
        ]
        .map(|kind| internet.home(kind));
        let gateway = gateway.install(internet.public("gateway"));
        let owner = owner.install(home.machine("owner"));
        gateway.up();
        owner.join(&gateway.invite(&[]));
        let _running = (Share::start(&gateway, &[], &[]), Echo::start(&owner, 8000));
        await_output(&owner, "record get share/gateway", "gateway");
        let agent = Share::start(&owner, &[], &[]);
        let link = agent.create(&["echo", "--port", "8000"]);
        let friends =
            [easy.machine("easy"), hard.machine("hard")].map(|machine| visitor.install(machine));
        let visitors = friends
            .each_ref()
            .map(|friend| Visitor::adopt(friend, open_without_dht(friend, &link)));
        visitors[0].await_output("direct");
        visitors
            .iter()
            .for_each(|visitor| drop(visitor.must_echo()));
    }
}

/// The gateway is an admin, because a new owner refuses other old gateways.
#[test]
fn links_for_browsers_work_between_both_versions() {
    for [owner, gateway] in [[Old, New], [New, Old]] {
        let internet = Internet::new();
        let owner = owner.install(internet.public("owner"));
        let gateway = gateway.install(internet.public("gateway"));
        gateway.up();
        owner.join(&gateway.invite(&[]));
        let [sharing, serving] = [&owner, &gateway].map(Member::start);
        let _running = (
            sharing.dns(address(&gateway)),
            sharing.serve("8080"),
            serving.install(DOMAIN, 0).ok(),
        );
        sharing.trust(&gateway);
        let url = sharing.url(&format!("web --port 8080 --https {DOMAIN}"));
        Browser {
            machine: &owner,
            gateway: &gateway,
            jar: "ana",
        }
        .clicks(&url, "port 8080");
    }
}

/// An impostor can pretend to be old, and can share its public address with the domain's real web
/// server.
#[test]
fn an_old_gateway_that_is_not_an_admin_gets_no_new_link() {
    let internet = Internet::new();
    let owner = internet.public("owner");
    let gateway = Old.install(internet.public("gateway"));
    owner.up();
    gateway.join(&owner.invite(&[]));
    let [sharing, serving] = [&owner, &gateway].map(Member::start);
    let _running = (
        sharing.dns(address(&gateway)),
        serving.install(DOMAIN, 0).ok(),
    );
    sharing.trust(&gateway);
    sharing.explains(
        &format!("web --port 8080 --https {DOMAIN}"),
        "too old to prove its certificate",
    );
}

fn pairs<'n>(nodes: &[&'n Node]) -> Vec<(&'n Node, &'n Node)> {
    let all = nodes
        .iter()
        .flat_map(|from| nodes.iter().map(move |to| (*from, *to)));
    all.filter(|(from, to)| from.up.id != to.up.id).collect()
}

fn check_pings_and_names(nodes: &[&Node]) {
    for (from, to) in pairs(nodes) {
        for address in to.up.addresses() {
            from.machine.await_ping(address, DEADLINE);
        }
        for name in [to.up.name.clone(), format!("{}-web", to.up.name)] {
            await_name(&from.machine, from.address(), &name, to.address());
        }
    }
}

fn set_and_check_policy(admin: &Node, nodes: &[&Node], ports: [u16; 2]) {
    let text = format!(
        "default = 'deny'\n[[allow]]\nfrom = 'everyone'\nto = 'everyone tcp/{}'\n",
        ports[0]
    );
    let command = admin
        .machine
        .launch(&[], &words("policy set --yes -"), Some(text.as_bytes()));
    let _ = command.done(DEADLINE).ok();
    check_policy(nodes, ports);
}

fn check_policy(nodes: &[&Node], [allowed, denied]: [u16; 2]) {
    for (from, to) in pairs(nodes) {
        await_open(&from.machine, to.address(), allowed);
        await_denied(&from.machine, to.address(), denied);
    }
}

fn revoke(admin: &Node, node: &Node, remaining: &[&Node]) {
    admin.machine.json(&["revoke", &node.up.name]);
    check_revoked(node, remaining);
}

fn check_revoked(revoked: &Node, remaining: &[&Node]) {
    for Node { machine, up, .. } in remaining {
        wait_until(
            &format!("{} knows of the revocation", up.name),
            DEADLINE,
            || (peer(&machine.everybody(), &revoked.up.name)["state"] == "revoked").then_some(()),
        );
        assert_eq!(
            ping(machine, revoked.address(), 1).received,
            0,
            "{} reaches a revoked node",
            up.name
        );
    }
}

fn add_on<'m>(machine: &'m Machine, line: &str) -> AddOn<'m> {
    AddOn::start(machine, &[], &words(line))
}
