//! Tests of `broadcast`, and of its row in `status`.

use super::{FakeDaemon, assert_sends, status};

#[test]
fn broadcast_names_the_machines_that_do_not_take_part() {
    assert_sends::<_, api::BroadcastReply>(&["broadcast"], api::BroadcastRequest { is_on: None });
    assert_sends::<_, api::BroadcastReply>(
        &["broadcast", "off"],
        api::BroadcastRequest { is_on: Some(false) },
    );
    let older_machines = vec!["nas".to_owned()];
    let reply = api::BroadcastReply {
        is_on: true,
        takes_part: true,
        is_partial: false,
        older_machines,
        ..<_>::default()
    };
    let daemon = FakeDaemon::new().on(move |_: api::BroadcastRequest| Ok(reply.clone()));
    let out = daemon.run(&["broadcast", "on"]).out;
    assert!(
        out.starts_with("Broadcast and multicast are on.\n")
            && out.contains("older Hopmesh on nas"),
        "{out}"
    );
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
