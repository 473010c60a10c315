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

#[test]
fn an_entry_that_fits_only_in_part_is_not_stored_and_earlier_ones_stay() {
    /// More entries than fit in the rest of a block.
    const ENTRIES_MAX: usize = 1000;
    let lab = Lab::new();
    let a = lab.machine("a");
    let disk = OwnDisk::new(&a);
    a.install(&disk.wrap(), &hopmesh());
    a.up();
    a.json(&words("tag a --add first"));
    disk.fill_blocks(&a);

    // Each turn adds or removes the tag.
    let fails = |turn: &usize| {
        let option = ["--add", "--remove"][turn % 2];
        a.hopmesh(&["tag", "a", option, "second"]).code != Some(0)
    };
    let acknowledged = (0..ENTRIES_MAX).find(fails).expect("the block must fill");
    let before = a.json(&words("log -n 0"));

    a.kill();
    disk.make_room(&a);
    a.up();
    assert_eq!(a.json(&words("log -n 0")), before);
    let tags = a.json(&words("machines show a"))["tags"].take();
    assert_eq!(
        tags,
        serde_json::json!(["first", "second"][..=acknowledged % 2])
    );
}
