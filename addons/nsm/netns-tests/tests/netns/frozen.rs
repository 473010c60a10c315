//! The add-on starts with the frozen state of every version, and keeps its meaning.

use std::fs;

use netns_tests::frozen::{Frozen, SAMPLES, VERSIONS};
use netns_tests::{AddOn, words};
use nsm_netns_tests::Nsm;

#[test]
fn leases_and_keys_of_every_version_stay_valid() {
    VERSIONS.into_iter().for_each(check_state);
}

fn check_state(version: &str) {
    let frozen = Frozen::restore(version);
    let member = frozen.start("member");

    let start = |line: &str| AddOn::start(member, &[], &words(line));
    let _nsm = Nsm::start(member);
    let _offer = start("wire offer lab --vl3 --foreground");
    // Without its lease, this client would get the first address.
    let db = member.container("db");
    let _wire = start(&format!(
        "wire connect lab --foreground --label name=db --netns {}",
        db.namespace()
    ));
    let addresses = db.run(&["ip", "address"]).ok();
    assert!(
        addresses.contains(&format!("inet {}", frozen.text("db_address"))),
        "{addresses}"
    );
    for key in ["authority", "jwt", "manager"] {
        let old = fs::read(format!("{SAMPLES}/{version}/member/nsm/keys/{key}"))
            .expect("the sample has this key");
        assert_eq!(
            fs::read(member.state_dir().join("nsm/keys").join(key)).expect("the key is kept"),
            old,
            "{key}"
        );
    }
}
