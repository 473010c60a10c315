//! Valid and invalid upgrades. Invalid ones must not cost time or memory.

use super::*;

/// The example in RFC 6455 section 1.3.
const KEY: &str = "dGhlIHNhbXBsZSBub25jZQ==";
const PROOF: &str = "s3pPLMBiTxaQ9kYGzzhZRbK+xOo=";

fn remote() -> StreamAddress {
    StreamAddress::Ip("[2001:db8::1]:443".parse().unwrap())
}

#[test]
fn our_request_is_accepted_with_the_standard_accept_key() {
    let request = request(&remote(), KEY);
    assert!(
        request.contains("\r\nHost: [2001:db8::1]:443\r\n"),
        "{request}"
    );
    let verdict = judge(request.as_bytes());
    assert_eq!(verdict, Verdict::Switch(PROOF.to_owned()));
    assert!(is_our_answer(response(&verdict).as_bytes(), KEY));
}

#[test]
fn a_request_rewritten_by_a_proxy_is_accepted() {
    let head = format!(
        "GET /hopmesh HTTP/1.1\r\nhost: example.net\r\nVia: 1.1 proxy\r\nCONNECTION: keep-alive, \
         Upgrade\r\n\
         upgrade: WebSocket\r\nsec-websocket-protocol: chat\r\nsec-websocket-protocol: other, \
         hopmesh\r\n\
         sec-websocket-version: 13\r\nsec-websocket-key: {KEY}\r\n\r\n"
    );
    assert_eq!(judge(head.as_bytes()), Verdict::Switch(PROOF.to_owned()));
}

#[test]
fn a_url_gives_the_host_and_any_path() {
    let request = request(
        &StreamAddress::Url("wss://mesh.example/a/b".parse().unwrap()),
        KEY,
    );
    assert!(
        request.starts_with("GET /a/b HTTP/1.1\r\nHost: mesh.example\r\n"),
        "{request}"
    );
    assert_eq!(judge(request.as_bytes()), Verdict::Switch(PROOF.to_owned()));
}

#[test]
fn only_the_last_forwarded_address_counts() {
    let named = |lines: &str| forwarded_for(format!("GET / HTTP/1.1\r\n{lines}\r\n").as_bytes());
    let lines = "X-Forwarded-For: 192.0.2.1\r\nx-forwarded-for: 192.0.2.2, 2001:db8::3\r\n";
    assert_eq!(named(lines), "2001:db8::3".parse().ok());
    assert_eq!(named("X-Forwarded-For: 192.0.2.1, unknown\r\n"), None);
    assert_eq!(named(""), None);
}

#[test]
fn another_page_or_a_non_http_request_gets_404() {
    let right = request(&remote(), KEY);
    assert_eq!(judge(b"GET /hopmesh/ HTTP/1.1\r\n\r\n"), Verdict::NotFound);
    assert_eq!(
        judge(right.replacen("HTTP/1.1", "HTTP", 1).as_bytes()),
        Verdict::NotFound
    );
    let many = "X: y\r\n".repeat(HEADERS_MAX);
    assert_eq!(
        judge(right.replacen("Host", &format!("{many}Host"), 1).as_bytes()),
        Verdict::NotFound
    );
    for garbage in [
        &b""[..],
        b"\r\n\r\n",
        b"\x16\x03\x01\x02\x00\x01\r\n\r\n",
        &[0xff; 4096],
    ] {
        assert_eq!(judge(garbage), Verdict::NotFound);
    }
}

#[test]
fn a_request_for_our_path_must_be_a_valid_upgrade() {
    let right = request(&remote(), KEY);
    for (from, to) in [
        ("GET", "POST"),
        ("HTTP/1.1", "HTTP/1.0"),
        ("Upgrade: websocket", "Upgrade: h2c"),
        ("Connection: Upgrade", "Connection: close"),
        ("Version: 13", "Version: 8"),
        ("Protocol: hopmesh", "Protocol: hop"),
        ("Sec-WebSocket-Protocol: hopmesh\r\n", ""),
        (KEY, "AAAA"),
        (KEY, "no Base64"),
        ("Sec-WebSocket-Key", "X"),
        (
            "Host:",
            "Sec-WebSocket-Key: dGhlIHNhbXBsZSBub25jZQ==\r\nHost:",
        ),
    ] {
        let head = right.replacen(from, to, 1);
        assert_ne!(head, right, "{from}");
        assert_eq!(judge(head.as_bytes()), Verdict::UpgradeRequired, "{to}");
    }
}

