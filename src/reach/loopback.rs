//! Tests whether the router has NAT loopback: whether its public address also works from inside.

use std::net::Ipv4Addr;

use platform::{entropy, mark};
use tokio::net::UdpSocket;
use tokio::time::timeout;
use worker::stun;

use super::limits::{LOOPBACK_WAIT, STUN_RETRANSMIT};
use super::resolve::resolve;

/// Whether this machine's node answers a STUN request to its own `endpoint`, which has the form
/// `host:port`.
pub async fn has_loopback(endpoint: &str) -> bool {
    let answered = timeout(LOOPBACK_WAIT, ask(endpoint)).await;
    answered.is_ok_and(|answer| answer.is_some())
}

async fn ask(endpoint: &str) -> Option<()> {
    let addresses = resolve(endpoint).await;
    let to = addresses.iter().find(|address| address.is_ipv4())?;
    let socket = UdpSocket::bind((Ipv4Addr::UNSPECIFIED, 0)).await.ok()?;
    // Through an exit, the request would come from outside.
    mark::mark(&socket).ok()?;
    socket.connect(to).await.ok()?;

    let mut transaction = [0; 12];
    entropy::fill(&mut transaction);
    let mut bytes = [0; 128];
    loop {
        socket.send(&stun::request(transaction)).await.ok()?;
        if let Ok(received) = timeout(STUN_RETRANSMIT, socket.recv(&mut bytes)).await {
            let answered = stun::response_transaction(&bytes[..received.ok()?]);
            return (answered == Some(transaction)).then_some(());
        }
    }
}
