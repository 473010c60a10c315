//! DNS over UDP: one query per datagram. The response leaves from the address that received the query.

use std::io;
use std::net::SocketAddr;
use std::rc::Rc;
use std::sync::Arc;

use tokio::net::UdpSocket;
use tokio::task::JoinSet;

use super::{Later, Response, Server, Sockets};
use crate::dns::limits::{QUESTION_LENGTH_MAX, SOCKET_RETRY_DELAY, UDP_ANSWER_LENGTH_MAX, UDP_BATCH};
use crate::dns::message::Transport;

/// Serves one socket, forever. Queries are answered immediately, without a task or a timer, unless the response depends
/// on other servers or members.
pub(super) async fn serve(server: &Rc<Server>, sockets: &Arc<Sockets>) {
    let socket = &sockets.udp;
    let mut waiting = JoinSet::new();
    let mut question = [0; QUESTION_LENGTH_MAX];
    let mut answer = Vec::with_capacity(usize::from(UDP_ANSWER_LENGTH_MAX));
    loop {
        let readable = tokio::select! {
            readable = socket.readable() => readable,
            Some(_) = waiting.join_next() => continue,
        };
        let drained = readable.and_then(|()| {
            drain(server, socket, &mut question, &mut answer, |later, question, source| {
                let answered =
                    answer_later(server.clone(), sockets.clone(), later, question.to_vec(), source);
                waiting.spawn_local(answered);
            })
        });
        match drained {
            Ok(()) => tokio::task::yield_now().await,
            Err(_) => tokio::time::sleep(SOCKET_RETRY_DELAY).await,
        }
    }
}

/// Answers the queries that are waiting at a socket, up to [`UDP_BATCH`].
fn drain(
    server: &Server,
    socket: &UdpSocket,
    question: &mut [u8],
    answer: &mut Vec<u8>,
    mut answer_later: impl FnMut(Later, &[u8], SocketAddr),
) -> io::Result<()> {
    for _ in 0..UDP_BATCH {
        let (length, source) = match socket.try_recv_from(question) {
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => break,
            received => received?,
        };
        let is_answered = match server.respond(source.ip(), Transport::Udp, &question[..length], answer) {
            Response::Answer => true,
            Response::Nothing => false,
            Response::Later(later) => {
                answer_later(later, &question[..length], source);
                false
            }
        };
        // The resolver retries if it gets no response. Waiting for the socket would delay all other queries.
        if is_answered && socket.try_send_to(answer, source).is_err() {
            server.shared.counters.send_errors();
        }
    }
    Ok(())
}

/// Waits for other servers or members, then sends the response.
async fn answer_later(
    server: Rc<Server>,
    sockets: Arc<Sockets>,
    later: Later,
    question: Vec<u8>,
    source: SocketAddr,
) {
    let mut answer = Vec::new();
    let is_answered = server.respond_later(later, Transport::Udp, &question, &mut answer).await;
    if is_answered && sockets.udp.try_send_to(&answer, source).is_err() {
        server.shared.counters.send_errors();
    }
}
