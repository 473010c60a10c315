//! Hostile visitors, texts and files.

use std::net::IpAddr;

use quinn::ConnectionError;

use crate::limits::{
    HANDSHAKES_MAX, PRIVATE_RENDEZVOUS_MAX, RELAYED_HANDSHAKES_MAX, RENDEZVOUS_MAX,
    SOURCE_CONNECTIONS_MAX, VISITORS_MAX, VISITS_MAX,
};
use crate::link::{Link, derive};
use crate::location::{Location, Record};
use crate::message::Message;
use crate::shares::{PathKind, Refusal, Share, Shares};
use crate::{quic, reception};

pub(crate) fn share() -> Share {
    let share = serde_json::json!({
        "name": "web", "protocol": "tcp", "seed": vec![1; 32], "secret": vec![2; 16], "rendezvous": vec![3; 32],
    });
    serde_json::from_value(share).unwrap()
}

fn shares() -> (tempfile::TempDir, Shares) {
    let folder = tempfile::tempdir().unwrap();
    let shares = Shares::open(folder.path().join("shares")).unwrap();
    (folder, shares)
}

fn host(number: u8) -> IpAddr {
    [192, 0, 2, number].into()
}

/// Gateways see the server name, so the handshake alone must admit nobody.
#[tokio::test]
async fn a_wrong_secret_is_rejected_and_does_not_count_as_a_use() {
    let (_folder, shares) = shares();
    let share = Share {
        uses_max: Some(1),
        ..share()
    };
    let shared = shares.add(share.clone()).unwrap();
    let config = quic::server([&share].into_iter()).unwrap();
    let mut endpoint = quinn::Endpoint::server(config, "127.0.0.1:0".parse().unwrap()).unwrap();
    endpoint
        .set_default_client_config(quic::client(share.key().verifying_key().to_bytes()).unwrap());
    for (secret, is_admitted) in [([9; 16], false), (share.secret, true)] {
        let visitor = async {
            let connect = endpoint.connect(
                endpoint.local_addr().unwrap(),
                &quic::server_name(&share.secret),
            );
            let connection = connect.unwrap().await.unwrap();
            let (mut request, answer) = connection.open_bi().await.unwrap();
            request.write_all(&[secret, secret].concat()).await.unwrap();
            (connection, answer)
        };
        let owner = async {
            reception::admit(&shares, endpoint.accept().await.unwrap(), host(1), || false).await
        };
        let ((connection, _answer), admitted) = tokio::join!(visitor, owner);
        assert_eq!(admitted.is_ok(), is_admitted);
        assert_eq!(
            shared.history.borrow().visits.len(),
            usize::from(is_admitted)
        );
        if !is_admitted {
            let ConnectionError::ApplicationClosed(close) = connection.closed().await else {
                panic!("the owner must close the connection with a reason")
            };
            assert_eq!(close.error_code.into_inner(), Refusal::Unknown as u64);
        }
    }
}

#[test]
fn one_visitor_can_neither_erase_the_log_nor_connect_without_limit() {
    let (_folder, shares) = shares();
    let shared = shares.add(share()).unwrap();
    let admit = |token: usize, from| {
        shares.admit(
            &shared,
            (token as u128).to_be_bytes(),
            host(from),
            PathKind::Direct,
        )
    };
    assert!(admit(0, 1).is_ok() && (0..2 * VISITS_MAX).all(|token| admit(token, 2).is_ok()));
    let visits = shared.history.borrow().visits.clone();
    assert_eq!((visits.len(), visits[0].address), (VISITS_MAX, host(1)));
    let _held: Vec<_> = (0..VISITORS_MAX).map(|_| admit(0, 2).unwrap()).collect();
    assert_eq!(admit(0, 2).err(), Some(Refusal::Busy));
}

