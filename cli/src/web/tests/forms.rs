//! Tests of the section "Administration" in a real browser, with the keyboard only.

use boringtun::x25519::{PublicKey, StaticSecret};
use sdk::qr;
use serde_json::json;
use tonic::Status;

use super::action::{only, recording};
use super::chromium::{Key, Page};
use super::{daemon, house};
use crate::value;

const SECRET: &str = "document.querySelector('dialog textarea').value";
/// Reads the modules of the QR code from the drawn shape.
const QR_CODE: &str = "{
    const code = document.querySelector('dialog svg');
    const all = [...Array(code.viewBox.baseVal.width).keys()];
    const isDark = (x, y) => code.firstChild.isPointInFill(Object.assign(code.createSVGPoint(), { x, y }));
    all.map((y) => all.map((x) => isDark(x + 0.5, y + 0.5) ? '#' : ' ').join(''))
}";
const ENABLED: &str =
    "[...document.querySelectorAll('form button:enabled')].map((one) => one.id || one.form.id)";

#[test]
fn an_admin_invites_a_machine_and_adds_a_phone() {
    let line = format!("hopmesh1{}", "abcdefghijklmnopqrstuvwxyz234567".repeat(8));
    let (invite, invites) = recording(api::InviteReply { invite: line.clone(), ..<_>::default() });
    let (add, guests) = recording(api::AddGuestReply {
        guest: Some(api::Guest {
            name: "phone".into(),
            addresses: vec!["10.7.0.9".into()],
            ..<_>::default()
        }),
        endpoints: vec!["198.51.100.1:41820".into()],
        ..<_>::default()
    });
    let daemon = daemon().on(invite).on(add);
    let Some(mut page) = Page::open(&daemon) else { return };
    assert_eq!(page.evaluate("location.search + location.hash"), "", "the URL must not keep the secret");

    page.fill("#invite [name=name]", "nas");
    page.fill("#invite [name=tags]", "db, eu");
    page.screenshot("forms");
    page.press(Key::Enter);
    page.confirm("Invite nas?", "hopmesh join");
    page.screenshot("invite");
    let request: api::InviteRequest = only(&invites);
    assert_eq!((request.node_name(), request.role(), request.expires_s), ("nas", api::Role::Member, 3600));
    assert_eq!(request.tags, ["db", "eu"]);
    assert_eq!(page.evaluate(SECRET), line);
    page.close_dialog();
    assert_eq!(page.evaluate("document.activeElement.name"), "tags", "the focus must return to the field");

    page.fill("#guest [name=name]", "phone");
    page.fill("#guest [name=full_tunnel]", " ");
    page.press_on("#guest button", Key::Enter);
    page.confirm("Add phone as a guest?", "only copy of phone's private key");
    page.screenshot("phone");
    let request: api::AddGuestRequest = only(&guests);
    assert_eq!((request.name.as_str(), request.full_tunnel), ("phone", true));
    let text = page.evaluate(SECRET).as_str().unwrap().to_owned();
    let secret = text.lines().find_map(|line| line.strip_prefix("PrivateKey = ")).unwrap();
    let secret = StaticSecret::from(value::guest_key(secret).unwrap());
    assert_eq!(request.public_key, PublicKey::from(&secret).to_bytes());
    assert_eq!(page.evaluate(QR_CODE), json!(qr::modules(&text)));
}

