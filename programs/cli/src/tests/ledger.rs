//! Tests of `revoke`, `approve`, `dismiss` and single tags, and of a root key that lives on paper.

use std::fs;
use std::sync::mpsc::{self, Receiver, Sender};

use tonic::Status;
use wire::RecoveryKey;

use super::{FakeDaemon, assert_sends};

fn texts(texts: &[&str]) -> Vec<String> {
    texts.iter().map(ToString::to_string).collect()
}

/// A method that answers each revocation with this machine.
pub(super) fn revokes(
    machine: api::RevokeReply,
) -> impl FnMut(api::RevokeMachinesRequest) -> Result<api::RevokeMachinesReply, Status> {
    move |_| {
        let machines = vec![machine.clone()];
        Ok(api::RevokeMachinesReply { machines })
    }
}

/// A method that records its name, and then gives this answer.
fn recorded<R, A: Clone>(
    calls: &Sender<&'static str>,
    name: &'static str,
    answer: Result<A, Status>,
) -> impl FnMut(R) -> Result<A, Status> + use<R, A> {
    let calls = calls.clone();
    move |_| {
        calls.send(name).unwrap();
        answer.clone()
    }
}

/// A daemon that answers `promote`, and the root key that each of these calls has carried.
fn borrower() -> (FakeDaemon, Receiver<Vec<String>>) {
    let (keys, received) = mpsc::channel();
    let daemon = FakeDaemon::new().on(|_: api::PromoteRequest| Ok(api::RoleReply::default()));
    (daemon.reporting(api::ROOT_KEY, keys), received)
}

fn key_file(daemon: &FakeDaemon, content: &str) -> String {
    let path = daemon.directory().join("root.key");
    fs::write(&path, content).unwrap();
    path.to_str().unwrap().to_owned()
}

#[test]
fn arguments_reach_the_daemon() {
    let revoke = api::RevokeMachinesRequest {
        machines: texts(&["b", "c"]),
        keep_invites: true,
        with_added: true,
        ..<_>::default()
    };
    let words = ["revoke", "b", "c", "--keep-invites", "--with-added"];
    assert_sends::<_, api::RevokeMachinesReply>(&words, revoke);

    let approve = api::ApproveMachinesRequest {
        machines: texts(&["b"]),
    };
    assert_sends::<_, api::ApproveMachinesReply>(&["approve", "b"], approve);
    let entry = api::ApproveEntryRequest {
        entry: "k3vq".to_owned(),
    };
    assert_sends::<_, api::ApproveEntryReply>(&["approve", "--entry", "k3vq"], entry);

    let dismiss = api::DismissRequest {
        entries: texts(&["k3vq", "a0a1"]),
        all: false,
    };
    assert_sends::<_, api::DismissReply>(&["dismiss", "k3vq", "a0a1"], dismiss);

    let tags = api::ChangeTagsRequest {
        machine: "b".to_owned(),
        add: texts(&["db", "eu"]),
        remove: texts(&["web"]),
        further_machines: vec![],
    };
    let words = ["tag", "b", "--add", "db", "--add", "eu", "--remove", "web"];
    assert_sends::<_, api::TagReply>(&words, tags);
}

#[test]
fn a_revocation_names_each_open_invite_and_each_warning_once() {
    let invite = api::InviteSummary {
        id: "k3vq7dmaaaaaaaaaaaaaaaaaaa".to_owned(),
        ..<_>::default()
    };
    let daemon = FakeDaemon::new().on(move |request: api::RevokeMachinesRequest| {
        let revoked = |node: String| api::RevokeReply {
            id: format!("{node}0"),
            node,
            keeps_key: true,
            warnings: texts(&["upgrade d"]),
            open_invites: vec![invite.clone()],
            ..<_>::default()
        };
        let machines = request.machines.into_iter().map(revoked).collect();
        Ok(api::RevokeMachinesReply { machines })
    });

    let out = daemon.run(&["revoke", "b", "c"]).out;

    let [first, second, invite, warning] = Vec::from_iter(out.lines())[..] else {
        panic!("{out}");
    };
    assert_eq!(
        [first, second],
        ["Revoked b (id b0).", "Revoked c (id c0)."]
    );
    assert!(invite.starts_with("Warning: b, c can join again"), "{out}");
    assert!(invite.contains(" invite remove k3vq7dma`"), "{out}");
    assert_eq!(warning, "Warning: upgrade d");
}

