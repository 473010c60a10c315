//! The add-on starts with the frozen state of every version, and keeps its meaning.

use netns_tests::frozen::{Frozen, VERSIONS};
use netns_tests::{AddOn, await_output, words};

#[test]
fn workloads_and_kubeconfigs_of_every_version_stay_valid() {
    VERSIONS.into_iter().for_each(check_state);
}

fn check_state(version: &str) {
    let frozen = Frozen::restore(version);
    let member = frozen.start("member");

    let _agent = AddOn::start(member, &[], &words("work agent"));
    let listed = await_output(member, "work list", "site");
    let count = listed["workloads"].as_array().map(Vec::len);
    assert_eq!(count, Some(1), "{listed}");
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
        .and_then(|line| line.rsplit('/').next())
        .expect("the sample names its server");
    await_output(member, "work kubeconfig", secret);

    // An agent with an offer needs systemd, so unit tests of `work` read the files of this one.
    let host = frozen.machine("host");
    assert_eq!(host.run_node(&["up"]).name, "host");
}
