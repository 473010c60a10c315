//! A network of version 0.3 is upgraded one machine at a time, while packets flow and its admins keep
//! deciding.

use std::net::IpAddr;

use netns_tests::{DEADLINE, Echo, Lab, Machine, Up, await_output, stop_ping, wait_until, words};
use serde_json::Value;

use super::{New, Old, PORTS, await_agreement, upgrade};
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
fn the_decisions_of_both_versions_apply_everywhere_during_an_upgrade() {
    let mut network = Network::found();
    network.upgrade(&["founder", "router"]);

    network.founder.run("dns add scanner A 192.168.9.21");
    network.founder.run("tag spare --add loan");
    network.swap_ports("second");
    network.second.run("tag spare --add lent");
    network.await_tags_of_spare(&["lent", "loan"]);
    network.await_scanner();
    network.revoke_spare(&network.founder);
    network.await_agreement();

    network.upgrade(&["runner", "second", "laptop"]);
    network.check_completion();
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
                &format!("join {invite} --machine-name {first_name}"),
            )
        };
        let founder = Node::start(&lab, "founder", "up --machine-name founder");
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
            let others = self.members().into_iter().filter(|it| it.name() != *name);
            let [from, to, ..] = others.collect::<Vec<_>>()[..] else {
                panic!("the network has five members")
            };
            let flow = from.machine.ping_on(to.address(), 50);
            let up = upgrade(&node.machine);
            from.machine.await_ping(node.address(), DEADLINE);
            let flow = stop_ping(flow);
            assert!(flow.received > 0 && flow.lost().is_empty(), "{flow:?}");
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

    fn await_scanner(&self) {
        for node in self.members() {
            node.await_name("scanner", SCANNER.into());
        }
    }

    fn await_tags_of_spare(&self, tags: &[&str]) {
        for viewer in self.members() {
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

    fn await_agreement(&self) {
        let members = self.members();
        await_agreement(&Vec::from_iter(members.iter().map(|node| &node.machine)));
    }

    /// Checks the network after its last machine was upgraded.
    fn check_completion(&self) {
        self.await_agreement();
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
