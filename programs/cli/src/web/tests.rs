//! Tests of the page's HTTP responses, over a real loopback port, with a fake daemon.
//! `netns-tests/tests/console` operates the pages in a browser, with real daemons.

mod action;
mod auth;

use std::io::{Read, Write};
use std::net::TcpStream;
use std::path::Path;
use std::thread::JoinHandle;
use std::time::Duration;

use serde_json::Value;
use tokio::net::TcpListener;
use tokio::sync::oneshot;

use super::Selection;
use super::auth::Auth;
use super::serve::{Shared, serve};
use crate::Global;
use crate::client::Daemon;
use crate::tests::{FakeDaemon, status};
use cmdline::Context;

const PATIENCE: Duration = Duration::from_secs(30);

/// A daemon that reports its status.
fn daemon() -> FakeDaemon {
    daemon_at(tempfile::tempdir().unwrap())
}

fn daemon_at(directory: tempfile::TempDir) -> FakeDaemon {
    FakeDaemon::at(directory).on(|_: api::StatusRequest| Ok(status()))
}

/// Serves the page until it is dropped.
struct Site {
    port: u16,
    /// The path and query of the URL that works once.
    token: String,
    end: Option<oneshot::Sender<()>>,
    thread: Option<JoinHandle<()>>,
}

impl Site {
    fn new(state_dir: &Path) -> Self {
        let (ready, is_ready) = std::sync::mpsc::channel();
        let (end, ended) = oneshot::channel::<()>();
        let global = Global {
            state_dir: Some(state_dir.to_owned()),
            ..Global::default()
        };
        let thread = std::thread::spawn(move || {
            let mut out = vec![];
            let context = Context::new(global, &mut out);
            let (runtime, line) = Daemon::reach(&context).unwrap().into_reconnecting(&context);
            runtime.block_on(async {
                let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
                let (auth, url) = Auth::new(listener.local_addr().unwrap());
                ready.send(url).unwrap();
                let ended = async {
                    let _dropped = ended.await;
                };
                serve(
                    listener,
                    Shared::new(auth, line, Selection::new(&context)),
                    ended,
                )
                .await;
            });
        });
        let url = is_ready.recv().unwrap();
        let (host, token) = url
            .strip_prefix("http://127.0.0.1:")
            .unwrap()
            .split_once('/')
            .unwrap();
        Self {
            port: host.parse().unwrap(),
            token: format!("/{token}"),
            end: Some(end),
            thread: Some(thread),
        }
    }

    /// Sends these bytes and reads the complete response.
    fn talk(&self, bytes: &[u8]) -> String {
        let mut stream = TcpStream::connect(("127.0.0.1", self.port)).unwrap();
        stream.set_read_timeout(Some(PATIENCE)).unwrap();
        // The server may close the connection before it has received an oversized request
        // completely.
        let _cut_off = stream.write_all(bytes);
        let mut answer = vec![];
        let _reset = stream.read_to_end(&mut answer);
        String::from_utf8(answer).unwrap()
    }

    fn get(&self, path: &str, headers: &str) -> HttpResponse {
        let host = format!("127.0.0.1:{}", self.port);
        HttpResponse::of(
            &self.talk(format!("GET {path} HTTP/1.1\r\nHost: {host}\r\n{headers}\r\n").as_bytes()),
        )
    }

    /// Opens the page with the token and returns the header with the key.
    fn open(&self) -> String {
        let answer = self.get(&self.token, "");
        assert_eq!((answer.status, answer.header("set-cookie")), (303, None));
        let location = answer.header("location").unwrap();
        let key = location.strip_prefix("/#key=").unwrap();
        format!("Hopmesh-Key: {key}\r\n")
    }
}

impl Drop for Site {
    fn drop(&mut self) {
        drop(self.end.take());
        let ended = self.thread.take().map(JoinHandle::join);
        if !std::thread::panicking() {
            ended.unwrap().unwrap();
        }
    }
}

#[derive(Debug)]
struct HttpResponse {
    status: u16,
    head: String,
    body: String,
}

impl HttpResponse {
    fn of(text: &str) -> Self {
        let (head, body) = text
            .split_once("\r\n\r\n")
            .unwrap_or_else(|| panic!("no answer: {text:?}"));
        let status = head
            .split(' ')
            .nth(1)
            .and_then(|status| status.parse().ok())
            .unwrap();
        Self {
            status,
            head: head.to_owned(),
            body: body.to_owned(),
        }
    }

    fn header(&self, name: &str) -> Option<&str> {
        let lines = self.head.lines().filter_map(|line| line.split_once(": "));
        lines
            .filter(|(header, _)| header.eq_ignore_ascii_case(name))
            .map(|(_, value)| value)
            .next()
    }
}

#[test]
fn the_token_works_once_and_the_key_afterwards() {
    let daemon = daemon();
    let site = Site::new(daemon.directory());
    assert_eq!(site.get("/view/status", "").status, 403);
    let key = site.open();
    let again = site.get(&site.token, &key);
    assert_eq!(
        (again.status, again.body.as_str()),
        (
            403,
            "This URL works only once and was already used: run `hopmesh web` again for a new \
             one.\n"
        )
    );
    for (path, kind, words) in [
        ("/", "text/html; charset=utf-8", "<title>Hopmesh</title>"),
        (
            "/assets/style/base.css",
            "text/css; charset=utf-8",
            "color-scheme",
        ),
        (
            "/assets/main.js",
            "text/javascript; charset=utf-8",
            "render(",
        ),
        ("/view/status", "application/json", "\"peers\":["),
    ] {
        let answer = site.get(path, &key);
        assert_eq!(
            (answer.status, answer.header("content-type")),
            (200, Some(kind))
        );
        assert!(answer.body.contains(words), "{path}: {answer:?}");
    }
    assert_eq!(site.get("/view/status", "").status, 403);
}

