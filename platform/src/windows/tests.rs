//! These tests need an administrator, because they write to the registry.
//! `netns-tests/tests/platforms/wine.rs` runs them.

use std::io::{ErrorKind, Write};
use std::net::{TcpListener, TcpStream, UdpSocket};

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use windows_registry::LOCAL_MACHINE;
use wire::service::Protocol;

use super::resolver::{TCPIP, adapters};
use super::{durable, file, listeners, nrpt};
use crate::host::{PlainJournal, ResolverPlan, Zone};
use crate::lock::{LockError, StateLock};
use crate::process::effective_uid;
use crate::socket::{Connection, Socket};

#[tokio::test]
async fn name_resolution_rules_are_written_repaired_and_removed_after_a_crash() {
    let directory = tempfile::tempdir().unwrap();
    let journal = PlainJournal::open(directory.path()).unwrap();
    let adapter = adapters().unwrap().remove(0);
    let zone = |name| Zone::new(name).unwrap();
    let plan = ResolverPlan {
        interface: "hm-test".to_owned(),
        index: adapter.index,
        servers: vec![[10, 77, 0, 1].into(), [127, 77, 0, 1].into()],
        zones: [
            vec![zone("home.internal")],
            Zone::reverse("100.64.0.0/10".parse().unwrap()),
        ]
        .concat(),
        is_everything: false,
        yields_to_tls: false,
        search: Some(zone("short-names.home.internal")),
    };
    let table = LOCAL_MACHINE.create(nrpt::LOCAL_RULES).unwrap();
    table.create("foreign").unwrap();
    let names = || {
        table
            .keys()
            .unwrap()
            .filter(|name| name.contains("hm-test") || name == "foreign")
            .count()
    };
    let interface = format!(r"{TCPIP}\Interfaces\{}", adapter.guid);
    let search = || {
        LOCAL_MACHINE
            .open(&interface)
            .unwrap()
            .get_string("SearchList")
            .ok()
    };

    let mut resolver = nrpt::open();
    resolver.apply(&plan, &journal).await.unwrap();
    assert_eq!(names(), 3, "65 zones need two rules");
    let rule = table.open("Hopmesh hm-test 0").unwrap();
    assert_eq!(
        rule.get_multi_string("Name").unwrap()[..2],
        [".home.internal", ".64.100.in-addr.arpa"]
    );
    assert_eq!(
        rule.get_string("GenericDNSServers").unwrap(),
        "10.77.0.1;127.77.0.1"
    );
    assert_eq!(search().as_deref(), Some("short-names.home.internal"));
    assert!(!resolver.is_lost(&plan));
    table.remove_tree("Hopmesh hm-test 1").unwrap();
    assert!(resolver.is_lost(&plan));
    resolver.apply(&plan, &journal).await.unwrap();
    assert!(!resolver.is_lost(&plan));
    let smaller = ResolverPlan {
        zones: vec![zone("home.internal")],
        search: None,
        ..plan.clone()
    };
    resolver.apply(&smaller, &journal).await.unwrap();
    assert_eq!((names(), search()), (2, None));
    resolver.apply(&plan, &journal).await.unwrap();

    let mut after_crash = nrpt::open();
    assert!(after_crash.restore(&journal).await.unwrap());
    assert_eq!((names(), search()), (1, None));
    assert!(!after_crash.restore(&journal).await.unwrap());
    table.remove_tree("foreign").unwrap();
}

#[tokio::test]
async fn a_pipe_has_one_daemon_which_knows_its_clients() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("control.sock");
    assert_eq!(
        Connection::open(&path).await.unwrap_err().kind(),
        ErrorKind::NotFound
    );
    let socket = Socket::bind(&path).unwrap();
    let (client, server) = tokio::join!(Connection::open(&path), socket.accept());
    let server = server.unwrap();
    assert_eq!(server.peer().map(|peer| peer.uid), Some(effective_uid()));
    let mut client = client.unwrap().into_stream(0);
    client.write_u8(7).await.unwrap();
    assert_eq!(server.into_stream(0).read_u8().await.unwrap(), 7);
    assert_eq!(
        Socket::bind(&path).unwrap_err().kind(),
        ErrorKind::AddrInUse
    );
}

#[test]
fn a_private_file_is_replaced_without_leftovers_while_it_is_read() {
    let directory = tempfile::tempdir().unwrap();
    let state = directory.path().join("state");
    durable::create_directory(&state, 0o700).unwrap();
    let path = state.join("key");
    std::fs::write(state.join(".key.tmp-1"), "left over").unwrap();
    durable::write(&path, b"old", durable::PRIVATE).unwrap();
    let reader = std::fs::File::open(&path).unwrap();
    std::thread::scope(|scope| {
        scope.spawn(|| durable::write(&path, b"new", durable::PRIVATE).unwrap());
        drop(reader);
    });
    assert_eq!(std::fs::read(&path).unwrap(), b"new");
    assert_eq!(state.read_dir().unwrap().count(), 1);
    for path in [&state, &path] {
        let metadata = path.metadata().unwrap();
        assert_eq!(file::owner(path, &metadata), effective_uid());
        assert!(!file::is_open_to_others(path, &metadata));
    }
}

#[test]
fn a_lock_names_its_holder_until_it_is_dropped() {
    let directory = tempfile::tempdir().unwrap();
    let lock = StateLock::acquire(directory.path()).unwrap();
    let second = StateLock::acquire(directory.path());
    assert!(
        matches!(second, Err(LockError::AlreadyRunning { pid }) if pid == Some(std::process::id()))
    );
    drop(lock);
    StateLock::acquire(directory.path()).unwrap();
}

#[test]
fn a_client_has_an_owner_only_while_its_socket_exists() {
    for address in ["127.0.0.1:0", "[::1]:0"] {
        let listener = TcpListener::bind(address).unwrap();
        let server = listener.local_addr().unwrap();
        let tcp = TcpStream::connect(server).unwrap();
        assert!(
            listeners::list(Protocol::Tcp)
                .unwrap()
                .iter()
                .any(|socket| socket.address == server)
        );
        let udp = UdpSocket::bind(address).unwrap();
        // Wine knows the process of a socket only after its first use.
        (&tcp).write_all(b"hello").unwrap();
        udp.send_to(b"hello", server).unwrap();
        let sender = udp.local_addr().unwrap();
        let owner = listeners::owner(Protocol::Tcp, tcp.local_addr().unwrap(), server).ok();
        // Wine 8 lists no process for TCP over IPv6.
        assert!(owner == Some(effective_uid()) || (owner.is_none() && server.is_ipv6()));
        assert_eq!(
            listeners::owner(Protocol::Udp, sender, server).unwrap(),
            effective_uid()
        );
        assert!(
            listeners::owner(Protocol::Tcp, server, server).is_err(),
            "a listener must not count as a client"
        );
        drop(udp);
        assert!(listeners::owner(Protocol::Udp, sender, server).is_err());
    }
}
