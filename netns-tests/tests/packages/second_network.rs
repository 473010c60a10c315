//! Two people whose networks are both called `home`.

use netns_tests::{Booted, DEADLINE, Lab, wait_until};

use super::state::with_package;

fn await_output(system: &Booted, line: &str, expected: &str) {
    wait_until(&format!("`{line}` prints {expected}"), DEADLINE, || {
        system.run(&["sh", "-c", line]).stdout.find(expected)
    });
}

#[test]
fn a_machine_joins_the_home_of_a_friend_under_another_name() {
    let lab = Lab::new();
    let machines = ["mine", "theirs"].map(|name| lab.machine(name));
    let [mut mine, theirs] = machines.each_ref().map(with_package);
    assert!(mine.shell("hopmesh up").contains("founded a new network"));
    theirs.shell("hopmesh up");

    let invite = theirs.shell("hopmesh invite --role admin");
    let refusal = mine.shell(&format!("! hopmesh join {} 2>&1", invite.trim()));
    assert!(
        refusal.contains("`hopmesh --network friend join`"),
        "{refusal}"
    );
    mine.shell(&format!("hopmesh --network friend join {invite}"));

    let renewal = theirs.shell("hopmesh invite --replace mine");
    mine.shell(&format!(
        "echo {} | hopmesh --network friend rotate-key",
        renewal.trim()
    ));
    mine.reboot();
    await_output(
        &mine,
        "hopmesh --network friend ping theirs -c 1",
        "1 received",
    );
    for (system, name, lookup) in [
        (
            &mine,
            "theirs.friend.internal",
            "--network friend ip theirs",
        ),
        (&mine, "mine.home.internal", "--network home ip"),
        (&theirs, "mine.home.internal", "ip mine"),
    ] {
        let address = system.shell(&format!("hopmesh {lookup}"));
        await_output(system, &format!("getent ahostsv4 {name}"), address.trim());
    }

    // Those whom this machine invites get the name that the others use.
    let invite = mine.shell("hopmesh --network friend invite");
    let invite: wire::Invite = invite.trim().parse().unwrap();
    assert_eq!(invite.network_name.as_str(), "home");

    // The friend's CA could vouch for the names of this machine's own network.
    mine.shell("! hopmesh --network friend trust --export /tmp/friend.crt");
}

#[test]
fn the_way_back_from_a_mistaken_up_works_and_so_does_the_way_to_the_console() {
    let lab = Lab::new();
    let machines = ["nas", "laptop"].map(|name| lab.machine(name));
    let [nas, laptop] = machines.each_ref().map(with_package);
    nas.shell("hopmesh up");
    assert!(laptop.shell("hopmesh up").contains("leave`"));
    let invite = nas.shell("hopmesh invite");
    laptop.shell(&format!("hopmesh leave && hopmesh join {invite}"));

    let web = |variables| nas.shell(&format!("{variables} timeout 5 hopmesh web --port 8080; :"));
    let printed = web("SUDO_USER=ada");
    let command = "ssh -N -L 8080:127.0.0.1:8080 ada@nas";
    assert!(printed.contains(command), "{printed}");
    assert!(!web("DISPLAY=:0").contains("ssh"));
}
