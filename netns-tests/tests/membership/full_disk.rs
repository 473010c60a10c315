//! A command whose entry cannot be stored fails, and changes nothing.

use netns_tests::{DEADLINE, Lab, Machine, OwnDisk, await_output, hopmesh, wait_until, words};

#[test]
fn a_decision_on_a_full_disk_fails_and_reaches_no_machine() {
    let lab = Lab::new();
    let [a, b] = ["a", "b"].map(|name| lab.machine(name));
    let disk = OwnDisk::new(&a);
    a.install(&disk.wrap(), &hopmesh());
    a.up();
    let member = b.join(&a.invite(&[]));
    a.must_ping(member.v4.into());
    let events = |machine: &Machine| machine.json(&words("log -n 0"))["events"].take();
    let before = events(&a);

    disk.fill(&a);

    for line in [
        "tag b --add lost",
        "rename b other",
        "promote b",
        "revoke b",
    ] {
        a.refused(&words(line), &["no space is left", "free some"]);
    }
    assert_eq!(events(&a), before);
    a.must_ping(member.v4.into());

    disk.make_room(&a);

    // The failed decisions must not arrive with a later one.
    await_output(&a, "tag b --add kept", "kept");
    let own = await_output(&b, "machines show b", "kept");
    assert_eq!(own["tags"], serde_json::json!(["kept"]));
    assert_eq!(own["roles"][0], "member");
    wait_until("both have the same log", DEADLINE, || {
        (events(&a) == events(&b)).then_some(())
    });
}
