//! Invites for several machines, and invites whose machine is off.

use netns_tests::{DEADLINE, Lab, Machine, wait_until};
use serde_json::Value;

fn invites(machine: &Machine) -> Vec<Value> {
    machine.json(&["invite", "list", "--all"])["invites"]
        .as_array()
        .cloned()
        .unwrap_or_default()
}

fn is_provisional(machine: &Machine) -> bool {
    machine.status()["node"]["roles"]
        .as_array()
        .is_some_and(|roles| roles.contains(&"provisional".into()))
}

#[test]
fn a_member_admits_a_machine_while_the_admin_is_off() {
    let lab = Lab::new();
    let (a, founder, b, member) = lab.pair();
    let [c, d] = ["c", "d"].map(|name| lab.machine(name));
    let made = a.json(&["invite", "--uses", "2"]);
    let invite = made["invite"]
        .as_str()
        .expect("the reply must have an invite");
    let listed = |machine| {
        invites(machine)
            .into_iter()
            .find(|listed| listed["id"] == made["id"])
    };
    wait_until("the member has the invite", DEADLINE, || listed(&b));
    a.stop();

    c.join(invite);
    assert!(is_provisional(&c));
    c.must_ping(member.v4.into());
    a.up();
    wait_until("the admin has confirmed the machine", DEADLINE, || {
        (!is_provisional(&c)).then_some(())
    });
    c.must_ping(founder.v4.into());

    b.refused(&["invite", "remove", invite], &["admin"]);
    let cancelled = a.json(&["invite", "remove", invite]);
    assert_eq!(cancelled["invite"]["machines"], serde_json::json!(["c"]));
    wait_until("the member has the cancellation", DEADLINE, || {
        listed(&b).filter(|it| it["state"] == "cancelled")
    });
    d.refused(&["join", invite], &["cancelled"]);
}

mod long {
    use super::*;
    use std::collections::BTreeSet;

    #[test]
    fn fifty_machines_join_at_once_with_one_invite() {
        let lab = Lab::new();
        let a = lab.machine("a");
        let founder = a.up();
        let fleet: Vec<Machine> = (0..50)
            .map(|number| lab.machine(&format!("m{number}")))
            .collect();
        let invite = a.invite(&["--uses", "50"]);
        // All machines have the same host name, and so ask for the same name.
        // They share our CPUs, so those that have joined would starve the issuer while they connect
        // to each other.
        let join =
            |machine: &Machine| machine.launch(&["nice", "-n", "10"], &["join", &invite], None);
        let joining: Vec<_> = fleet.iter().map(join).collect();
        let joined: Vec<_> = fleet
            .iter()
            .zip(joining)
            .map(|(machine, process)| machine.adopt(process))
            .collect();
        assert_eq!(
            joined.iter().map(|up| up.v4).collect::<BTreeSet<_>>().len(),
            fleet.len()
        );
        let names: BTreeSet<String> = fleet
            .iter()
            .map(|it| it.status()["node"]["name"].to_string())
            .collect();
        assert_eq!(names.len(), fleet.len());
        fleet
            .iter()
            .for_each(|machine| machine.must_ping(founder.v4.into()));
        lab.machine("late").refused(&["join", &invite], &["used"]);
    }
}
