//! Checks over loopback what ends a wait, and what the wait reports.

use std::net::{Ipv4Addr, Ipv6Addr};
use std::sync::Arc;
use std::time::Duration;

use super::*;
use crate::clock;
use crate::udp::{ReceiveBuffers, SPARE_FIRST, TEST, Udp};

/// Maximum time to wait for a datagram at a spare socket that another thread has opened.
const PATIENCE: Duration = Duration::from_secs(10);

fn loopback(udp: &Udp, socket: SocketId) -> std::net::SocketAddr {
    (Ipv4Addr::LOCALHOST, udp.port_of(socket).unwrap()).into()
}

#[test]
fn a_wake_before_the_wait_is_not_lost_and_counts_once() {
    let udp = Udp::bind(0).unwrap();
    let wake = Wake::new().unwrap();
    let mut poll = Poll::new(None, &udp, &wake).unwrap();
    wake.wake();
    wake.wake();
    assert_eq!(
        poll.wait(None).unwrap(),
        Ready {
            wake: true,
            ..Ready::default()
        }
    );
    assert_eq!(poll.wait(Some(Duration::ZERO)).unwrap(), Ready::default());
}

#[test]
fn another_thread_ends_the_wait() {
    let udp = Udp::bind(0).unwrap();
    let wake = Arc::new(Wake::new().unwrap());
    let other = std::thread::spawn({
        let wake = Arc::clone(&wake);
        move || wake.wake()
    });
    assert!(
        Poll::new(None, &udp, &wake)
            .unwrap()
            .wait(None)
            .unwrap()
            .wake
    );
    other.join().unwrap();
}

#[test]
fn each_ready_socket_is_reported_separately() {
    let udp = Udp::bind(0).unwrap();
    let wake = Wake::new().unwrap();
    let mut poll = Poll::new(None, &udp, &wake).unwrap();
    let mut buffers = ReceiveBuffers::new();
    udp.send((Ipv4Addr::LOCALHOST, udp.port()).into(), b"x")
        .unwrap();
    assert_eq!(
        poll.wait(None).unwrap(),
        Ready {
            sockets: &[(SocketId::MAIN, Family::V4)],
            ..Ready::default()
        }
    );
    assert_eq!(
        udp.receive(SocketId::MAIN, Family::V4, &mut buffers, |_, _| {})
            .unwrap(),
        1
    );
    udp.send((Ipv6Addr::LOCALHOST, udp.port()).into(), b"x")
        .unwrap();
    assert_eq!(
        poll.wait(None).unwrap(),
        Ready {
            sockets: &[(SocketId::MAIN, Family::V6)],
            ..Ready::default()
        }
    );
    assert_eq!(
        udp.receive(SocketId::MAIN, Family::V6, &mut buffers, |_, _| {})
            .unwrap(),
        1
    );
    udp.send((Ipv4Addr::LOCALHOST, udp.test_port()).into(), b"x")
        .unwrap();
    assert_eq!(
        poll.wait(None).unwrap(),
        Ready {
            sockets: &[(TEST, Family::V4)],
            ..Ready::default()
        }
    );
    assert_eq!(
        udp.receive(TEST, Family::V4, &mut buffers, |_, _| {})
            .unwrap(),
        1
    );
    udp.send((Ipv6Addr::LOCALHOST, udp.test_port()).into(), b"x")
        .unwrap();
    assert_eq!(
        poll.wait(None).unwrap(),
        Ready {
            sockets: &[(TEST, Family::V6)],
            ..Ready::default()
        }
    );
}

#[test]
fn an_unread_socket_is_reported_again() {
    let udp = Udp::bind(0).unwrap();
    let wake = Wake::new().unwrap();
    let mut poll = Poll::new(None, &udp, &wake).unwrap();
    udp.send((Ipv4Addr::LOCALHOST, udp.port()).into(), b"x")
        .unwrap();
    for _ in 0..3 {
        assert_eq!(
            poll.wait(Some(PATIENCE)).unwrap().sockets,
            [(SocketId::MAIN, Family::V4)]
        );
    }
}

