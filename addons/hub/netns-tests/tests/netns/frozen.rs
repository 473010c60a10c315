//! The add-on starts with the frozen state of every version, and keeps its meaning.

use hub_netns_tests::Hub;
use netns_tests::frozen::{Frozen, VERSIONS};
use netns_tests::{await_output, words};

#[test]
fn retained_messages_sessions_and_tokens_of_every_version_stay_valid() {
    VERSIONS.into_iter().for_each(check_state);
}

fn check_state(version: &str) {
    let frozen = Frozen::restore(version);
    let member = frozen.start("member");

    let hub = Hub::start(member);
    await_output(
        member,
        "topic subscribe --count 1 garden/temperature",
        "21.5",
    );
    // It subscribes to another topic now, so the message comes from its stored session.
    let waiting = member.run(&words(
        "mosquitto_sub -C 1 -W 30 -c -i pump -q 1 -t garden/other",
    ));
    assert_eq!(waiting.ok(), "on\n");
    assert_eq!(hub.token("server"), frozen.text("token"));
}
