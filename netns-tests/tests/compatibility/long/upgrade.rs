//! A network of version 0.2 is upgraded one machine at a time, while its admins keep deciding.

use std::net::IpAddr;

use netns_tests::{DEADLINE, Echo, Lab, Machine, Up, await_output, wait_until, words};
use serde_json::Value;

use super::{New, Old, PORTS, upgrade};
use crate::{await_denied, await_name, await_open};

const SUBNET: &str = "192.168.9.0/24";
/// The router's address in that subnet.
const OFFICE: [u8; 4] = [192, 168, 9, 1];
/// The `ip` commands that give the router this address.
const CREATE_OFFICE: &str = "link add office type veth peer name printer
link set printer up
link set office up
address add 192.168.9.1/24 dev office";
/// The addresses of two DNS entries.
const PRINTER: [u8; 4] = [192, 168, 9, 20];
const SCANNER: [u8; 4] = [192, 168, 9, 21];
/// The fields of `machines` that an upgrade must not change.
const KEPT: [&str; 7] = [
    "name",
    "id",
    "addresses",
    "roles",
    "tags",
    "subnets",
    "former_name",
];

#[test]
fn the_holder_of_the_root_key_is_upgraded_first() {
    let mut network = Network::found();
    network.upgrade(&["founder"]);
    network.check_warnings(&network.founder, "dns add scanner A 192.168.9.21");
    network.upgrade(&["router"]);
    network.await_scanner();

    // The decisions of the old admin apply on both versions.
    network.swap_ports("second");
    network.second.run("tag spare lent");
    network.await_tags_of_spare(&network.members(), &["lent"]);
    network.revoke_spare(&network.second);

    network.upgrade(&["runner", "second", "laptop"]);
    network.check_completion();
}

#[test]
fn the_holder_of_the_root_key_is_upgraded_last() {
    let mut network = Network::found();
    network.upgrade(&["laptop", "second"]);

    // The upgraded admin needs no root key for its commands.
    network.check_warnings(&network.second, "dns add scanner A 192.168.9.21");
    network.check_warnings(&network.second, "tag spare --add loan");
    network.await_scanner();
    let newcomer = New.machine(&network.lab, "newcomer");
    newcomer.join(&network.second.machine.invite(&[]));
    for node in network.upgraded() {
        newcomer.await_ping(node.address(), DEADLINE);
    }

    // The old admin knows none of these decisions, and its own must not undo them.
    network.swap_ports("founder");
    network.founder.run("tag spare lent");
    network.await_tags_of_spare(&network.upgraded(), &["lent", "loan"]);
    network.revoke_spare(&network.second);

    network.upgrade(&["runner", "router", "founder"]);
    network.check_completion();
    for node in network.members() {
        newcomer.await_ping(node.address(), DEADLINE);
    }
}

/// A member that serves both [`PORTS`], and publishes the service `NAME-web`.
struct Node {
    machine: Machine,
    up: Up,
    _servers: [Echo; 2],
}

impl Node {
    /// Starts the old program with a command that creates the network or joins it.
    fn start(lab: &Lab, name: &str, command: &str) -> Self {
        let machine = Old.machine(lab, name);
        let node = Self {
            up: machine.run_node(&words(command)),
            _servers: PORTS.map(|port| Echo::start(&machine, port)),
            machine,
        };
        node.run(&format!("publish {name}-web --port {}", PORTS[0]));
        node
    }

    fn name(&self) -> &str {
        self.machine.name()
    }

    fn address(&self) -> IpAddr {
        self.up.v4.into()
    }

    /// Repeats a command until it succeeds, because it may need records that are on their way.
    fn run(&self, line: &str) -> Value {
        await_output(&self.machine, line, "")
    }

    fn await_name(&self, name: &str, address: IpAddr) {
        await_name(&self.machine, self.address(), name, address);
    }

    /// The entry of a machine in this node's `machines`, or null.
    fn machine_named(&self, name: &str) -> Value {
        let list = self.run("machines");
        let mut machines = list["machines"].as_array().unwrap().iter();
        let found = machines.find(|machine| machine["name"] == name);
        found.cloned().unwrap_or_default()
    }

    fn await_revocation_of(&self, revoked: &Node) {
        let what = format!("{} knows that {} is revoked", self.name(), revoked.name());
        let is_revoked = |peer: &Value| peer["id"] == revoked.up.id && peer["state"] == "revoked";
        wait_until(&what, DEADLINE, || {
            let everybody = self.machine.everybody();
            let mut peers = everybody["peers"].as_array()?.iter();
            peers.any(is_revoked).then_some(())
        });
    }

