//! The binaries under test start with the frozen state of earlier versions, and keep its meaning.

use netns_tests::frozen::{Frozen, VERSION_0_1, VERSION_0_2, VERSION_0_3, copy_state};
use netns_tests::{
    DEADLINE, Echo, Guest, Lab, Machine, await_output, peer, ping, wait_until, words,
};
use serde_json::Value;

use crate::{await_denied, await_name, await_open};

/// The port of the service `git`, and one that the policy denies.
const PORTS: [u16; 2] = [3000, 22];

#[test]
fn a_network_of_version_0_1_keeps_its_members_rules_routes_and_guests() {
    check_private_network(VERSION_0_1);
}

#[test]
fn a_network_of_version_0_2_keeps_its_members_rules_routes_and_guests() {
    check_private_network(VERSION_0_2);
}

#[test]
fn a_network_of_version_0_3_keeps_its_members_rules_routes_and_guests() {
    check_private_network(VERSION_0_3);
}

fn check_private_network(version: &str) {
    let frozen = Frozen::restore(version);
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
    await_output(
        admin,
        "services resolve git --label zone=home",
        &git.to_string(),
    );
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
fn the_log_keeps_the_events_from_before_the_ledger() {
    for version in [VERSION_0_1, VERSION_0_2] {
        let frozen = Frozen::restore(version);
        let events = |machine: &Machine| {
            let log = machine.json(&words("log -n 0"));
            let events = log["events"].as_array().unwrap().iter();
            let earlier = events.filter(|event| event["entry_id"].is_null());
            let line = |it: &Value| {
                format!(
                    "{} {}",
                    it["by"].as_str().unwrap(),
                    it["text"].as_str().unwrap()
                )
            };
            Vec::from_iter(earlier.map(line))
        };

        let member = frozen.start("member");
        let converted = events(member);
        println!("{converted:#?}");
        assert_eq!(converted[0], "admin created the network");
        for event in [
            "admin admitted laptop",
            "admin tagged laptop with staff",
            "admin approved the route 192.168.9.0/24 via gateway",
            "admin revoked revoked",
            "admin rotated the network key",
        ] {
            let count = converted.iter().filter(|it| it.starts_with(event)).count();
            assert_eq!(count, 1, "{event}");
        }

        assert!(
            converted
                .iter()
                .any(|it| it.starts_with("admin changed the access policy"))
        );

        let [admin, ..] = ["admin", "gateway", "laptop"].map(|name| frozen.start(name));
        await_output(member, "log -n 0", "completed the upgrade");
        member.stop();
        assert_eq!(events(frozen.start("member")), converted);
        assert_eq!(events(admin), converted);
    }
}

#[test]
fn a_revocation_that_only_a_member_knows_reaches_the_admin() {
    let frozen = Frozen::restore(VERSION_0_2);
    let records = |name| frozen.machine(name).state_dir().join("records.state");
    std::fs::copy(records("revoked"), records("admin")).unwrap();

    let [admin, _revoked] = ["admin", "revoked"].map(|name| frozen.start(name));
    let await_state = |state: &str| {
        wait_until(&format!("the machine is {state}"), DEADLINE, || {
            (peer(&admin.everybody(), "revoked")["state"] == state).then_some(())
        });
    };
    await_state("connected");

    frozen.start("member");
    await_state("revoked");
    await_output(admin, "log -n 0", "took over the removal of revoked");
}

#[test]
fn an_open_network_of_version_0_1_keeps_its_members_and_its_link() {
    check_open_network(VERSION_0_1);
}

#[test]
fn an_open_network_of_version_0_2_keeps_its_members_and_its_link() {
    check_open_network(VERSION_0_2);
}

#[test]
fn an_open_network_of_version_0_3_keeps_its_members_and_its_link() {
    check_open_network(VERSION_0_3);
}

fn check_open_network(version: &str) {
    let frozen = Frozen::restore(version);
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
fn a_company_of_version_0_3_keeps_its_users_groups_and_single_sign_on() {
    let frozen = Frozen::restore(VERSION_0_3);
    let admin = frozen.start("company");

    for (command, answer) in frozen.facts["company"].as_object().unwrap() {
        assert_repeats(&admin.json(&words(command)), answer, command);
    }
}

/// Compares an answer with a frozen one. It may have new fields.
fn assert_repeats(answer: &Value, frozen: &Value, path: &str) {
    // These depend on the time, and on the machine's addresses.
    let varies = |name: &str| ["login_left_s", "link"].contains(&name);

    match (answer, frozen) {
        (Value::Object(_), Value::Object(fields)) => {
            for (name, field) in fields.iter().filter(|(name, _)| !varies(name)) {
                assert_repeats(&answer[name], field, &format!("{path}: {name}"));
            }
        }
        (Value::Array(items), Value::Array(frozen)) if items.len() == frozen.len() => {
            for (item, frozen) in items.iter().zip(frozen) {
                assert_repeats(item, frozen, path);
            }
        }
        _ => assert_eq!(answer, frozen, "{path}"),
    }
}

#[test]
fn state_from_before_version_0_1_is_refused_with_advice_that_works() {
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
