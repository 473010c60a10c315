//! Tests which actions reach the daemon, over HTTP.

use std::sync::mpsc::{self, Receiver};

use serde_json::{Value, json};
use tonic::Status;

use super::super::serve::BODY_MAX;
use super::{HttpResponse, Site, daemon};

const REVOKE: &str = r#"{"revoke": {"node": "b"}}"#;

/// A method of the fake daemon that always gives this reply, and the requests that it has received.
fn recording<R, A: Clone>(reply: A) -> (impl FnMut(R) -> Result<A, Status>, Receiver<R>) {
    let (sender, requests) = mpsc::channel();
    let method = move |request| {
        sender.send(request).unwrap();
        Ok(reply.clone())
    };
    (method, requests)
}

/// The only request since the last call.
fn only<R>(requests: &Receiver<R>) -> R {
    let mut requests: Vec<R> = requests.try_iter().collect();
    assert_eq!(requests.len(), 1);
    requests.remove(0)
}

fn post(site: &Site, headers: &str, body: &str) -> HttpResponse {
    let head = format!(
        "POST /action HTTP/1.1\r\nHost: 127.0.0.1:{}\r\n{headers}",
        site.port
    );
    HttpResponse::of(
        &site.talk(format!("{head}Content-Length: {}\r\n\r\n{body}", body.len()).as_bytes()),
    )
}

#[test]
fn nothing_changes_without_the_key() {
    let (revoke, requests) = recording::<api::RevokeRequest, _>(api::RevokeReply::default());
    let daemon = daemon().on(revoke);
    let site = Site::new(daemon.directory());
    let key = site.open();
    for headers in [
        String::new(),
        "Hopmesh-Key: \r\n".to_owned(),
        format!("Hopmesh-Key: {}\r\n", site.token.split_once('=').unwrap().1),
        format!("{key}Origin: http://127.0.0.1:1\r\n"),
        format!("{key}Sec-Fetch-Site: same-site\r\n"),
    ] {
        assert_eq!(post(&site, &headers, REVOKE).status, 403, "{headers}");
    }
    let digits = key.trim().split_once(' ').unwrap().1;
    for path in [
        "/",
        "/assets/main.js",
        "/assets/style/base.css",
        "/view/status",
        "/action",
        &site.token,
    ] {
        assert!(
            !format!("{:?}", site.get(path, "")).contains(digits),
            "{path} must not reveal the key"
        );
    }
    let get = site.get("/action", &key);
    assert_eq!((get.status, get.header("allow")), (405, Some("POST")));
    assert_eq!(post(&site, &key, REVOKE).status, 200);
    assert_eq!(only(&requests).node, "b");
}

#[test]
fn oversized_and_malformed_actions_do_not_reach_the_daemon() {
    let (revoke, requests) = recording::<api::RevokeRequest, _>(api::RevokeReply::default());
    let daemon = daemon().on(revoke);
    let site = Site::new(daemon.directory());
    let key = site.open();
    let without_base = r#"{"set_policy": {"document": "", "text": ""}}"#;
    for body in [
        "",
        "node=b",
        r#"{"down": {}}"#,
        r#"{"create_recovery_key": {}}"#,
        r#"{"erase_root_key": {}}"#,
        r#"{"invite": {"role": "root"}}"#,
        r#"{"revoke": {"name": "b"}}"#,
        without_base,
    ] {
        assert_eq!(post(&site, &key, body).status, 400, "{body}");
    }
    let padded = |length: usize| REVOKE.to_owned() + &" ".repeat(length - REVOKE.len());
    assert_eq!(post(&site, &key, &padded(BODY_MAX + 1)).status, 413);
    assert_eq!(post(&site, &key, &padded(BODY_MAX)).status, 200);
    assert_eq!(only(&requests).node, "b");
}

#[test]
fn an_incomplete_guest_configuration_has_no_qr_code() {
    let daemon = daemon().on(|_: api::AddGuestRequest| Ok(api::AddGuestReply::default()));
    let site = Site::new(daemon.directory());
    let key = site.open();
    let answer = post(
        &site,
        &key,
        r#"{"add_guest": {"name": "phone", "full_tunnel": false}}"#,
    );
    let report: Value = serde_json::from_str(&answer.body).unwrap();
    assert_eq!(report["qr"], json!([]));
    assert!(answer.body.contains("# Endpoint"), "{answer:?}");
}
