//! DNS over UDP: one query per datagram. The response leaves from the address that received the
//! query.

use std::io;
use std::net::SocketAddr;
use std::rc::Rc;
use std::sync::Arc;

use platform::sync::lock;
use tokio::task::JoinSet;

use super::{Response, Server, Sockets};
use crate::dns::limits::{QUESTION_LENGTH_MAX, UDP_ANSWER_LENGTH_MAX, UDP_BATCH};
use crate::dns::message::Transport;
use crate::socket::SOCKET_RETRY_DELAY;

/// Serves one socket, forever. Queries are answered immediately, without a task or a timer, unless
/// the response depends on other servers or members.
pub(super) async fn serve(server: &Rc<Server>, sockets: &Arc<Sockets>) {
    let mut waiting = JoinSet::new();
    let mut question = [0; QUESTION_LENGTH_MAX];
    let mut answer = Vec::with_capacity(usize::from(UDP_ANSWER_LENGTH_MAX));
    loop {
        let readable = tokio::select! {
            readable = sockets.udp.readable() => readable,
            Some(_) = waiting.join_next() => continue,
        };
        match readable
            .and_then(|()| drain(server, sockets, &mut question, &mut answer, &mut waiting))
        {
            Ok(()) => tokio::task::yield_now().await,
            Err(_) => tokio::time::sleep(SOCKET_RETRY_DELAY).await,
        }
    }
}

/// Answers the queries that are waiting at a socket, up to [`UDP_BATCH`]. Deferred responses get a
/// task in `waiting`.
fn drain(
    server: &Rc<Server>,
    sockets: &Arc<Sockets>,
    question: &mut [u8],
    answer: &mut Vec<u8>,
    waiting: &mut JoinSet<()>,
) -> io::Result<()> {
    for _ in 0..UDP_BATCH {
        let (length, source) = match sockets.udp.try_recv_from(question) {
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => break,
            received => received?,
        };

        match server.respond(source.ip(), Transport::Udp, &question[..length], answer) {
            Response::Now(true) => send(server, sockets, answer, source),
            Response::Now(false) => {}
            Response::Later(pending) => {
                let server = server.clone();
                let sockets = sockets.clone();
                waiting.spawn_local(async move {
                    let mut answer = Vec::new();
                    if server
                        .respond_later(source.ip(), *pending, &mut answer)
                        .await
                    {
                        send(&server, &sockets, &answer, source);
                    }
                });
            }
        }
    }
    Ok(())
}

/// The resolver retries if it gets no response. Waiting for the socket would delay all other
/// queries.
fn send(server: &Server, sockets: &Sockets, answer: &[u8], to: SocketAddr) {
    if sockets.udp.try_send_to(answer, to).is_err() {
        lock(&server.counters).send_errors += 1;
    }
}
