//! `invite` with several uses, `invite list`, `invite cancel` and `invite provisional`.

use api::{InviteState, InviteSummary};

use super::{FakeDaemon, assert_sends, hopmesh};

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
    let plain = api::InviteRequest { role: api::Role::Member.into(), expires_s: 3600, ..<_>::default() };
    let limited = api::InviteRequest { uses: Some(5), ..plain.clone() };
    assert_sends::<_, api::InviteReply>(&["invite", "--uses", "5"], limited);
    assert_sends::<_, api::InviteReply>(
        &["invite", "--reusable"],
        api::InviteRequest { is_reusable: true, ..plain },
    );
    assert_sends::<_, api::ListInvitesReply>(
        &["invite", "list", "--all"],
        api::ListInvitesRequest { all: true },
    );
    let off = api::ProvisionalAdmissionRequest { is_allowed: Some(false) };
    assert_sends::<_, api::ProvisionalAdmissionReply>(&["invite", "provisional", "off"], off);
    for words in
        [&["invite", "--uses", "0"][..], &["invite", "--uses", "2", "--reusable"], &["invite", "cancel"]]
    {
        assert_eq!(hopmesh(words).code, 2, "{words:?}");
    }
}

#[test]
fn the_list_shows_uses_and_terms() {
    let daemon = FakeDaemon::new().on(|_: api::ListInvitesRequest| {
        let state = InviteState::Cancelled.into();
        let runners =
            InviteSummary { state, used: 812, uses: None, is_ephemeral: true, tags: vec![], ..fleet() };
        Ok(api::ListInvitesReply { invites: vec![fleet(), runners] })
    });
    let listed = daemon.run(&["invite", "list"]).out;
    let lines: Vec<Vec<&str>> = listed.lines().map(|line| line.split_whitespace().collect()).collect();
    assert!(lines[1].starts_with(&["k3vq7dma", "open", "2", "of", "5", "59", "min"]), "{listed}");
    assert!(lines[1].ends_with(&["laptop", "tag:server"]), "{listed}");
    assert_eq!(lines[2], ["k3vq7dma", "cancelled", "812", "-", "laptop", "reusable", "ephemeral"]);
}

#[test]
fn a_cancellation_names_the_machines_that_stay() {
    let daemon = FakeDaemon::new().on(|_: api::CancelInviteRequest| {
        Ok(api::CancelInviteReply { invite: Some(fleet()), is_only_here: true })
    });
    let out = daemon.run(&["invite", "cancel", "k3vq"]).out;
    assert!(out.starts_with("cancelled invite k3vq7dma\njoined with it: web, web-2;"), "{out}");
    assert!(out.contains("no other machine is connected"), "{out}");
}