#[test]
fn a_few_addresses_cannot_keep_a_new_visitor_out() {
    let (_folder, shares) = shares();
    let shared = shares.add(share()).unwrap();
    let admit = |from| shares.admit(&shared, [from; 16], host(from), PathKind::Direct);
    let mut entrance = reception::Entrance::default();
    let hostile = || (1..=16).cycle();
    let handshakes = Vec::from_iter(hostile().map_while(|from| entrance.acquire(None, host(from))));
    let visits = Vec::from_iter(hostile().map_while(|from| admit(from).ok()));
    let sockets = visits.iter().cycle().map_while(|it| it.reserve_socket());
    let sockets = Vec::from_iter(sockets);
    assert_eq!(
        [handshakes.len(), visits.len()],
        [HANDSHAKES_MAX, VISITORS_MAX]
    );

    let _handshake = entrance.acquire(None, host(99)).unwrap();
    let visit = admit(99).unwrap();
    let _socket = visit.reserve_socket().unwrap();
    let displaced = visits.iter().filter(|it| it.slot.end().is_cancelled());
    assert_eq!(displaced.count(), 1);
    assert!(sockets.iter().any(|socket| socket.end().is_cancelled()));
}

#[test]
fn one_ipv6_customer_cannot_displace_the_visitors_behind_a_nat() {
    let (_folder, shares) = shares();
    let shared = shares.add(share()).unwrap();
    let admit = |from| shares.admit(&shared, [1; 16], from, PathKind::Direct).ok();
    let class = [(); 30].map(|()| admit(host(1)).unwrap());
    let block = |number: u16| IpAddr::from([0x2001, 0xdb8, 0, number << 8, 0, 0, 0, 1]);
    let _flood = Vec::from_iter((0..256).map(block).map(admit));
    assert!(class.iter().all(|visit| !visit.slot.end().is_cancelled()));
}

#[test]
fn a_gateway_that_invents_visitors_blocks_no_other_path() {
    let mut entrance = reception::Entrance::default();
    let [hostile, honest] = [1, 2].map(|number| Some((host(number), 1).into()));
    let from_one: Vec<_> = (0..255)
        .map_while(|_| entrance.acquire(hostile, host(0)))
        .collect();
    let from_all: Vec<_> = (1..255)
        .map_while(|number| entrance.acquire(hostile, host(number)))
        .collect();
    assert_eq!(from_one.len(), SOURCE_CONNECTIONS_MAX);
    let running = from_one.iter().chain(&from_all);
    let running = running.filter(|(_, handshake)| !handshake.end().is_cancelled());
    assert_eq!(running.count(), RELAYED_HANDSHAKES_MAX);
    assert!(
        entrance.acquire(honest, host(0)).is_some() && entrance.acquire(None, host(0)).is_some()
    );
}

#[tokio::test]
async fn an_admitted_visitor_counts_only_on_the_current_path_of_its_connection() {
    let (_folder, shares) = shares();
    let id = shares.add(share()).unwrap().rendezvous;
    let loopback = "127.0.0.1:0".parse().unwrap();
    let owner =
        quinn::Endpoint::server(quic::server([&share()].into_iter()).unwrap(), loopback).unwrap();
    let visitor = quinn::Endpoint::client(loopback).unwrap();
    let enter = async {
        let config = quic::client(share().key().verifying_key().to_bytes()).unwrap();
        let name = quic::server_name(&share().secret);
        let connection = visitor
            .connect_with(config, owner.local_addr().unwrap(), &name)
            .unwrap()
            .await
            .unwrap();
        let (mut request, mut answer) = connection.open_bi().await.unwrap();
        request
            .write_all(&[share().secret; 2].concat())
            .await
            .unwrap();
        answer.read_exact(&mut [0]).await.unwrap();
        connection
    };
    let admit =
        async { reception::admit(&shares, owner.accept().await.unwrap(), host(1), || false).await };
    let (outer, admitted) = tokio::join!(enter, admit);
    let (inner, visit) = admitted.unwrap();
    let first = visitor.local_addr().unwrap();
    assert!(shares.has_visitor(id, first) && !shares.has_visitor([0; 8], first));

    visitor
        .rebind(std::net::UdpSocket::bind("127.0.0.2:0").unwrap())
        .unwrap();
    let second = visitor.local_addr().unwrap();
    let (mut stream, _answer) = outer.open_bi().await.unwrap();
    stream.write_all(&[0]).await.unwrap();
    let _received = inner.accept_bi().await.unwrap();
    assert!(shares.has_visitor(id, second) && !shares.has_visitor(id, first));
    drop(visit);
    assert!(!shares.has_visitor(id, second));
}

