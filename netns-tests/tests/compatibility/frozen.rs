//! The binaries under test start with the frozen state of the oldest supported version, and keep
//! its meaning.
//!
//! Their clocks show the time at which the state was frozen, so nothing in it ever expires.

use std::fs;
use std::net::IpAddr;
use std::time::{SystemTime, UNIX_EPOCH};

use hub_netns_tests::Hub;
use netns_tests::{
    DEADLINE, Echo, Guest, Internet, Lab, Machine, OwnClock, hopmesh, peer, ping, wait_until,
};
use nsm_netns_tests::Nsm;
use serde_json::{Value, json};
use share_netns_tests::https;
use share_netns_tests::{Share, Visitor};

use crate::{add_on, await_denied, await_name, await_open, await_output, open, words};

const SAMPLES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../tests/compatibility");
/// In the order in which `freeze` created them, which gives them the same addresses.
const MACHINES: [&str; 10] = [
    "admin", "member", "gateway", "laptop", "revoked", "phone", "friend", "founder", "stranger",
    "host",
];
/// The port of the service `git`, and one that the policy denies.
const PORTS: [u16; 2] = [3000, 22];

/// The machines with their state. No node runs yet.
struct Frozen {
    machines: [Machine; 10],
    /// The output of the old binaries.
    facts: Value,
    _internet: Internet,
}

impl Frozen {
    fn restore() -> Self {
        let facts = fs::read_to_string(format!("{SAMPLES}/3b3775b/facts.json")).unwrap();
        let facts: Value = facts.parse().unwrap();
        let now_s = SystemTime::now()
            .duration_since(UNIX_EPOCH)
            .unwrap()
            .as_secs();
        let offset_s = facts["unix_s"].as_i64().unwrap() + 60 - now_s as i64;
        let internet = Internet::new();
        let machines = MACHINES.map(|name| internet.public(name));
        for machine in &machines {
            let clock = OwnClock::new(machine);
            clock.set(&format!("{offset_s:+}"));
            machine.install(&clock.wrap(), &hopmesh());
            if machine.name() != "phone" {
                copy_state(&format!("3b3775b/{}", machine.name()), machine);
            }
        }
        Self {
            machines,
            facts,
            _internet: internet,
        }
    }

    fn machine(&self, name: &str) -> &Machine {
        self.machines
            .iter()
            .find(|machine| machine.name() == name)
            .unwrap()
    }

    /// Starts a node, and checks that it is the same member and has set no file aside.
    fn start(&self, name: &str) -> &Machine {
        let machine = self.machine(name);
        let up = machine.run_node(&["up"]);
        let node = json!({"id": up.id, "name": up.name, "network": up.network, "v4": up.v4.to_string(), "v6": up.v6.to_string()});
        assert_eq!(node, self.facts["nodes"][name]);
        let files = machine
            .run(&["ls", machine.state_dir().to_str().unwrap()])
            .ok();
        assert!(!files.contains("corrupt"), "{files}");
        machine
    }

    fn text(&self, fact: &str) -> &str {
        self.facts[fact].as_str().unwrap()
    }

    fn address(&self, name: &str) -> IpAddr {
        self.facts["nodes"][name]["v4"]
            .as_str()
            .unwrap()
            .parse()
            .unwrap()
    }
}

/// Git does not store the permissions, which a node checks.
fn copy_state(sample: &str, machine: &Machine) {
    let script = r#"cp -r "$0" "$1" && chmod -R u+w,go= "$1""#;
    let (from, to) = (format!("{SAMPLES}/{sample}"), machine.state_dir());
    let _ = machine
        .run(&["sh", "-c", script, &from, to.to_str().unwrap()])
        .ok();
}

#[test]
fn a_network_of_the_oldest_version_keeps_its_members_rules_routes_and_guests() {
    let frozen = Frozen::restore();
    let laptop = check_lone_laptop(&frozen);
    let office =
        "link add office type veth peer name printer\nlink set printer up\nlink set office up";
    frozen
        .machine("gateway")
        .ip(&format!("{office}\naddress add 192.168.9.1/24 dev office"));
    let [admin, member, _gateway] = ["admin", "member", "gateway"].map(|name| frozen.start(name));
    let _servers = PORTS.map(|port| Echo::start(member, port));
    let git = frozen.address("member");

    await_name(laptop, frozen.address("laptop"), "git", git);
    await_open(laptop, git, PORTS[0]);
    await_denied(laptop, git, PORTS[1]);
    await_denied(admin, git, PORTS[0]);
    await_output(admin, "resolve git --label zone=home", &git.to_string());
    laptop.await_ping([192, 168, 9, 1].into(), DEADLINE);
    laptop.await_ping(
        frozen.machine("friend").underlay4().unwrap().into(),
        DEADLINE,
    );

    let phone = Guest::up(frozen.machine("phone"), frozen.text("guest"));
    await_open(phone.machine(), git, PORTS[0]);
    await_name(admin, frozen.address("admin"), "phone", phone.addresses[0]);

    let newcomer = frozen.machine("friend");
    newcomer.refused(&["join", frozen.text("used_invite")], &["used"]);
    newcomer.join(frozen.text("invite"));
    // The invite has the tag that this needs.
    await_open(newcomer, git, PORTS[0]);

    let line = frozen.text("recovery").as_bytes();
    let _ = member
        .launch(&[], &["recovery", "use"], Some(line))
        .done(DEADLINE)
        .ok();
    await_output(member, "invite --role admin", "hopmesh1");
}

