use std::io::IoSliceMut;
use std::os::fd::AsRawFd;

use nix::sys::socket::{ControlMessageOwned, MsgFlags, recvmsg, setsockopt, sockopt};

use super::*;

/// The TTL or hop limit of the next datagram.
fn receive_hops(receiver: &std::net::UdpSocket) -> i32 {
    let mut control = nix::cmsg_space!(i32);
    let mut byte = [0];
    let mut buffers = [IoSliceMut::new(&mut byte)];
    let received = recvmsg::<()>(
        receiver.as_raw_fd(),
        &mut buffers,
        Some(&mut control),
        MsgFlags::empty(),
    );
    match received.unwrap().cmsgs().unwrap().next() {
        Some(ControlMessageOwned::Ipv4Ttl(hops) | ControlMessageOwned::Ipv6HopLimit(hops)) => hops,
        other => panic!("the kernel must report the limit, but reports {other:?}"),
    }
}

#[tokio::test]
async fn only_openers_have_a_low_hop_limit_in_both_ip_versions() {
    let socket = Socket::bind(0, mpsc::channel(1).0).unwrap();
    let v4 = std::net::UdpSocket::bind("127.0.0.1:0").unwrap();
    let v6 = std::net::UdpSocket::bind("[::1]:0").unwrap();
    setsockopt(&v4, sockopt::Ipv4RecvTtl, &true).unwrap();
    setsockopt(&v6, sockopt::Ipv6RecvHopLimit, &true).unwrap();
    for receiver in [v4, v6] {
        let route = Route::main(receiver.local_addr().unwrap());
        let [before, opener, after] = [None, Some(2), None].map(|ttl| {
            socket.perform(Action::Send {
                route,
                datagram: vec![0],
                ttl,
            });
            receive_hops(&receiver)
        });
        assert_eq!((opener, after), (2, before), "{route:?}");
    }
}
