//! Tests of `guest`: the requests to the daemon, and the JSON and text output.

use std::sync::mpsc;

use boringtun::x25519::{PublicKey, StaticSecret};
use data_encoding::BASE64;
use serde_json::json;
use tonic::Status;

use super::{FakeDaemon, hopmesh};

fn phone() -> api::Guest {
    api::Guest {
        name: "phone".to_owned(),
        host: "a".to_owned(),
        addresses: vec!["10.7.255.224".to_owned(), "fd12::9".to_owned()],
        public_key: vec![5; 32],
        is_local: true,
        remote: Some("198.51.100.7:51820".to_owned()),
        last_handshake_s: Some(61.5),
        rx_bytes: 1_250_000,
        tx_bytes: 812,
    }
}

fn others() -> api::Guest {
    api::Guest {
        name: "tablet".to_owned(),
        host: "nas".to_owned(),
        addresses: vec!["fd12::a".to_owned()],
        public_key: vec![6; 32],
        ..api::Guest::default()
    }
}

fn added(public_key: Vec<u8>) -> api::AddGuestReply {
    api::AddGuestReply {
        guest: Some(api::Guest {
            public_key,
            is_local: true,
            ..phone()
        }),
        host_public_key: vec![7; 32],
        endpoints: vec!["198.51.100.1:41820".to_owned()],
        allowed_ips: vec!["10.7.0.0/16".to_owned(), "fd12::/48".to_owned()],
        dns: vec!["10.7.0.1".to_owned()],
        domain: "home.internal".to_owned(),
        mtu: 1280,
        ..<_>::default()
    }
}

/// A daemon that accepts every guest, with a channel of the received requests.
fn daemon() -> (FakeDaemon, mpsc::Receiver<api::AddGuestRequest>) {
    let (sender, asked) = mpsc::channel();
    let daemon = FakeDaemon::new().on(move |request: api::AddGuestRequest| {
        sender.send(request.clone()).unwrap();
        Ok(added(request.public_key))
    });
    (daemon, asked)
}

#[test]
fn a_guest_can_route_all_traffic_through_its_host() {
    let daemon = FakeDaemon::new().on(|guest: api::AddGuestRequest| {
        assert_eq!(guest.full_tunnel, guest.name == "full");
        Ok(added(guest.public_key))
    });
    assert_eq!(
        daemon.run(&["guest", "add", "full", "--full-tunnel"]).code,
        0
    );
    assert_eq!(daemon.run(&["guest", "add", "phone"]).code, 0);
}

#[test]
fn the_endpoint_can_be_a_dns_name() {
    let (daemon, asked) = daemon();
    let done = daemon.run(&["guest", "add", "phone", "--endpoint", "Home.Example:41820"]);
    assert_eq!(done.code, 0);
    let endpoint = asked.recv().unwrap().endpoint;
    assert_eq!(endpoint.as_deref(), Some("home.example:41820"));
    let refused = daemon.run(&["guest", "add", "phone", "--endpoint", "home.example"]);
    assert!(
        refused.err.contains("a host with a port"),
        "{}",
        refused.err
    );
}

#[test]
fn generates_a_key_pair_and_prints_the_private_key_once() {
    let (daemon, asked) = daemon();
    let done = daemon.run(&["guest", "add", "Phone"]);
    assert_eq!((done.code, done.err.as_str()), (0, ""));
    let request = asked.recv().unwrap();
    assert_eq!((request.name.as_str(), request.address), ("phone", None));
    let secret = done
        .out
        .lines()
        .find_map(|line| line.strip_prefix("PrivateKey = "))
        .unwrap();
    let secret: [u8; 32] = BASE64
        .decode(secret.as_bytes())
        .unwrap()
        .try_into()
        .unwrap();
    assert_eq!(
        PublicKey::from(&StaticSecret::from(secret)).to_bytes(),
        *request.public_key,
        "the private key must match the public key"
    );
    let code: Vec<&str> = done.out.lines().filter(|line| line.contains('█')).collect();
    assert!(
        code.len() > 20 && code.iter().all(|line| line.starts_with("# ")),
        "{}",
        done.out
    );
    assert!(
        code.iter().all(|line| line.chars().count() <= 80),
        "the QR code must fit a terminal"
    );
    let other = daemon.run(&["guest", "add", "phone"]);
    assert_ne!(
        asked.recv().unwrap().public_key,
        request.public_key,
        "each guest must get its own key: {}",
        other.out
    );
}

#[test]
fn no_private_key_is_printed_for_a_given_public_key() {
    let (daemon, asked) = daemon();
    let key = BASE64.encode(&[5; 32]);
    let done = daemon.run(&[
        "guest",
        "add",
        "phone",
        "--public-key",
        &key,
        "--address",
        "10.7.0.9",
    ]);
    let request = asked.recv().unwrap();
    assert_eq!(
        (request.public_key, request.address),
        (vec![5; 32], Some("10.7.0.9".to_owned()))
    );
    assert!(
        done.out
            .contains("\n# PrivateKey = the private key of this guest\n"),
        "{}",
        done.out
    );
    assert!(
        !done.out.contains('█'),
        "an incomplete configuration must not have a QR code"
    );
    for wrong in ["x", "BQUFBQ==", &BASE64.encode(&[5; 33])] {
        let done = hopmesh(&["guest", "add", "phone", "--public-key", wrong]);
        assert_eq!(done.code, 2);
        assert!(
            done.err.contains("the output of `wg pubkey`"),
            "{}",
            done.err
        );
    }
}