    /// The actions of all events in the log.
    fn actions(&self) -> Vec<Value> {
        let log = self.run("log -n 0");
        let events = log["events"].as_array().unwrap().iter();
        events.map(|event| event["action"].clone()).collect()
    }
}

/// A network with one of each thing that an upgrade must keep.
struct Network {
    /// Holds the root key.
    founder: Node,
    /// An admin without the root key.
    second: Node,
    /// Has the tag `server`, an approved route and the former name `box`.
    router: Node,
    /// Has the tag `staff`, and was admitted by the second admin.
    laptop: Node,
    /// An ephemeral member.
    runner: Node,
    /// Is never upgraded. The admins change it and revoke it during the upgrade.
    spare: Node,
    /// Was revoked before the upgrade, and still runs.
    stolen: Node,
    /// An unused invite with the tag `staff`.
    invite: String,
    /// The port that the policy opens to all members, and the one that it opens to the staff.
    ports: [u16; 2],
    /// The output of [`Self::members_seen_by`] before the upgrade.
    members_before: Vec<Vec<Value>>,
    upgraded: Vec<&'static str>,
    lab: Lab,
}

impl Network {
    fn found() -> Self {
        let lab = Lab::new();
        let join = |name: &str, first_name: &str, admin: &Node, options: &str| {
            let made = admin.run(format!("invite {options}").trim_end());
            let invite = made["invite"].as_str().unwrap();
            Node::start(
                &lab,
                name,
                &format!("join {invite} --node-name {first_name}"),
            )
        };
        let founder = Node::start(&lab, "founder", "up --node-name founder");
        let second = join("second", "second", &founder, "--role admin");
        let mut network = Self {
            router: join("router", "box", &founder, "--tag server"),
            laptop: join("laptop", "laptop", &second, ""),
            runner: join(
                "runner",
                "runner",
                &founder,
                "--ephemeral --reusable --tag ci",
            ),
            spare: join("spare", "spare", &founder, ""),
            stolen: join("stolen", "stolen", &founder, ""),
            invite: founder.machine.invite(&["--tag", "staff"]),
            founder,
            second,
            ports: PORTS,
            members_before: vec![],
            upgraded: vec![],
            lab,
        };

        network.decide();
        network.check_traffic();
        network.members_before = network.members_seen_by(&network.founder);
        network.check();
        network
    }

    /// Makes the decisions from before the upgrade.
    fn decide(&self) {
        self.founder.run("rename box router");
        self.founder.run("tag laptop staff");
        self.founder.run("dns add printer A 192.168.9.20");
        self.set_policy(&self.founder);

        self.router.machine.ip(CREATE_OFFICE);
        self.router.run(&format!("route advertise {SUBNET}"));
        self.founder.run(&format!("route approve router {SUBNET}"));

        self.second.run("revoke stolen");
    }

    fn set_policy(&self, admin: &Node) {
        let [common, restricted] = self.ports;
        let text = format!(
            "default = 'deny'
            [[allow]]
            from = 'everyone'
            to = 'everyone tcp/{common}'
            [[allow]]
            from = 'tag:staff'
            to = ['tag:server tcp/{restricted}', 'net:{SUBNET}']"
        );
        let command = words("policy set --yes -");
        let running = admin.machine.launch(&[], &command, Some(text.as_bytes()));
        let _ = running.done(DEADLINE).ok();
    }

    /// The machines that stay members, from before the upgrade until after it.
    fn members(&self) -> Vec<&Node> {
        vec![
            &self.founder,
            &self.second,
            &self.router,
            &self.laptop,
            &self.runner,
        ]
    }

    fn member(&self, name: &str) -> &Node {
        let mut members = self.members().into_iter();
        members.find(|node| node.name() == name).unwrap()
    }

    fn upgraded(&self) -> Vec<&Node> {
        self.upgraded.iter().map(|name| self.member(name)).collect()
    }