/// No other node runs, so the laptop has all of this from its own files.
fn check_lone_laptop(frozen: &Frozen) -> &Machine {
    let laptop = frozen.start("laptop");
    let outside = frozen.machine("friend").underlay4().unwrap();
    assert_eq!(
        ping(laptop, outside.into(), 1).received,
        0,
        "the kill switch is open"
    );
    assert_eq!(peer(&laptop.everybody(), "revoked")["state"], "revoked");
    let policy = laptop.hopmesh(&["policy", "show"]).ok();
    assert!(
        policy.contains(&frozen.facts["policy"].to_string()),
        "{policy}"
    );
    await_output(laptop, "route list", "192.168.9.0/24");
    await_output(laptop, "guest list", "phone");
    await_output(laptop, "record get notes/door", "open");
    laptop
}

#[test]
fn an_open_network_of_the_oldest_version_keeps_its_members_and_its_link() {
    let frozen = Frozen::restore();
    let [founder, stranger] = ["founder", "stranger"].map(|name| frozen.start(name));
    let _servers = PORTS.map(|port| Echo::start(founder, port));
    let newcomer = frozen.machine("phone");
    newcomer.join(frozen.text("open_link"));
    for machine in [stranger, newcomer] {
        await_open(machine, frozen.address("founder"), PORTS[0]);
        await_denied(machine, frozen.address("founder"), PORTS[1]);
    }
}

#[test]
fn the_add_ons_keep_the_state_of_the_oldest_version() {
    let frozen = Frozen::restore();
    let member = frozen.start("member");
    check_hub(&frozen, member);
    check_nsm(&frozen, member);
    check_work(&frozen, member);
    check_share(&frozen, member);
}

fn check_hub(frozen: &Frozen, member: &Machine) {
    let hub = Hub::start(member);
    await_output(
        member,
        "topic subscribe --count 1 garden/temperature",
        "21.5",
    );
    // It subscribes to another topic now, so the message comes from its stored session.
    let waiting = member.run(&words(
        "mosquitto_sub -C 1 -W 30 -c -i pump -q 1 -t garden/other",
    ));
    assert_eq!(waiting.ok(), "on\n");
    assert_eq!(hub.token("server"), frozen.text("token"));
}

fn check_nsm(frozen: &Frozen, member: &Machine) {
    let _nsm = Nsm::start(member);
    let _offer = add_on(member, "wire offer lab --vl3 --foreground");
    // Without its lease, this client would get the first address.
    let db = member.container("db");
    let _wire = add_on(
        member,
        &format!(
            "wire connect lab --foreground --label name=db --netns {}",
            db.namespace()
        ),
    );
    let addresses = db.run(&["ip", "address"]).ok();
    assert!(
        addresses.contains(&format!("inet {}", frozen.text("db_address"))),
        "{addresses}"
    );
    for key in ["authority", "jwt", "manager"] {
        let old = fs::read(format!("{SAMPLES}/3b3775b/member/nsm/keys/{key}")).unwrap();
        assert_eq!(
            fs::read(member.state_dir().join("nsm/keys").join(key)).unwrap(),
            old,
            "{key}"
        );
    }
}

fn check_work(frozen: &Frozen, member: &Machine) {
    let _agent = add_on(member, "work agent");
    let listed = await_output(member, "work list", "site");
    assert_eq!(listed["workloads"].as_array().unwrap().len(), 1, "{listed}");
    let site = &listed["workloads"][0];
    assert!(
        site["author"] == "member" && site["replicas"] == 2,
        "{listed}"
    );
    // Its port may have been taken, but not its secret.
    let secret = frozen
        .text("kubeconfig")
        .lines()
        .find(|line| line.contains("server:"))
        .unwrap();
    await_output(
        member,
        "work kubeconfig",
        secret.rsplit('/').next().unwrap(),
    );

    // An agent with an offer needs systemd, so unit tests of `work` read the files of this one.
    let host = frozen.machine("host");
    assert_eq!(host.run_node(&["up"]).name, "host");
}

fn check_share(frozen: &Frozen, member: &Machine) {
    let (_agent, _echo) = (Share::start(member, &[], &[]), Echo::start(member, 8000));
    let (friend, other) = (frozen.machine("friend"), frozen.machine("phone"));
    for (machine, link, reason) in [
        (other, "share_link", "used up"),
        (friend, "stopped_link", "stopped sharing"),
    ] {
        let done = open(machine, frozen.text(link)).done(DEADLINE);
        assert!(
            done.code == Some(1) && done.stderr.contains(reason),
            "{done:?}"
        );
    }
    Visitor::adopt(friend, open(friend, frozen.text("share_link"))).must_echo();

    let _server = member.start(&["/usr/bin/python3", "-c", https::SERVICE, "8080"]);
    let (gateway, url) = (member.underlay4().unwrap(), frozen.text("share_url"));
    let curl = format!(
        "curl -sL --insecure --noproxy * --connect-to ::{gateway}: -b /dev/null -d x {url}"
    );
    wait_until("the link for browsers works", DEADLINE, || {
        friend.run(&words(&curl)).stdout.find("port 8080")
    });
}

#[test]
fn state_from_before_the_oldest_version_is_refused_with_advice_that_works() {
    let machine = Lab::new().machine("a");
    copy_state("d5e9d80", &machine);
    machine.refused(
        &["up"],
        &[
            "network.state",
            "no longer supported",
            "hopmesh leave --force",
        ],
    );
    let _ = machine.hopmesh(&["leave", "--force"]).ok();
    machine.up();
}
