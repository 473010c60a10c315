//! The add-on starts with the frozen state of the oldest supported version, and keeps its meaning.

use std::fs;

use netns_tests::frozen::{Frozen, SAMPLES};
use netns_tests::{AddOn, words};
use nsm_netns_tests::Nsm;

#[test]
fn leases_and_keys_of_the_oldest_version_stay_valid() {
    let frozen = Frozen::restore();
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
        let old = fs::read(format!("{SAMPLES}/3b3775b/member/nsm/keys/{key}")).unwrap();
        assert_eq!(
            fs::read(member.state_dir().join("nsm/keys").join(key)).unwrap(),
            old,
            "{key}"
        );
    }
}