#[test]
fn a_wait_ends_at_its_timeout() {
    let udp = Udp::bind(0).unwrap();
    let wake = Wake::new().unwrap();
    let mut poll = Poll::new(None, &udp, &wake).unwrap();
    assert_eq!(
        poll.wait(Some(Duration::from_millis(5))).unwrap(),
        Ready::default()
    );
}

#[test]
fn reports_exactly_the_ready_sockets_among_256_spares() {
    let udp = Udp::bind(0).unwrap();
    let wake = Wake::new().unwrap();
    let mut poll = Poll::new(None, &udp, &wake).unwrap();
    let mut buffers = ReceiveBuffers::new();
    let spares: Vec<SocketId> = (0..256).map(|i| SocketId(SPARE_FIRST.0 + i)).collect();
    spares.iter().for_each(|&id| udp.open_spare(id).unwrap());
    assert_eq!(poll.wait(Some(Duration::ZERO)).unwrap(), Ready::default());

    let some: Vec<SocketId> = spares.iter().copied().step_by(50).collect();
    for wanted in [&some, &spares] {
        wanted
            .iter()
            .for_each(|&id| udp.send(loopback(&udp, id), &id.0.to_be_bytes()).unwrap());
        let expected: Vec<_> = wanted.iter().map(|&id| (id, Family::V4)).collect();
        let mut named = vec![];
        let since = clock::now();
        // Loopback may deliver after `send` has returned. Then the sockets are reported one after
        // the other.
        while named.len() < expected.len() {
            named = poll.wait(Some(PATIENCE)).unwrap().sockets.to_vec();
            named.sort_by_key(|(id, _)| *id);
            assert!(
                since.elapsed() < PATIENCE,
                "all spares must be reported at once, but only {} were",
                named.len()
            );
            assert!(
                !named.is_empty() && named.iter().all(|one| expected.contains(one)),
                "{named:?}"
            );
        }
        assert_eq!(named, expected);
        for (id, family) in named {
            let mut got = vec![];
            let count = udp.receive(id, family, &mut buffers, |from, bytes| {
                got.push((from, bytes.to_vec()))
            });
            assert_eq!(count.unwrap(), 1);
            assert_eq!(
                got,
                [(loopback(&udp, SocketId::MAIN), id.0.to_be_bytes().to_vec())]
            );
        }
        assert_eq!(poll.wait(Some(Duration::ZERO)).unwrap(), Ready::default());
    }
}

#[test]
fn a_spare_that_is_opened_during_the_wait_ends_it() {
    let udp = Udp::bind(0).unwrap();
    let wake = Wake::new().unwrap();
    let mut poll = Poll::new(None, &udp, &wake).unwrap();
    std::thread::scope(|scope| {
        scope.spawn(|| {
            udp.open_spare(SPARE_FIRST).unwrap();
            udp.send(loopback(&udp, SPARE_FIRST), b"x").unwrap();
        });
        let ready = poll.wait(Some(PATIENCE)).unwrap();
        assert_eq!(
            ready,
            Ready {
                sockets: &[(SPARE_FIRST, Family::V4)],
                ..Ready::default()
            }
        );
    });
}

#[test]
fn a_closed_spare_is_not_waited_for() {
    let udp = Udp::bind(0).unwrap();
    let wake = Wake::new().unwrap();
    let mut poll = Poll::new(None, &udp, &wake).unwrap();
    udp.open_spare(SPARE_FIRST).unwrap();
    udp.send(loopback(&udp, SPARE_FIRST), b"x").unwrap();
    udp.close_spare(SPARE_FIRST);
    assert_eq!(poll.wait(Some(Duration::ZERO)).unwrap(), Ready::default());
}

#[tokio::test]
async fn a_cancelled_sleep_does_not_end_the_next_one_early() {
    use futures_util::FutureExt;

    const STEP: Duration = Duration::from_millis(20);
    let mut timer = Timer::new().unwrap();
    let _cancelled = timer.sleep_until(clock::now() + STEP).now_or_never();
    tokio::time::sleep(2 * STEP).await;
    let deadline = clock::now() + STEP;
    timer.sleep_until(deadline).await;
    assert!(clock::now() >= deadline);
    timer.sleep_until(deadline).await;
}
