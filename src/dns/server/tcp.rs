//! DNS over TCP: queries in sequence on one connection, each with a length prefix (RFC 7766).

use std::io;
use std::net::IpAddr;
use std::rc::Rc;

use platform::sync::lock;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::TcpListener;
use tokio::time::timeout;

use super::{Permit, Response, Server};
use crate::dns::limits::{QUESTION_LENGTH_MAX, TCP_IDLE};
use crate::dns::message::Transport;
use crate::socket::accept_all;

/// Accepts connections on one socket, forever. Dropping the future closes them.
pub(super) async fn serve(server: &Rc<Server>, listener: &TcpListener) {
    let accept = || listener.accept();
    accept_all(accept, |(stream, source), tasks| {
        let source = source.ip();
        if let Some(permit) = admit(server, source) {
            tasks.spawn_local(serve_connection(server.clone(), stream, source, permit));
        }
    })
    .await;
}

/// The permit for a new connection, unless it must be refused.
pub(super) fn admit(server: &Server, source: IpAddr) -> Option<Permit> {
    if !server.authorize(source) {
        return None;
    }
    let permit = server.connections.acquire(source);
    lock(&server.counters).connections_refused += u64::from(permit.is_none());
    permit
}

/// Answers queries until the client is idle, disconnects, or sends a query that gets no response.
pub(super) async fn serve_connection(
    server: Rc<Server>,
    mut stream: impl AsyncRead + AsyncWrite + Unpin,
    source: IpAddr,
    _permit: Permit,
) {
    let mut question = Vec::new();
    let mut answer = Vec::new();
    while let Ok(Ok(())) = timeout(TCP_IDLE, receive(&mut stream, &mut question)).await {
        let is_answered = match server.respond(source, Transport::Tcp, &question, &mut answer) {
            Response::Now(is_answered) => is_answered,
            Response::Later(pending) => server.respond_later(source, *pending, &mut answer).await,
        };
        if !is_answered {
            return;
        }
        let Ok(Ok(())) = timeout(TCP_IDLE, send(&mut stream, &answer)).await else {
            return;
        };
    }
}

async fn receive(stream: &mut (impl AsyncRead + Unpin), question: &mut Vec<u8>) -> io::Result<()> {
    let length = usize::from(stream.read_u16().await?);
    if length > QUESTION_LENGTH_MAX {
        return Err(io::ErrorKind::InvalidData.into());
    }
    question.resize(length, 0);
    stream.read_exact(question).await?;
    Ok(())
}

/// Sends the length and the response in one write, because some resolvers do not wait for a second
/// packet.
async fn send(stream: &mut (impl AsyncWrite + Unpin), answer: &[u8]) -> io::Result<()> {
    let length = u16::try_from(answer.len()).expect("an answer is at most 64 KiB");
    stream
        .write_all(&[&length.to_be_bytes(), answer].concat())
        .await
}
