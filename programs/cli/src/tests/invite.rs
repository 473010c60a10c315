//! `invite` with several uses, `invite list`, `invite remove` and `invite provisional`.

use api::{InviteState, InviteSummary};

use super::{FakeDaemon, assert_sends, hopmesh, hopmesh_on};

fn fleet() -> InviteSummary {
    InviteSummary {
        id: "k3vq7dmaaaaaaaaaaaaaaaaaaa".to_owned(),
        state: InviteState::Open.into(),
        created_by: "laptop".to_owned(),
        left_s: 3540,
        used: 2,
        uses: Some(5),
        machines: vec!["web".to_owned(), "web-2".to_owned()],
        tags: vec!["server".to_owned()],
        ..InviteSummary::default()
    }
}

#[test]
fn arguments_about_invites_reach_the_daemon() {
    let plain = api::InviteRequest {
        role: api::Role::Member.into(),
        expires_s: 3600,
        ..<_>::default()
    };
    let limited = api::InviteRequest {
        uses: Some(5),
        ..plain.clone()
    };
    assert_sends::<_, api::InviteReply>(&["invite", "--uses", "5"], limited);
    assert_sends::<_, api::InviteReply>(
        &["invite", "--reusable"],
        api::InviteRequest {
            is_reusable: true,
            ..plain
        },
    );
    assert_sends::<_, api::ListInvitesReply>(
        &["invite", "list", "--all"],
        api::ListInvitesRequest { all: true },
    );
    let off = api::ProvisionalAdmissionRequest {
        is_allowed: Some(false),
    };
    assert_sends::<_, api::ProvisionalAdmissionReply>(&["invite", "provisional", "off"], off);
    for words in [
        &["invite", "--uses", "0"][..],
        &["invite", "--uses", "2", "--reusable"],
        &["invite", "remove"],
    ] {
        assert_eq!(hopmesh(words).code, 2, "{words:?}");
    }
}

#[test]
fn only_a_terminal_gets_advice_with_the_invite() {
    let reply = api::InviteReply {
        invite: "hopmesh1abc".to_owned(),
        id: fleet().id,
        ..<_>::default()
    };
    let daemon = FakeDaemon::new().on(move |_: api::InviteRequest| Ok(reply.clone()));
    assert_eq!(daemon.run(&["invite"]).out, "hopmesh1abc\n");
    let terminal = sdk::Screen {
        is_terminal: true,
        ..<_>::default()
    };
    let state_dir = daemon.directory().to_str().unwrap();
    let out = hopmesh_on(
        terminal,
        &["--state-dir", state_dir, "invite", "--uses", "3"],
    )
    .out;
    for part in [
        "3 machines within 1 h",
        "\nhopmesh1abc\n",
        "hopmesh join`",
        "invite remove k3vq7dma`",
    ] {
        assert!(out.contains(part), "{out}");
    }
}

#[test]
fn the_list_shows_uses_and_terms() {
    let daemon = FakeDaemon::new().on(|_: api::ListInvitesRequest| {
        let state = InviteState::Cancelled.into();
        let runners = InviteSummary {
            state,
            used: 812,
            uses: None,
            is_ephemeral: true,
            tags: vec![],
            ..fleet()
        };
        Ok(api::ListInvitesReply {
            invites: vec![fleet(), runners],
        })
    });
    let listed = daemon.run(&["invite", "list"]).out;
    let lines: Vec<Vec<&str>> = listed
        .lines()
        .map(|line| line.split_whitespace().collect())
        .collect();
    assert!(
        lines[1].starts_with(&["k3vq7dma", "open", "2", "of", "5", "59", "min"]),
        "{listed}"
    );
    assert!(lines[1].ends_with(&["laptop", "tag:server"]), "{listed}");
    assert_eq!(
        lines[2],
        [
            "k3vq7dma",
            "cancelled",
            "812",
            "-",
            "laptop",
            "reusable",
            "ephemeral"
        ]
    );
}

#[test]
fn a_cancellation_names_the_machines_that_stay() {
    let daemon = FakeDaemon::new().on(|_: api::CancelInviteRequest| {
        Ok(api::CancelInviteReply {
            invite: Some(fleet()),
            is_only_here: true,
            ..<_>::default()
        })
    });
    let out = daemon.run(&["invite", "remove", "k3vq"]).out;
    assert!(
        out.starts_with("Cancelled invite k3vq7dma.\nJoined with it: web, web-2;"),
        "{out}"
    );
    assert!(out.contains("No other machine is connected"), "{out}");
}
