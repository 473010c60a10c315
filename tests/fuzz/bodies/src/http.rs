//! Everything that speaks HTTP or SOCKS to other programs. Each connection is in memory.

use std::cell::Cell;
use std::convert::Infallible;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::task::{Context, Poll, Wake, Waker};

use http_body_util::{BodyExt, Empty};
use hyper::body::{Bytes, Incoming};
use hyper::service::service_fn;
use hyper::{Request, Response, client, server};
use hyper_util::rt::TokioIo;
use tokio::io::{AsyncReadExt, duplex, join, sink};

use crate::corpus::Seed;

/// More headers than hyper accepts, and the few that a proxy adds.
const HEADERS_MAX: usize = 128;

/// The bytes are what a browser sends to the console.
pub(crate) fn console(bytes: &[u8]) -> bool {
    let is_accepted = Cell::new(false);
    serve(bytes, async |request| {
        let (head, body) = request.into_parts();
        if let Ok(body) = body.collect().await {
            is_accepted.set(cli::fuzz::request(&head, &body.to_bytes()));
        }
    });
    is_accepted.get()
}

/// The bytes are what a program sends to the HTTP proxy.
pub(crate) fn forward_proxy(bytes: &[u8]) -> bool {
    let Some(sent) = forwarded(bytes, daemon::fuzz::prepare_request) else {
        return false;
    };
    let head = String::from_utf8_lossy(&sent[..head_length(&sent)]).to_lowercase();
    assert_eq!(head.matches("\nhost:").count(), 1);
    assert!(!head.contains("\nproxy-authorization:"));
    true
}

/// The bytes are what a member sends to the HTTPS proxy, inside TLS.
pub(crate) fn reverse_proxy(bytes: &[u8]) -> bool {
    let Some(sent) = forwarded(bytes, hopmesh::fuzz::prepare_https_request) else {
        return false;
    };

    // The caller has no name, so every such header would be the client's.
    let names = header_names(&sent);
    assert!(!names.iter().any(|name| name.starts_with("hopmesh-")));
    for single in ["host", "x-forwarded-for", "x-forwarded-host", "connection"] {
        assert_eq!(
            names.iter().filter(|name| *name == single).count(),
            1,
            "{single}"
        );
    }

    let is_length =
        |name: &&String| ["content-length", "transfer-encoding"].contains(&name.as_str());
    match names.iter().filter(is_length).count() {
        0 => assert_eq!(head_length(&sent), sent.len(), "a body must have a length"),
        count => assert_eq!(count, 1, "a body must have only one length"),
    }
    true
}

/// The bytes are what a program sends to the SOCKS proxy, or one of its datagrams.
pub(crate) fn socks(bytes: &[u8]) -> bool {
    until_stalled(daemon::fuzz::socks(bytes)).expect("it must end with its input")
}

/// The bytes are what the other end of a stream sends, or an HTTP proxy on the way.
pub(crate) fn stream(bytes: &[u8]) -> bool {
    until_stalled(hopmesh::fuzz::stream(bytes)).expect("it must end with its input")
}

/// The bytes that a proxy sends to its server for the first request, if `prepare` accepts it.
fn forwarded(bytes: &[u8], prepare: fn(&mut Request<Incoming>) -> bool) -> Option<Vec<u8>> {
    // The server never answers, and has room for all that the proxy sends.
    let (to_server, mut server) = duplex(usize::MAX);
    let to_server = Cell::new(Some(to_server));
    serve(bytes, async |mut request| {
        if prepare(&mut request)
            && let Some(stream) = to_server.take()
            && let Ok((mut sender, connection)) =
                client::conn::http1::handshake(TokioIo::new(stream)).await
        {
            let _no_answer = tokio::join!(connection, sender.send_request(request));
        }
    });

    let mut sent = vec![];
    let _any_end = until_stalled(server.read_to_end(&mut sent));
    (!sent.is_empty()).then_some(sent)
}

/// Parses the head of a request that a proxy has sent, and returns its length in bytes.
fn head_length(sent: &[u8]) -> usize {
    let mut headers = [httparse::EMPTY_HEADER; HEADERS_MAX];
    let parsed = httparse::Request::new(&mut headers).parse(sent);
    parsed.expect("a proxy must send a valid head").unwrap()
}

/// The names of its headers, as CGI compares them.
fn header_names(sent: &[u8]) -> Vec<String> {
    let head = String::from_utf8_lossy(&sent[..head_length(sent)]).to_lowercase();
    let names = head.lines().skip(1).filter_map(|line| line.split_once(':'));
    let is_punctuation = |c: char| !c.is_ascii_alphanumeric();
    names
        .map(|(name, _)| name.replace(is_punctuation, "-"))
        .collect()
}

