//! Tests of `machines`, `promote`, `demote`, and of commands that concern the guests of other
//! machines.

use super::screens::assert_snapshot;
use super::{FakeDaemon, assert_sends};

fn texts(texts: &[&str]) -> Vec<String> {
    texts.iter().map(ToString::to_string).collect()
}

fn machines() -> Vec<api::Machine> {
    let machine = |name: &str, last: u8, roles: &[&str], system: &str| api::Machine {
        name: name.to_owned(),
        addresses: vec![
            format!("10.7.0.{last}"),
            format!("fd12:3456:789a:7c3f:19b2:ee01:a2b3:{last}"),
        ],
        roles: texts(roles),
        is_online: Some(true),
        system: system.to_owned(),
        version: if system.is_empty() { "" } else { "0.1.0" }.to_owned(),
        ..api::Machine::default()
    };
    let laptop = api::Machine {
        id: "rkeohxlubhyzl7ks3mwtzos5olfgocn7dwkbeg7toseadnapn5oa".to_owned(),
        is_online: Some(false),
        last_seen_s: Some(11_000.0),
        last_seen_unix: Some(1_800_000_000),
        joined_unix: Some(1_790_000_000),
        signed_by: "desk".to_owned(),
        tags: texts(&["staff"]),
        ..machine("laptop", 2, &["member"], "Ubuntu 24.04")
    };
    vec![
        machine("desk", 1, &["admin"], "Debian 12"),
        api::Machine {
            revision: Some(9),
            ..machine("nas", 3, &["member"], "")
        },
        api::Machine {
            is_online: None,
            host: "nas".to_owned(),
            ..machine("phone", 224, &["guest"], "")
        },
        machine("runner-7", 9, &["member", "ephemeral"], "Alpine\x1b 3.20"),
        laptop,
    ]
}

#[test]
fn machines_fit_80_columns() {
    let reply = api::ListMachinesReply {
        machines: machines(),
    };
    let daemon = FakeDaemon::new().on(move |_: api::ListMachinesRequest| Ok(reply.clone()));
    assert_snapshot("machines", &daemon.run(&["machines"]).out);
    assert_snapshot(
        "machines-show",
        &daemon.run(&["machines", "show", "laptop"]).out,
    );
    assert_eq!(
        daemon.run(&["machines", "--json"]).json()["machines"][4]["last_seen_unix"],
        1_800_000_000
    );
}

#[test]
fn commands_name_their_machine() {
    let node = || "b".to_owned();
    assert_sends::<_, api::ListMachinesReply>(
        &["machines", "show", "b"],
        api::ListMachinesRequest {
            machine: Some(node()),
            is_names_only: false,
        },
    );
    assert_sends::<_, api::RoleReply>(&["promote", "b"], api::PromoteRequest { node: node() });
    let rename = api::RenameRequest {
        name: "nas".to_owned(),
        node: Some(node()),
    };
    assert_sends::<_, api::RenameReply>(&["rename", "b", "nas"], rename.clone());
    assert_sends::<_, api::RenameReply>(&["rename", "b", "nas"], rename);
}

#[test]
fn changes_print_their_warnings() {
    let warnings = || texts(&["upgrade c"]);
    let demote = move |api::DemoteRequest { node }| {
        let kept_members = texts(&["d", "e"]);
        Ok(api::RoleReply {
            node,
            id: String::new(),
            is_changed: true,
            kept_members,
            warnings: warnings(),
            warning_details: vec![],
        })
    };
    let revoke = super::ledger::revokes(api::RevokeReply {
        node: "phone".to_owned(),
        host: "c".to_owned(),
        warnings: warnings(),
        ..api::RevokeReply::default()
    });
    let daemon = FakeDaemon::new()
        .on(demote)
        .on(revoke)
        .on(move |_: api::TagRequest| {
            Ok(api::TagReply {
                warnings: warnings(),
                ..<_>::default()
            })
        })
        .on(move |_: api::RenameRequest| {
            Ok(api::RenameReply {
                warnings: warnings(),
                ..<_>::default()
            })
        })
        .on(move |_: api::AssignRequest| {
            Ok(api::AssignReply {
                warnings: warnings(),
                ..<_>::default()
            })
        });
    for command in [
        ["tag", "b", "prod"],
        ["rename", "b", "nas"],
        ["assign", "b", "10.7.0.9"],
    ] {
        assert!(
            daemon.run(&command).out.ends_with("\nWarning: upgrade c\n"),
            "{command:?}"
        );
    }
    assert_eq!(
        daemon.run(&["demote", "b"]).out,
        "b is now a member.\nThe machines that it has admitted stay members: d, e.\nWarning: \
         upgrade c\n"
    );
    assert_eq!(
        daemon.run(&["revoke", "phone"]).out,
        "Removed phone, a guest of c.\nWarning: upgrade c\n"
    );
}