#[test]
fn a_response_that_is_not_from_a_node_is_rejected() {
    let right = response(&Verdict::Switch(PROOF.to_owned()));
    for (from, to) in [
        ("101", "200"),
        ("Upgrade: websocket", "Upgrade: h2c"),
        ("Connection: Upgrade", "Connection: close"),
        (PROOF, "AAAAAAAAAAAAAAAAAAAAAAAAAAA="),
        ("Protocol: hopmesh", "Protocol: chat"),
        ("Sec-WebSocket-Protocol: hopmesh\r\n", ""),
    ] {
        let head = right.replacen(from, to, 1);
        assert_ne!(head, right, "{from}");
        assert!(!is_our_answer(head.as_bytes(), KEY), "{to}");
    }
    assert!(!is_our_answer(response(&Verdict::NotFound).as_bytes(), KEY));
}

/// The result of `answer` for `bytes` that arrive in pieces, and its response.
async fn answered(bytes: &[u8], piece: usize) -> (Result<Answered, UpgradeError>, String) {
    let (mut ours, theirs) = tokio::io::duplex(1 << 20);
    let (mut incoming, mut outgoing) = tokio::io::split(theirs);
    let send = async {
        for piece in bytes.chunks(piece) {
            if outgoing.write_all(piece).await.is_err() {
                break;
            }
            tokio::task::yield_now().await;
        }
        let _closed = outgoing.shutdown().await;
    };
    let both = async { tokio::join!(answer(&mut ours), send).0 };
    let result = both.await;
    drop(ours);
    let mut said = String::new();
    incoming.read_to_string(&mut said).await.unwrap();
    (result, said)
}

#[tokio::test]
async fn a_head_may_come_in_pieces_and_with_the_first_datagram() {
    for piece in [1, 3, 1000] {
        let mut bytes = request(&remote(), KEY).into_bytes();
        bytes.extend_from_slice(b"\x82\x00\r\n\r\n");
        let (rest, said) = answered(&bytes, piece).await;
        let rest = rest.unwrap().rest;
        assert!(b"\x82\x00\r\n\r\n".starts_with(&rest), "{rest:?}");
        assert!(said.starts_with("HTTP/1.1 101 "), "{said}");
        assert!(piece != 1000 || rest.len() == 6);
    }
}

#[tokio::test]
async fn refusals_are_immediate_and_short() {
    let wrong_path = "GET / HTTP/1.1\r\n\r\n";
    let wrong_protocol = request(&remote(), KEY).replacen("Protocol: hopmesh", "Protocol: x", 1);
    let long = format!(
        "GET /hopmesh HTTP/1.1\r\nX: {}",
        "x".repeat(HEAD_LENGTH_MAX)
    );
    for (bytes, status) in [
        (wrong_path.as_bytes(), "404"),
        (wrong_protocol.as_bytes(), "426"),
        (long.as_bytes(), "404"),
        // The start of a TLS handshake, without an empty line. The server must not wait for more.
        (b"\x16\x03\x01\x02\x00\x01", "404"),
        (b"SSH-2.0-x", "404"),
    ] {
        let (result, said) = answered(bytes, 1000).await;
        assert!(matches!(result, Err(UpgradeError::Refused)));
        assert!(
            said.starts_with(&format!("HTTP/1.1 {status} ")) && said.len() < 200,
            "{said}"
        );
        assert!(said.ends_with("\r\n\r\n"));
    }
}

#[tokio::test]
async fn an_incomplete_head_gets_no_response() {
    let (result, said) = answered(b"GET /hopmesh HTTP/1.1\r\n", 7).await;
    assert!(matches!(result, Err(UpgradeError::Io(_))));
    assert_eq!(said, "");
}