#[test]
fn only_a_code_that_can_work_is_printed() {
    let blocked = api::Notice {
        code: "guest-blocked".to_owned(),
        ..<_>::default()
    };
    let home = Some("192.168.1.5:41820".to_owned());
    for (home_endpoint, warning_details, codes) in [
        (None, vec![], 1),
        (home.clone(), vec![], 2),
        (home, vec![blocked], 0),
    ] {
        let reply = api::AddGuestReply {
            home_endpoint,
            warning_details,
            ..added(vec![])
        };
        let daemon = FakeDaemon::new().on(move |_: api::RenewGuestRequest| Ok(reply.clone()));
        let out = daemon.run(&["guest", "renew", "phone"]).out;
        let parts = out.split("\n\n");
        assert_eq!(parts.filter(|it| it.contains('█')).count(), codes, "{out}");
        assert_eq!(out.matches("\nEndpoint = ").count(), 1, "{out}");
    }
}

#[test]
fn json_has_the_whole_configuration_in_one_field() {
    let (daemon, _asked) = daemon();
    let json = daemon.run(&["guest", "add", "phone", "--json"]).json();
    assert_eq!(
        json["guest"]["addresses"],
        json!(["10.7.255.224", "fd12::9"])
    );
    assert!(
        json["configuration"]
            .as_str()
            .unwrap()
            .starts_with("[Interface]\nPrivateKey = ")
    );
    assert_eq!(
        (&json["endpoints"], &json["warning"]),
        (&json!(["198.51.100.1:41820"]), &json!(null))
    );
}

#[test]
fn guests_are_listed_and_follow_their_hosts_in_peers() {
    let guests = || vec![phone(), others()];
    let daemon = FakeDaemon::new()
        .on(move |_: api::ListGuestsRequest| Ok(api::ListGuestsReply { guests: guests() }))
        .on(move |request: api::StatusRequest| {
            assert!(!request.former_members);
            Ok(api::StatusReply {
                guests: guests(),
                ..api::StatusReply::default()
            })
        });
    let table = "GUEST   ADDRESS       HOST  LAST HANDSHAKE\n\
        phone   10.7.255.224  a     1 min 1 s ago\n\
        tablet  fd12::a       nas   -\n";
    let wide = daemon.run(&["guest", "list", "--wide"]).out;
    assert!(
        wide.contains("ago   198.51.100.7:51820  1.2 MB    812 B  fd12::9\n"),
        "{wide}"
    );
    assert_eq!(daemon.run(&["guest", "list"]).out, table);
    assert_eq!(daemon.run(&["peers"]).out, format!("\n{table}"));
    let status = daemon.run(&["status"]).out;
    assert!(
        status.contains("guests  1 on this machine, 1 connected; 1 on others\n"),
        "{status}"
    );
    let golden = json!([
        { "name": "phone", "host": "a", "addresses": ["10.7.255.224", "fd12::9"],
          "public_key": BASE64.encode(&[5; 32]), "is_local": true,
          "remote": "198.51.100.7:51820", "last_handshake_s": 61.5, "rx_bytes": 1_250_000, "tx_bytes": 812 },
        { "name": "tablet", "host": "nas", "addresses": ["fd12::a"], "public_key": BASE64.encode(&[6; 32]),
          "is_local": false, "remote": null, "last_handshake_s": null, "rx_bytes": 0, "tx_bytes": 0 },
    ]);
    for words in [["guest", "list"], ["peers", "--json"], ["status", "--json"]] {
        assert_eq!(
            daemon
                .run(&[&words[..], &["--json"][..usize::from(words[1] == "list")]].concat())
                .json()["guests"],
            golden
        );
    }
}

#[test]
fn guest_remove_succeeds_or_names_the_guests_host() {
    let daemon = FakeDaemon::new().on(|api::RemoveGuestRequest { name }| match name.as_str() {
        "phone" => Ok(api::RemoveGuestReply {
            name,
            warnings: vec![],
            warning_details: vec![],
        }),
        _ => Err(Status::not_found(
            "tablet is a guest of nas: remove it there",
        )),
    });
    assert_eq!(
        daemon.run(&["guest", "remove", "phone"]).out,
        "Removed guest phone.\n"
    );
    let json = daemon.run(&["guest", "remove", "phone", "--json"]).json();
    assert_eq!(
        json,
        json!({ "ok": true, "name": "phone", "warnings": [],
            "warning_details": [] })
    );
    let done = daemon.run(&["guest", "remove", "tablet"]);
    assert_eq!(
        (done.code, done.err.as_str()),
        (1, "hopmesh: tablet is a guest of nas: remove it there\n")
    );
}