#[test]
fn rendezvous_keys_are_limited_and_end_with_their_shares() {
    /// The keys that a gateway with version 0.2.0 accepts.
    const OLD_GATEWAY_MAX: usize = 8;
    let (_folder, shares) = shares();
    let add = || {
        let rendezvous = shares.choose_rendezvous(false);
        shares
            .add(Share {
                rendezvous,
                ..share()
            })
            .unwrap()
    };
    let first = add();
    let ended = [(); RENDEZVOUS_MAX].map(|()| {
        let shared = add();
        shares.stop(&shared);
        shared
    });
    let open = [(); 40].map(|()| add());
    assert!(ended.iter().all(|it| !shares.is_open(it.rendezvous)));
    let ids: Vec<_> = shares.rendezvous_keys().iter().map(|key| key.0).collect();
    assert_eq!(ids.len(), OLD_GATEWAY_MAX);
    let mut all = open.iter().chain([&first]);
    assert!(all.all(|shared| ids.contains(&shared.rendezvous)));
    ended
        .iter()
        .for_each(|shared| shared.history.borrow_mut().ended_unix = Some(0));
    assert_eq!(shares.rendezvous_keys().len(), PRIVATE_RENDEZVOUS_MAX);
}

#[test]
fn a_damaged_file_is_reported_and_kept() {
    let (folder, shares) = shares();
    shares.add(share()).unwrap();
    let path = folder.path().join("shares");
    let bytes = std::fs::read(&path).unwrap();
    for damaged in [&[], &bytes[..bytes.len() / 2], &[0; 100]] {
        std::fs::write(&path, damaged).unwrap();
        assert!(
            Shares::open(path.clone()).is_err_and(|error| error.to_string().contains("is damaged"))
        );
        assert_eq!(std::fs::read(&path).unwrap(), damaged);
    }
}

#[test]
fn an_entry_cannot_direct_probes_into_the_lan() {
    let public = vec![(host(1), 53).into()];
    for local in [
        "127.0.0.1:53",
        "192.168.1.1:53",
        "224.0.0.251:5353",
        "[::ffff:10.0.0.1]:53",
        "[fd00::1]:53",
    ] {
        let location = |port, all: Vec<_>| Location {
            port,
            direct: all.clone(),
            reflexive: all.clone(),
            gateways: all.clone(),
            nodes: all,
        };
        let mut hostile = location(53, vec![local.parse().unwrap(), public[0]]);
        hostile.restrict();
        assert_eq!(hostile, location(crate::limits::PORT, public.clone()));
    }
}

#[test]
fn parsers_survive_garbage() {
    let mut messages = 0;
    let mut locations = 0;
    for seed in 0..3000usize {
        // Small bytes are valid kinds and tags, so they get further into the parsers.
        let mask = [0xff, 0x0f, 0x01][seed / 1000];
        let blocks = (0..10).flat_map(|block| derive::<32>(&seed.to_be_bytes(), &[block]));
        let bytes: Vec<_> = blocks.take(seed % 320).map(|byte| byte & mask).collect();
        if let Some((message, payload)) = Message::decode(&bytes) {
            assert_eq!(message.encode(payload), bytes, "seed {seed}");
            messages += 1;
        }
        if let Some(location) = Location::decode(&bytes) {
            assert_eq!(
                Location::decode(&location.encode()),
                Some(location),
                "seed {seed}"
            );
            locations += 1;
        }
        for text in [
            data_encoding::BASE32_NOPAD.encode(&bytes),
            String::from_utf8_lossy(&bytes).into(),
        ] {
            assert!(
                format!("hopshare1{text}").parse::<Link>().is_err(),
                "seed {seed}"
            );
        }
        assert_eq!(Record::open(&[2; 16], bytes), None, "seed {seed}");
    }
    assert!(
        messages > 100 && locations > 100,
        "over 100 of each must parse, but got {messages} messages and {locations} locations"
    );
    assert!(
        format!("hopshare1{}", " a".repeat(100_000))
            .parse::<Link>()
            .is_err()
    );
}

#[test]
fn a_share_of_version_0_2_gets_the_user_of_its_server() {
    let (_folder, shares) = shares();
    let server = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let port = Some(server.local_addr().unwrap().port());
    let shared = shares.add(Share { port, ..share() }).unwrap();
    assert_eq!(
        shared.share.user.get(),
        Some(rustix::process::geteuid().as_raw())
    );
}