#[test]
fn an_admin_sets_tags_publishes_a_service_and_approves_a_route() {
    let router = |node: &str, is_approved| api::SubnetRouter {
        node: node.into(),
        id: format!("{node}0"),
        is_advertised: true,
        is_approved,
        ..<_>::default()
    };
    let routers = vec![router("b", true), router("c", false)];
    let route = api::Route { prefix: "10.9.0.0/24".into(), routers, ..<_>::default() };
    let (tag, tags) =
        recording(api::TagReply { machine: "a".into(), tags: vec!["db".into()], warnings: vec![] });
    let addresses = vec!["10.7.0.1:53".into()];
    let (publish, services) =
        recording(api::PublishReply { name: "dns".into(), addresses, ..<_>::default() });
    let (approve, approvals) =
        recording(api::ApproveRouteReply { node: "c".into(), id: "c0".into(), warnings: vec![] });
    let daemon = daemon()
        .on(move |_: api::ListRoutesRequest| Ok(api::ListRoutesReply { routes: vec![route.clone()] }))
        .on(|_: api::WhoIsRequest| Ok(api::WhoIsReply { tags: vec!["old".into()], ..<_>::default() }))
        .on(tag)
        .on(publish)
        .on(approve);
    let Some(mut page) = Page::open(&daemon) else { return };

    page.press_on("#tag select", Key::ArrowDown);
    page.fill("#tag input", "db");
    page.press(Key::Enter);
    page.confirm("Current tags: old.", "a now has these tags: db.");
    let request: api::TagRequest = only(&tags);
    assert_eq!(request, api::TagRequest { machine: "10.7.0.1".into(), tags: vec!["db".into()] });
    page.close_dialog();

    page.fill("#publish [name=name]", "dns");
    page.fill("#publish [name=port]", "53");
    page.press_on("#publish select", Key::ArrowDown);
    page.fill("#publish [name=to]", "pi:53");
    page.press(Key::Enter);
    page.confirm("Publish dns?", "dns is published at 10.7.0.1:53.");
    let request: api::PublishRequest = only(&services);
    assert_eq!((request.name.as_str(), request.port, request.to()), ("dns", 53, "pi:53"));
    assert_eq!(request.protocol(), api::Protocol::Udp);
    page.close_dialog();

    page.press_on("#approve select", Key::ArrowDown);
    page.press_on("#approve button", Key::Enter);
    page.confirm("Approve 10.9.0.0/24 via c?", "c is approved as a router for 10.9.0.0/24.");
    let request: api::ApproveRouteRequest = only(&approvals);
    assert_eq!((request.node.as_str(), request.prefix.as_str()), ("c0", "10.9.0.0/24"));
}

#[test]
fn a_machine_is_revoked_only_after_confirmation() {
    let refuse = |_: api::RevokeRequest| Err::<api::RevokeReply, _>(Status::unavailable("<b>busy</b>"));
    let daemon = daemon().on(refuse);
    let Some(mut page) = Page::open(&daemon) else { return };
    page.press_on("#revoke select", Key::ArrowDown);
    page.press_on("#revoke button", Key::Enter);
    page.confirm("Revoke b (10.7.0.2)?", "<b>busy</b>");
    page.expect_dialog("Failed");
    page.close_dialog();

    // The choice survives the failure, and a change of the list.
    let (revoke, requests) =
        recording(api::RevokeReply { node: "b".into(), id: "b0".into(), ..<_>::default() });
    let mut renamed = house();
    renamed.peers[0].name = "attic".into();
    let _daemon = daemon.on(revoke).on(move |_: api::StatusRequest| Ok(renamed.clone()));
    page.expect("#peers", "attic");

    // Neither a second Enter, nor Escape, nor the button Cancel confirms.
    page.press(Key::Enter);
    page.expect_dialog("You cannot undo it.");
    page.screenshot("revoke");
    page.press(Key::Enter);
    page.close_dialog();
    page.press(Key::Enter);
    page.expect_dialog("You cannot undo it.");
    page.press_on("dialog [value=no]", Key::Enter);
    page.wait_until("!document.querySelector('dialog')");

    page.press(Key::Enter);
    page.confirm("Revoke b (10.7.0.2)?", "Revoked b; rotating the network key.");
    let request: api::RevokeRequest = only(&requests);
    assert_eq!(request.node, "b0b1b2b3b4b5b6b7");
}

#[test]
fn the_page_explains_why_actions_are_unavailable() {
    let mut member = house();
    member.node.as_mut().unwrap().roles = vec!["member".into()];
    let daemon = daemon().on(move |_: api::StatusRequest| Ok(member.clone()));
    let Some(mut page) = Page::open(&daemon) else { return };
    // The tab keeps its key when it loads the page again.
    page.reload();
    page.expect("main", "This machine is not an admin");
    page.expect("#revoke", "Only an admin can do this.");
    page.expect("#policy", "Cannot load the policy: the daemon is older");
    assert_eq!(page.evaluate(ENABLED), json!(["guest", "publish", "can", "preview", "reload"]));
    page.tab_to("#guest button");
    page.screenshot("member");

    page.open_tab("/");
    page.expect("main", "This tab may only view the network.");
    assert_eq!(page.evaluate(ENABLED), json!([]));
}
