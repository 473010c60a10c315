//! The add-on starts with the frozen state of every version, and keeps its meaning.

use netns_tests::frozen::{Frozen, VERSIONS};
use netns_tests::{DEADLINE, Echo, wait_until, words};
use share_netns_tests::open_without_dht;
use share_netns_tests::{Share, Visitor, https};

#[test]
fn links_of_every_version_stay_valid() {
    VERSIONS.into_iter().for_each(check_state);
}

fn check_state(version: &str) {
    let frozen = Frozen::restore(version);
    let member = frozen.start("member");

    let (_agent, _echo) = (Share::start(member, &[], &[]), Echo::start(member, 8000));
    let (friend, other) = (frozen.machine("friend"), frozen.machine("phone"));
    for (machine, link, reason) in [
        (other, "share_link", "used up"),
        (friend, "stopped_link", "stopped sharing"),
    ] {
        let done = open_without_dht(machine, frozen.text(link)).done(DEADLINE);
        assert!(
            done.code == Some(1) && done.stderr.contains(reason),
            "{done:?}"
        );
    }
    Visitor::adopt(friend, open_without_dht(friend, frozen.text("share_link"))).must_echo();

    let _server = member.start(&["/usr/bin/python3", "-c", https::SERVICE, "8080"]);
    let gateway = member.underlay4().expect("the member has an IPv4 address");
    let url = frozen.text("share_url");
    let curl = format!(
        "curl -sL --insecure --noproxy * --connect-to ::{gateway}: -b /dev/null -d x {url}"
    );
    wait_until("the link for browsers works", DEADLINE, || {
        friend.run(&words(&curl)).stdout.find("port 8080")
    });
}
