//! Tests of `whois`: arguments, JSON and text output.

use serde_json::json;
use tonic::Status;

use super::{FakeDaemon, assert_sends};

/// A daemon that knows itself, a node with tags and services, and a guest.
fn daemon() -> FakeDaemon {
    let texts = |texts: &[&str]| texts.iter().map(ToString::to_string).collect::<Vec<_>>();
    FakeDaemon::new().on(
        move |request: api::WhoIsRequest| match request.address.as_str() {
            "10.7.0.1" => Ok(api::WhoIsReply {
                node: "a".to_owned(),
                id: "a0a1".to_owned(),
                roles: texts(&["admin"]),
                is_self: true,
                ..api::WhoIsReply::default()
            }),
            "10.7.0.2" => Ok(api::WhoIsReply {
                node: "b".to_owned(),
                id: "b0b1".to_owned(),
                roles: texts(&["member", "hop"]),
                tags: texts(&["web"]),
                services: texts(&["db", "mail"]),
                ..api::WhoIsReply::default()
            }),
            "10.7.0.3" => Ok(api::WhoIsReply {
                guest: Some("phone".to_owned()),
                host: "b".to_owned(),
                host_id: "b0b1".to_owned(),
                ..api::WhoIsReply::default()
            }),
            _ => Err(Status::not_found(
                "no machine of this network has the address",
            )),
        },
    )
}

#[test]
fn whois_shows_the_identity_of_a_machine() {
    let daemon = daemon();
    for (address, golden) in [
        (
            "10.7.0.1",
            "node   a (this machine)\nid     a0a1\nroles  admin\n",
        ),
        (
            "10.7.0.2:51724",
            "node      b\nid        b0b1\nroles     member hop\ntags      web\nservices  db mail\n",
        ),
        ("10.7.0.3", "guest    phone\nhost     b\nhost id  b0b1\n"),
    ] {
        let done = daemon.run(&["whois", address]);
        assert_eq!(
            (done.code, done.out.as_str(), done.err.as_str()),
            (0, golden, ""),
            "{address}"
        );
    }
    let done = daemon.run(&["whois", "192.0.2.1"]);
    let sentence = "hopmesh: no machine of this network has the address\n";
    assert_eq!(
        (done.code, done.out.as_str(), done.err.as_str()),
        (1, "", sentence)
    );
}

#[test]
fn json_distinguishes_a_guest_from_its_host() {
    let daemon = daemon();
    let node = json!({
        "node": "b", "id": "b0b1", "roles": ["member", "hop"], "tags": ["web"], "services": ["db", "mail"],
        "is_self": false, "guest": null, "host": null, "host_id": null, "user": null, "groups": [],
    });
    assert_eq!(daemon.run(&["whois", "10.7.0.2", "--json"]).json(), node);
    let guest = json!({
        "node": null, "id": null, "roles": [], "tags": [], "services": [],
        "is_self": false, "guest": "phone", "host": "b", "host_id": "b0b1", "user": null, "groups": [],
    });
    assert_eq!(daemon.run(&["whois", "10.7.0.3", "--json"]).json(), guest);
}

#[test]
fn the_port_of_an_address_is_sent_separately() {
    for (word, address, port) in [
        ("fd12::9", "fd12::9", 0),
        ("[fd12::9]:443", "fd12::9", 443),
        ("[::ffff:10.7.0.2]:1", "::ffff:10.7.0.2", 1),
    ] {
        let request = api::WhoIsRequest {
            address: address.to_owned(),
            port,
            ..Default::default()
        };
        assert_sends::<_, api::WhoIsReply>(&["whois", word], request);
    }
}
