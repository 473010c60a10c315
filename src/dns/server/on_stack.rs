//! DNS at the mesh addresses of a node in userspace.

use std::net::SocketAddr;
use std::rc::Rc;

use platform::sync::lock;
use tokio::task::spawn_local;

use super::{Response, Server, tcp};
use crate::dns::limits::QUESTION_LENGTH_MAX;
use crate::dns::message::Transport;
use crate::stack::{TcpListener, UdpSocket};

/// Serves both sockets until the node stops. The tasks that it spawns end with the server's thread.
pub(super) async fn serve(server: Rc<Server>, udp: UdpSocket, tcp: TcpListener) {
    tokio::join!(serve_udp(&server, Rc::new(udp)), serve_tcp(&server, &tcp));
}

async fn serve_udp(server: &Rc<Server>, socket: Rc<UdpSocket>) {
    let mut question = [0; QUESTION_LENGTH_MAX];
    while let Ok((length, client, own)) = socket.recv_between(&mut question).await {
        let mut answer = Vec::new();
        match server.respond(
            client.ip(),
            Transport::Udp,
            &question[..length],
            &mut answer,
        ) {
            Response::Now(true) => send(server, &socket, &answer, (own, client)).await,
            Response::Now(false) => {}
            Response::Later(pending) => {
                let server = server.clone();
                let socket = socket.clone();
                spawn_local(async move {
                    if server
                        .respond_later(client.ip(), *pending, &mut answer)
                        .await
                    {
                        send(&server, &socket, &answer, (own, client)).await;
                    }
                });
            }
        }

        // A flood must not starve the other tasks.
        tokio::task::yield_now().await;
    }
}

async fn send(
    server: &Server,
    socket: &UdpSocket,
    answer: &[u8],
    (from, to): (SocketAddr, SocketAddr),
) {
    if socket.send_between(answer, from, to).await.is_err() {
        lock(&server.counters).send_errors += 1;
    }
}

async fn serve_tcp(server: &Rc<Server>, listener: &TcpListener) {
    while let Ok(incoming) = listener.next().await {
        let source = incoming.peer_addr().ip();
        if let Some(permit) = tcp::admit(server, source)
            && let Ok(stream) = incoming.accept()
        {
            spawn_local(tcp::serve_connection(
                server.clone(),
                stream,
                source,
                permit,
            ));
        }
    }
}
