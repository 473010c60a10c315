//! Notifications about TCP servers that stop listening. The kernel has none about those that start.

use std::io;

use nix::libc::{BPF_ABS, BPF_JEQ, BPF_JMP, BPF_K, BPF_LD, BPF_RET, BPF_W};
use rustix::net::bind;
use rustix::net::netlink::SocketAddrNetlink;
use socket2::SockFilter;

use super::{LOCAL_PORT, open};
use crate::linux::changes::Changes;
use crate::underlay::NetworkChanges;

/// `SKNLGRP_INET_TCP_DESTROY` (1) and `SKNLGRP_INET6_TCP_DESTROY` (3) in linux/sock_diag.h, as bits.
const TCP_DESTROY_GROUPS: u32 = 1 | 1 << 2;

/// Notifies when a server at one of these ports closes its socket. Must be called in a tokio
/// runtime.
///
/// # Errors
/// If the kernel does not report that.
pub fn closings(tcp_ports: &[u16]) -> io::Result<Box<dyn NetworkChanges>> {
    let socket = open()?;
    socket.set_nonblocking(true)?;
    socket.attach_filter(&filter(tcp_ports))?;
    bind(&socket, &SocketAddrNetlink::new(0, TCP_DESTROY_GROUPS))?;
    Ok(Box::new(Changes::of_socket(socket.into())?))
}

/// Accepts the messages about sockets with one of these ports and without a remote port. Otherwise
/// the end of every connection on the machine would wake the node.
fn filter(ports: &[u16]) -> Vec<SockFilter> {
    let step = |code: u32, skipped_unless_equal, value| {
        SockFilter::new(code as u16, 0, skipped_unless_equal, value)
    };
    // The remote port follows the local one, so one word has both.
    let mut program = vec![step(BPF_LD | BPF_W | BPF_ABS, 0, LOCAL_PORT as u32)];
    for port in ports {
        program.push(step(BPF_JMP | BPF_JEQ | BPF_K, 1, u32::from(*port) << 16));
        program.push(step(BPF_RET | BPF_K, 0, u32::MAX));
    }
    program.push(step(BPF_RET | BPF_K, 0, 0));
    program
}

#[cfg(test)]
mod tests {
    use std::net::TcpListener;
    use std::time::Duration;

    use super::*;

    #[tokio::test]
    async fn a_server_that_stops_listening_is_reported() {
        let server = TcpListener::bind("127.0.0.1:0").unwrap();
        let mut closings = closings(&[1, server.local_addr().unwrap().port()]).unwrap();
        drop(server);
        let reported = tokio::time::timeout(Duration::from_secs(30), closings.next());
        reported.await.unwrap().unwrap();
    }
}
