//! An ephemeral machine is a member only while it runs.

use netns_tests::{DEADLINE, Lab, Machine, wait_until};

fn await_disappearance(observer: &Machine) {
    wait_until("the ephemeral machine has disappeared", DEADLINE, || {
        observer.status()["peers"]
            .as_array()?
            .is_empty()
            .then_some(())
    });
}

#[test]
fn an_ephemeral_machine_disappears_when_it_stops_and_can_return() {
    let lab = Lab::new();
    let a = lab.machine("a");
    let b = lab.machine("b");
    let founder = a.up();
    a.refused(
        &["invite", "--ephemeral", "--role", "admin"],
        &["cannot be an admin"],
    );
    let runner = b.join(&a.invite(&["--ephemeral"]));
    b.must_ping(founder.v4.into());
    b.stop();
    await_disappearance(&a);

    assert_eq!(b.up().v4, runner.v4);
    b.must_ping(founder.v4.into());
    b.json(&["leave"]);
    await_disappearance(&a);
    assert_eq!(
        a.status()["network"]["epoch"],
        1,
        "the network key must stay the same"
    );
}