#[test]
fn a_revocation_names_the_guests_that_go_and_the_added_devices_that_stay() {
    let daemon = FakeDaemon::new().on(revokes(api::RevokeReply {
        node: "b".into(),
        guests: texts(&["phone"]),
        kept_members: texts(&["evil", "nas"]),
        ..<_>::default()
    }));

    let out = daemon.run(&["revoke", "b"]).out;

    assert!(out.contains("lose their access with it: phone."), "{out}");
    assert!(
        out.contains("b has added evil, nas. If b was stolen"),
        "{out}"
    );
}

#[test]
fn a_revocation_names_the_data_that_only_that_machine_has() {
    let loss = |owner_id: &str, value: &str| api::Record {
        name: "losses/shop/0".into(),
        owner_id: owner_id.into(),
        value: value.into(),
        ..<_>::default()
    };
    let records = vec![
        loss("b0", r#"{"text": "the orders"}"#),
        loss("b0", "no JSON"),
        loss("c0", r#"{"text": "the photos"}"#),
    ];
    let daemon = FakeDaemon::new()
        .on_stream(move |_: api::ListRecordsRequest| {
            vec![Ok(api::ListRecordsReply {
                records: records.clone(),
                is_complete: true,
            })]
        })
        .on(revokes(api::RevokeReply {
            node: "b".into(),
            id: "b0".into(),
            ..<_>::default()
        }));

    let out = daemon.run(&["revoke", "b"]).out;

    let warnings = Vec::from_iter(out.lines().skip(1));
    assert_eq!(warnings, ["Warning: with b, the network loses the orders"]);
}

#[test]
fn a_wrapped_root_key_travels_with_the_request() {
    let key = RecoveryKey::whole(&[7; 32].into()).to_line();
    let (daemon, keys) = borrower();
    let (start, end) = key.split_at(40);
    let file = key_file(&daemon, &format!("{start}\n{end}\n"));

    let done = daemon.run(&["promote", "b", "--root-key", &file]);

    assert_eq!(done.code, 0, "{done:?}");
    assert_eq!(Vec::from_iter(keys.try_iter()), [[key.to_string()]]);
}

#[test]
fn both_shares_in_a_file_travel_with_the_request() {
    let holders = ["anna", "ben", "cleo"].map(|name| name.parse().unwrap());
    let shares = RecoveryKey::shares(&[7; 32].into(), holders, &[8; 32], <_>::default());
    let lines = [0, 2].map(|at| shares[at].to_line().to_string());
    let (daemon, keys) = borrower();
    let file = key_file(&daemon, &lines.join("\n\nShare of cleo, network home:\n\n"));

    let done = daemon.run(&["promote", "b", "--root-key", &file]);

    assert_eq!(done.code, 0, "{done:?}");
    assert_eq!(Vec::from_iter(keys.try_iter()), [lines]);
}

#[test]
fn a_file_without_a_root_key_reaches_no_daemon() {
    let (daemon, calls) = borrower();
    for content in ["", "a secret of another kind"] {
        let file = key_file(&daemon, content);

        let done = daemon.run(&["promote", "b", "--root-key", &file]);

        assert!(
            done.code == 1 && !done.err.contains("another kind"),
            "{done:?}"
        );
    }
    assert_eq!(calls.try_iter().count(), 0);
}

#[test]
fn the_root_key_is_printed_before_it_is_erased() {
    let created = api::CreateRecoveryKeyReply {
        keys: vec![api::RecoveryKey {
            line: "the-key".to_owned(),
            holder: None,
        }],
    };
    let (calls, received) = mpsc::channel();
    let failed = Err::<(), _>(Status::internal("the disk has failed"));
    let daemon = FakeDaemon::new()
        .on::<api::CreateRecoveryKeyRequest, _>(recorded(&calls, "create", Ok(created)))
        .on::<api::EraseRootKeyRequest, _>(recorded(&calls, "erase", failed));

    let done = daemon.run(&["recovery", "create", "--erase"]);

    assert_eq!(Vec::from_iter(received.try_iter()), ["create", "erase"]);
    assert!(
        done.code == 1 && done.out.contains("\nthe-key\n"),
        "{done:?}"
    );
}
