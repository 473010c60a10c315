//! Tests connections, changes of addresses, ports that are in use, and the shutdown.

use std::io::Read;
use std::net::{TcpListener, UdpSocket};

use super::{Served, ask, hear, laptop, outcome, say};

#[test]
fn a_connection_carries_many_questions() {
    let served = Served::new();
    let mut stream = served.tcp();
    for id in 0..50 {
        say(&mut stream, &laptop(id));
    }
    for id in 0..50 {
        let answer = hear(&mut stream);
        assert_eq!(
            (u16::from_be_bytes([answer[0], answer[1]]), outcome(&answer)),
            (id, (0, 1))
        );
    }
}

#[test]
fn an_idle_or_malformed_connection_is_closed() {
    let served = Served::new();
    let mut silent = served.tcp();
    for nonsense in [&b"\0\x03abc"[..], b"\xff\xff", b"\0\0"] {
        let mut stream = served.tcp();
        std::io::Write::write_all(&mut stream, nonsense).unwrap();
        assert_eq!(stream.read(&mut [0; 1]).unwrap(), 0, "{nonsense:?}");
    }
    // The server closes it after ten seconds.
    assert_eq!(silent.read(&mut [0; 1]).unwrap(), 0);
}

#[test]
fn connections_per_source_are_limited() {
    let served = Served::new();
    let mut held: Vec<_> = (0..8).map(|_| served.tcp()).collect();
    for stream in &mut held {
        say(stream, &laptop(1));
        assert_eq!(outcome(&hear(stream)), (0, 1));
    }
    assert_eq!(served.tcp().read(&mut [0; 1]).unwrap_or(0), 0);
    assert_eq!(served.dns.counters().connections_refused, 1);
    // UDP is not affected, and closing a connection makes room for another.
    assert_eq!(outcome(&ask(&served.udp(), &laptop(2))), (0, 1));
    held.pop();
    let answered = std::iter::repeat_with(|| {
        let mut stream = served.tcp();
        let length = u16::try_from(laptop(3).len()).unwrap().to_be_bytes();
        let question = [&length[..], &laptop(3)].concat();
        // The server rejects the connection until it has noticed that the other one was closed.
        std::io::Write::write_all(&mut stream, &question).is_ok()
            && stream.read_exact(&mut [0; 2]).is_ok()
    });
    assert!(answered.into_iter().take(10_000).any(|answered| answered));
}

#[test]
fn a_port_in_use_is_reported_and_not_fatal() {
    let mut served = Served::new();
    let other = UdpSocket::bind("127.0.0.1:0").unwrap();
    let taken = other.local_addr().unwrap();
    served.dns.rebind([served.address, taken], false);
    assert_eq!(served.dns.addresses(), [served.address]);
    let [problem] = served.dns.problems() else {
        panic!("one problem")
    };
    assert!(problem.to_string().contains(&format!(
        "another program uses the port. Find it with `ss -lnp sport = :{}`",
        taken.port()
    )));
    assert_eq!(outcome(&ask(&served.udp(), &laptop(1))), (0, 1));
    drop(other);
    served.dns.rebind([served.address, taken], false);
    assert!(served.dns.problems().is_empty());
    let client = UdpSocket::bind("127.0.0.1:0").unwrap();
    client.connect(taken).unwrap();
    assert_eq!(outcome(&ask(&client, &laptop(1))), (0, 1));
}

#[test]
fn addresses_change_without_interrupting_those_that_stay() {
    let mut served = Served::new();
    let mut stream = served.tcp();
    let first = served.address;
    served
        .dns
        .rebind([first, "[::1]:0".parse().unwrap()], false);
    let second = served
        .dns
        .addresses()
        .into_iter()
        .find(|address| *address != first)
        .unwrap();
    let client = UdpSocket::bind("[::1]:0").unwrap();
    client.connect(second).unwrap();
    assert_eq!(outcome(&ask(&client, &laptop(1))), (0, 1));
    say(&mut stream, &laptop(2));
    assert_eq!(outcome(&hear(&mut stream)), (0, 1));
    served.dns.rebind([second], false);
    // The connection to the removed address is closed. The port becomes free without a
    // notification.
    assert_eq!(stream.read(&mut [0; 1]).unwrap_or(0), 0);
    assert!(
        std::iter::repeat_with(|| UdpSocket::bind(first))
            .take(10_000)
            .any(|bound| bound.is_ok())
    );
    assert_eq!(outcome(&ask(&client, &laptop(3))), (0, 1));
    assert_eq!(served.dns.addresses(), [second]);
}

#[test]
fn stopping_the_server_frees_the_port() {
    let served = Served::new();
    let address = served.address;
    served.dns.shutdown();
    UdpSocket::bind(address).unwrap();
    TcpListener::bind(address).unwrap();
}
