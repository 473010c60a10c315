//! Tests of `broadcast`, and of its row in `status`.

use super::{FakeDaemon, assert_sends, status};

#[test]
fn broadcast_is_switched_and_shown() {
    assert_sends::<_, api::BroadcastReply>(&["broadcast"], api::BroadcastRequest { is_on: None });
    assert_sends::<_, api::BroadcastReply>(
        &["broadcast", "off"],
        api::BroadcastRequest { is_on: Some(false) },
    );
    let reply = api::BroadcastReply {
        is_on: true,
        takes_part: true,
        is_partial: false,
        ..<_>::default()
    };
    let daemon = FakeDaemon::new().on(move |_: api::BroadcastRequest| Ok(reply.clone()));
    let out = daemon.run(&["broadcast", "on"]).out;
    assert_eq!(out, "Broadcast and multicast are on.\n");
}

#[test]
fn status_shows_that_this_machine_refuses_broadcast() {
    let mut reply = status();
    reply.network.as_mut().unwrap().is_broadcast_on = true;
    let daemon = FakeDaemon::new().on(move |_: api::StatusRequest| Ok(reply.clone()));
    let out = daemon.run(&["status"]).out;
    assert!(
        out.contains("on, but this machine does not take part"),
        "{out}"
    );
}