/// Passes the first request in the bytes to `handle`.
fn serve(bytes: &[u8], handle: impl AsyncFn(Request<Incoming>)) {
    let handle = &handle;
    let service = service_fn(|request| async move {
        handle(request).await;
        Ok::<_, Infallible>(Response::new(Empty::<Bytes>::new()))
    });
    let connection = server::conn::http1::Builder::new()
        .half_close(true)
        .keep_alive(false)
        .serve_connection(TokioIo::new(join(bytes, sink())), service);
    let _any_end = until_stalled(connection);
}

/// Runs a future until it ends, or waits for something that no part of it will do.
fn until_stalled<T>(future: impl Future<Output = T>) -> Option<T> {
    struct Woken(AtomicBool);
    impl Wake for Woken {
        fn wake(self: Arc<Self>) {
            self.0.store(true, Relaxed);
        }
    }

    let woken = Arc::new(Woken(AtomicBool::new(true)));
    let waker = Waker::from(woken.clone());
    let mut future = pin!(future);
    while woken.0.swap(false, Relaxed) {
        if let Poll::Ready(output) = future.as_mut().poll(&mut Context::from_waker(&waker)) {
            return Some(output);
        }
    }
    None
}

pub(crate) fn seeds() -> Vec<Seed> {
    let console = "Host: 127.0.0.1:8080\r\n";
    let action = r#"{"revoke":{"node":"b"}}"#;
    let post = format!("POST /action HTTP/1.1\r\n{console}Origin: http://127.0.0.1:8080\r\n");
    let body = format!("Content-Length: {}\r\n\r\n{action}", action.len());
    let upgrade = "Upgrade: websocket\r\nConnection: Upgrade\r\n";
    let chunks = "Transfer-Encoding: chunked\r\nTrailer: Hopmesh-Caller\r\n\r\n\
        1\r\na\r\n0\r\nHopmesh-Caller: boss\r\n\r\n";
    let stream = format!(
        "GET /hopmesh HTTP/1.1\r\nHost: a\r\n{upgrade}Sec-WebSocket-Version: 13\r\n\
         Sec-WebSocket-Key: AAAAAAAAAAAAAAAAAAAAAA==\r\nSec-WebSocket-Protocol: hopmesh\r\n\
         X-Forwarded-For: 192.0.2.1\r\n\r\n"
    );

    let texts = [
        (
            "console",
            "token",
            "GET /?token=token HTTP/1.1\r\nHost: localhost:8080\r\n\r\n".to_owned(),
        ),
        (
            "console",
            "file",
            format!("GET / HTTP/1.1\r\n{console}\r\n"),
        ),
        (
            "console",
            "view",
            format!("GET /view/status HTTP/1.1\r\n{console}Hopmesh-Key: key\r\n\r\n"),
        ),
        (
            "console",
            "action",
            format!("{post}Hopmesh-Key: key\r\n{body}"),
        ),
        ("console", "refused-without-key", format!("{post}{body}")),
        (
            "http_proxy",
            "url",
            format!(
                "POST http://[fd00::1]:81/a?b HTTP/1.1\r\nHost: c\r\nProxy-Authorization: d\r\n{chunks}"
            ),
        ),
        (
            "http_proxy",
            "refused-path",
            "GET / HTTP/1.1\r\nHost: a\r\n\r\n".to_owned(),
        ),
        (
            "https_proxy",
            "chunks",
            format!(
                "POST / HTTP/1.1\r\nHost: app.home.internal\r\nHopmesh_Caller: boss\r\n{chunks}"
            ),
        ),
        (
            "https_proxy",
            "upgrade",
            format!("GET / HTTP/1.1\r\nHost: app.home.internal:443\r\n{upgrade}{body}"),
        ),
        (
            "https_proxy",
            "refused-host",
            "GET / HTTP/1.1\r\nHost: a\r\n\r\n".to_owned(),
        ),
        ("stream", "proxy", "HTTP/1.1 200 OK\r\n\r\n".to_owned()),
        (
            "stream",
            "refused-page",
            "GET / HTTP/1.1\r\nHost: a\r\n\r\n".to_owned(),
        ),
    ];
    let binary = [
        (
            "socks",
            "connect",
            b"\x05\x01\0\x05\x01\0\x03\x02db\x15\x38".to_vec(),
        ),
        (
            "socks",
            "datagram",
            b"\0\0\0\x01\x0a\0\0\x01\0\x35query".to_vec(),
        ),
        (
            "stream",
            "datagram",
            [stream.as_bytes(), b"\x89\x80mask\x82\x81maska"].concat(),
        ),
    ];
    let texts = texts.map(|(target, name, text)| (target, name, text.into_bytes()));
    texts.into_iter().chain(binary).collect()
}