#[test]
fn every_response_has_restrictive_security_headers() {
    let daemon = daemon();
    let site = Site::new(daemon.directory());
    let key = site.open();
    for (path, headers) in [
        ("/", key.as_str()),
        ("/view/status", &key),
        ("/view/status", ""),
        ("/nothing", &key),
    ] {
        let answer = site.get(path, headers);
        let policy = answer.header("content-security-policy").unwrap();
        assert!(
            policy.starts_with("default-src 'none'; ") && !policy.contains("unsafe"),
            "{policy}"
        );
        let sources: Vec<_> = policy
            .split([' ', ';'])
            .filter(|word| word.contains([':', '*', '/']))
            .collect();
        assert!(
            sources.is_empty(),
            "the page must not load from {sources:?}"
        );
        for (name, value) in [
            ("cache-control", "no-store"),
            ("x-content-type-options", "nosniff"),
            ("connection", "close"),
        ] {
            assert_eq!(answer.header(name), Some(value), "{path}");
        }
        assert_eq!(answer.header("access-control-allow-origin"), None);
    }
}

#[test]
fn misdirected_cross_origin_and_modifying_requests_are_rejected() {
    let daemon = daemon();
    let site = Site::new(daemon.directory());
    let key = site.open();
    let port = site.port;
    let ask = |method: &str, host: &str, more: &str| {
        HttpResponse::of(&site.talk(
            format!("{method} /view/status HTTP/1.1\r\nHost: {host}\r\n{key}{more}\r\n").as_bytes(),
        ))
    };
    let ours = format!("127.0.0.1:{port}");
    assert_eq!(ask("GET", &ours, "").status, 200);
    assert_eq!(ask("GET", "evil.example", "").status, 421);
    assert_eq!(ask("GET", &format!("evil.example:{port}"), "").status, 421);
    assert_eq!(ask("GET", &ours, "Host: evil.example\r\n").status, 421);
    assert_eq!(
        ask("GET", &ours, "Origin: http://evil.example\r\n").status,
        403
    );
    assert_eq!(
        ask("GET", &ours, "Sec-Fetch-Site: cross-site\r\n").status,
        403
    );
    let refused = ask("POST", &ours, "Content-Length: 1000000000\r\n");
    assert_eq!(
        (refused.status, refused.header("allow")),
        (405, Some("GET"))
    );
    let no_host = site.talk(format!("GET /view/status HTTP/1.0\r\n{key}\r\n").as_bytes());
    assert_eq!(HttpResponse::of(&no_host).status, 421);
}

#[test]
fn oversized_and_malformed_requests_are_rejected_without_harm() {
    let daemon = daemon();
    let site = Site::new(daemon.directory());
    let key = site.open();
    let long = site.get("/", &format!("{key}X: {}\r\n", "x".repeat(20_000)));
    assert_eq!(long.status, 431, "{long:?}");
    let many = site.get("/", &format!("{key}{}", "X: x\r\n".repeat(500)));
    assert_eq!(many.status, 431, "{many:?}");
    for garbage in [
        &b"\0\x01\x02\r\n\r\n"[..],
        b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n",
        b"\r\n\r\n\r\n",
    ] {
        assert!(!site.talk(&[garbage, b"\r\n"].concat()).contains("200 OK"));
    }
    assert_eq!(site.get("/", &key).status, 200);
}

#[test]
fn idle_connections_are_closed_and_do_not_block_requests() {
    let daemon = daemon();
    let site = Site::new(daemon.directory());
    let key = site.open();
    let silent: Vec<_> = (0..20)
        .map(|_| TcpStream::connect(("127.0.0.1", site.port)).unwrap())
        .collect();
    let mut first = &silent[0];
    first.set_read_timeout(Some(PATIENCE)).unwrap();
    assert_eq!(
        first.read(&mut [0; 1]).unwrap(),
        0,
        "an idle connection must be closed without a response"
    );
    assert_eq!(site.get("/", &key).status, 200);
}

#[test]
fn the_page_reports_a_stopped_daemon_and_recovers_when_it_returns() {
    let daemon = daemon();
    let site = Site::new(daemon.directory());
    let key = site.open();
    let directory = daemon.stop();
    let answer = site.get("/view/status", &key);
    let error: Value = serde_json::from_str(&answer.body).unwrap();
    let sentence =
        "the daemon of network home is not running: waiting for it (`sudo hopmesh up` starts it)";
    assert_eq!(
        (answer.status, error["error"].as_str()),
        (503, Some(sentence))
    );
    let _next = daemon_at(directory);
    assert_eq!(site.get("/view/status", &key).status, 200);
}

#[test]
fn a_user_who_may_only_view_the_node_gets_no_console() {
    let refuse = |_: api::MeshRequest| {
        Err::<api::MeshReply, _>(tonic::Status::permission_denied("use sudo"))
    };
    let daemon = daemon().on(refuse);
    let global = Global {
        state_dir: Some(daemon.directory().to_owned()),
        ..Global::default()
    };
    let failure = super::Web { port: None }
        .run(&mut Context::new(global, &mut vec![]))
        .unwrap_err();
    assert!(format!("{failure:?}").contains("use sudo"), "{failure:?}");
}
