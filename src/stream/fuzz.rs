//! The body of the fuzz target `stream` (`tests/fuzz`). It is here because the parsers are private.

use std::io::Cursor;
use std::net::SocketAddr;

use futures_util::StreamExt;
use node::StreamAddress;
use tokio::io::{join, sink};
use tokio_tungstenite::tungstenite::protocol::Role;

use super::connection::websocket;
use super::limits::DATAGRAM_LENGTH_MAX;
use super::{Proxy, upgrade};

/// Reads the bytes as all that a client, a server or an HTTP proxy sends. Returns whether they open
/// a stream or a tunnel.
pub async fn stream(bytes: &[u8]) -> bool {
    let connection = || join(Cursor::new(bytes.to_vec()), sink());
    let server = StreamAddress::from(SocketAddr::from(([192, 0, 2, 1], 443)));
    let asked = upgrade::ask(&mut connection(), &server).await;
    assert!(asked.is_err(), "recorded bytes must not answer a new key");

    let proxy = Proxy {
        url: "http://ann:secret@proxy.example:3128"
            .parse()
            .expect("the URL is valid"),
        exceptions: String::new(),
    };
    let has_tunnel = proxy
        .tunnel(|| async { Some(connection()) }, &server.server())
        .await
        .is_ok();

    let mut client = connection();
    let Ok(answered) = upgrade::answer(&mut client).await else {
        return has_tunnel;
    };
    let mut messages = websocket(Box::new(client), answered.rest, Role::Server).await;
    while let Some(Ok(message)) = messages.next().await {
        assert!(message.len() <= DATAGRAM_LENGTH_MAX);
    }
    true
}
