//! An admin is demoted by a founder that has not received its latest decisions. They become void,
//! and none of them is undone in silence.

use netns_tests::{DEADLINE, Lab, Machine, Up, await_output, peer, ping, wait_until};

/// A founder, which is off, and the admin `deputy` and the member `nas`, which run.
fn without_founder(lab: &Lab, others: &[&Machine]) -> ([Machine; 3], Up) {
    let [founder, deputy, nas] = ["founder", "deputy", "nas"].map(|name| lab.machine(name));
    founder.up();
    deputy.join(&founder.invite(&["--role", "admin"]));
    let server = nas.join(&founder.invite(&[]));
    for other in others {
        other.join(&founder.invite(&[]));
    }

    for machine in [&deputy].iter().chain(others) {
        machine.await_ping(server.v4.into(), DEADLINE);
        await_output(&deputy, "machines", machine.name());
    }
    founder.stop();
    ([founder, deputy, nas], server)
}

/// Starts the founder without a connection, demotes the deputy, and then connects the founder.
fn demote_offline(founder: &Machine) {
    founder.unplug();
    founder.up();
    founder.json(&["demote", "deputy"]);
    founder.plug();
}

fn await_no_problem(machine: &Machine, words: &str) {
    let what = format!("{} no longer reports {words:?}", machine.name());
    wait_until(&what, DEADLINE, || {
        let problems = machine.problems();
        problems.iter().all(|it| !it.contains(words)).then_some(())
    });
}

#[test]
fn a_void_admission_waits_for_approval() {
    let lab = Lab::new();
    let ([founder, deputy, nas], server) = without_founder(&lab, &[]);
    let visitor = lab.machine("visitor");
    let joined = visitor.join(&deputy.invite(&[]));
    visitor.await_ping(server.v4.into(), DEADLINE);

    demote_offline(&founder);

    let problem = founder.await_problem("visitor");
    assert!(problem.contains("hopmesh approve"), "{problem}");
    visitor.await_problem("hopmesh approve");
    wait_until("nas refuses the visitor", DEADLINE, || {
        (ping(&nas, joined.v4.into(), 1).received == 0).then_some(())
    });
    deputy.refused(&["approve", "visitor"], &["admin"]);

    founder.json(&["approve", "visitor"]);

    nas.await_ping(joined.v4.into(), 2 * DEADLINE);
    await_no_problem(&founder, "visitor");
    await_no_problem(&visitor, "hopmesh approve");
}

/// The deputy revokes `stolen`, and the revocation becomes void after `nas` has applied it.
fn void_revocation(lab: &Lab) -> ([Machine; 4], Up) {
    let stolen = lab.machine("stolen");
    let ([founder, deputy, nas], server) = without_founder(lab, &[&stolen]);
    stolen.stop();
    deputy.json(&["revoke", "stolen"]);
    await_revocation(&nas);

    demote_offline(&founder);

    let problem = founder.await_problem("revoked stolen");
    assert!(problem.contains("hopmesh dismiss"), "{problem}");
    nas.await_problem("revoked stolen");
    ([founder, deputy, nas, stolen], server)
}

fn await_revocation(machine: &Machine) {
    let what = format!("{} has stolen as revoked", machine.name());
    wait_until(&what, DEADLINE, || {
        (peer(&machine.everybody(), "stolen")["state"] == "revoked").then_some(())
    });
}

#[test]
fn a_void_revocation_is_held_until_an_admin_dismisses_it() {
    let lab = Lab::new();
    let ([founder, _deputy, nas, stolen], server) = void_revocation(&lab);

    nas.stop();
    nas.up();
    stolen.up();
    let answers = ping(&stolen, server.v4.into(), 4).received;
    assert_eq!(answers, 0, "the hold must survive a restart");

    founder.json(&["dismiss", "--all"]);

    stolen.await_ping(server.v4.into(), 2 * DEADLINE);
    await_no_problem(&founder, "stolen");
    await_no_problem(&nas, "stolen");
}

#[test]
fn a_void_revocation_is_settled_by_revoking_again() {
    let lab = Lab::new();
    let ([founder, _deputy, nas, _stolen], _) = void_revocation(&lab);

    founder.json(&["revoke", "stolen"]);

    for machine in [&founder, &nas] {
        await_no_problem(machine, "stolen");
        await_revocation(machine);
    }
}