    /// Upgrades these machines, and checks the network after each.
    fn upgrade(&mut self, names: &[&'static str]) {
        for name in names {
            let node = self.member(name);
            let up = upgrade(&node.machine);
            assert_eq!((&up.id, up.addresses()), (&node.up.id, node.up.addresses()));

            self.upgraded.push(name);
            self.check();
        }
    }

    /// Lets an admin replace the policy.
    fn swap_ports(&mut self, admin: &str) {
        self.ports.reverse();
        self.set_policy(self.member(admin));
        self.check_traffic();
    }

    /// The revocation of a plain member must reach both versions.
    fn revoke_spare(&self, admin: &Node) {
        admin.run("revoke spare");
        for node in self.members() {
            node.await_revocation_of(&self.spare);
        }
    }

    /// Checks that every member has everything that it had before the upgrade.
    fn check(&self) {
        self.check_traffic();
        for node in self.members() {
            let what = format!("{} lists {:?}", node.name(), self.members_before);
            wait_until(&what, DEADLINE, || {
                (self.members_seen_by(node) == self.members_before).then_some(())
            });
            node.await_name("box", self.router.address());
            node.await_name("printer", PRINTER.into());
            await_output(&node.machine, "policy log", "+ DNS records of printer");
            node.await_revocation_of(&self.stolen);
        }

        // An unanswered ping takes its whole timeout, so only the latest upgraded machine tries.
        if let Some(node) = self.upgraded().last() {
            let line = format!("ping -c 1 -W 0.5 {}", self.stolen.address());
            let code = node.machine.run(&words(&line)).code;
            assert_ne!(code, Some(0), "{} reaches a revoked node", node.name());
        }
    }

    /// Checks pings, names and the policy between all members, and the route.
    fn check_traffic(&self) {
        let [common, restricted] = self.ports;
        for from in self.members() {
            for to in self.members().iter().filter(|to| to.name() != from.name()) {
                for address in to.up.addresses() {
                    from.machine.await_ping(address, DEADLINE);
                }
                from.await_name(to.name(), to.address());
                from.await_name(&format!("{}-web", to.name()), to.address());

                await_open(&from.machine, to.address(), common);
                if (from.name(), to.name()) == ("laptop", "router") {
                    await_open(&from.machine, to.address(), restricted);
                } else {
                    await_denied(&from.machine, to.address(), restricted);
                }
            }
        }
        self.laptop.machine.await_ping(OFFICE.into(), DEADLINE);
    }

    /// The [`KEPT`] fields of each member, as one node lists them.
    fn members_seen_by(&self, viewer: &Node) -> Vec<Vec<Value>> {
        let describe = |node: &Node| {
            let machine = viewer.machine_named(node.name());
            KEPT.map(|field| machine[field].clone()).to_vec()
        };
        self.members().into_iter().map(describe).collect()
    }

    /// Runs a command on an upgraded admin. It and `invite` must name the old permanent members,
    /// and the log must not claim that the upgrade is complete.
    fn check_warnings(&self, admin: &Node, command: &str) {
        let names_old_machines = |line: &str| {
            let done = admin.machine.hopmesh(&words(line));
            assert_eq!(done.code, Some(0), "{done:?}");

            let said = format!("{}{}", done.stdout, done.stderr);
            let permanent = ["founder", "second", "router", "laptop"].into_iter();
            let mut others = permanent.filter(|name| *name != admin.name());
            others.all(|name| said.contains(name) != self.upgraded.contains(&name))
        };

        wait_until("`invite` names the old machines", DEADLINE, || {
            names_old_machines("invite").then_some(())
        });
        assert!(
            names_old_machines(command),
            "`{command}` must name the old machines"
        );
        assert!(!admin.actions().contains(&"completed-upgrade".into()));
    }

    fn await_scanner(&self) {
        for node in self.upgraded() {
            node.await_name("scanner", SCANNER.into());
        }
    }

    fn await_tags_of_spare(&self, viewers: &[&Node], tags: &[&str]) {
        for viewer in viewers {
            let what = format!(
                "{} shows {} with {tags:?}",
                viewer.name(),
                self.spare.name()
            );
            wait_until(&what, DEADLINE, || {
                let spare = viewer.machine_named(self.spare.name());
                (spare["tags"] == Value::from(tags)).then_some(())
            });
        }
    }

    /// Checks the network after its last machine was upgraded.
    fn check_completion(&self) {
        let expected = ["inherited", "upgraded", "completed-upgrade"].map(Value::from);
        for node in self.members() {
            let what = format!("the log of {} has {expected:?}", node.name());
            wait_until(&what, DEADLINE, || {
                let actions = node.actions();
                expected.iter().all(|it| actions.contains(it)).then_some(())
            });
        }

        // The records of version 0.2 no longer count, so the ledger alone must have everything.
        for node in self.members() {
            node.machine.stop();
            node.machine.run_node(&["up"]);
        }
        self.check();
        self.await_scanner();
        for node in self.members() {
            node.await_revocation_of(&self.spare);
        }

        let late = New.machine(&self.lab, "late");
        late.join(&self.invite);
        await_open(&late, self.router.address(), self.ports[1]);
    }
}
