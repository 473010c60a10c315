//! Publishing, connecting and watching.

use std::io::ErrorKind;

use hopmesh::{Error, InviteTerms, Service};
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use crate::{await_instances, builder, founder, member};

/// The spawn proves that the futures are `Send`.
#[tokio::test(flavor = "multi_thread")]
async fn a_new_member_connects_at_once_and_the_server_knows_it() {
    let test = tokio::spawn(async {
        let server = founder().await;
        let invite = server
            .invite(InviteTerms::new().tag("billing"))
            .await
            .unwrap();
        let client = builder("client").join(invite).await.unwrap();
        let listener = server.publish("db", 5432).await.unwrap();
        let mut stream = client.connect("db:5432").await.unwrap();
        stream.write_all(b"ping").await.unwrap();
        stream.shutdown().await.unwrap();

        let (mut accepted, caller) = listener.accept().await.unwrap();
        assert_eq!(caller, client.identity().await.unwrap());
        assert!(caller.name == "client" && caller.has_tag("billing") && !caller.is_guest);
        assert_eq!(accepted.peer_addr(), stream.local_addr());
        let mut request = String::new();
        accepted.read_to_string(&mut request).await.unwrap();
        assert_eq!(request, "ping");
    });
    test.await.unwrap();
}

#[tokio::test]
async fn every_form_of_an_address_connects() {
    let server = founder().await;
    let listener = server.publish("db", 0).await.unwrap();
    let client = member(&server, "client").await;
    let port = listener.port();
    let [v4, v6] = server.addresses()[..] else {
        panic!("a node has two addresses")
    };
    for host in [
        "db",
        "founder",
        "db.lab.internal",
        &v4.to_string(),
        &format!("[{v6}]"),
    ] {
        client.connect(format!("{host}:{port}")).await.unwrap();
    }
    assert_eq!(client.connect("db").await.unwrap().peer_addr().port(), port);
    server.connect("db").await.unwrap();

    let refused = client.connect("founder:1").await.unwrap_err();
    assert!(
        matches!(&refused, Error::Io(error) if error.kind() == ErrorKind::ConnectionRefused),
        "{refused}"
    );
    for malformed in ["db:http", "db:0", "", "10.0.0.1"] {
        assert!(
            matches!(client.connect(malformed).await, Err(Error::InvalidInput(_))),
            "{malformed}"
        );
    }
}

#[tokio::test]
async fn a_connection_never_leaves_the_mesh() {
    let outside = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let node = founder().await;
    let port = outside.local_addr().unwrap().port();
    for host in ["127.0.0.1", "localhost", "nobody"] {
        assert!(
            matches!(
                node.connect(format!("{host}:{port}")).await,
                Err(Error::NotFound(_))
            ),
            "{host}"
        );
    }
    let socket = node.bind_udp(0).await.unwrap();
    socket
        .send_to(b"lost", "192.0.2.7:9".parse().unwrap())
        .await
        .unwrap_err();
}

#[tokio::test]
async fn a_datagram_is_answered_and_its_sender_is_known() {
    let server = founder().await;
    let client = member(&server, "client").await;
    let service = server.publish_udp("clock", 37).await.unwrap();
    let socket = client.bind_udp(0).await.unwrap();
    socket
        .send_to(b"time?", client.resolve("clock").await.unwrap()[0])
        .await
        .unwrap();

    let mut buffer = [0; 16];
    let (length, from) = service.recv_from(&mut buffer).await.unwrap();
    assert_eq!(&buffer[..length], b"time?");
    assert_eq!(server.whois(from.ip()).await.unwrap().name, "client");
    service.send_to(b"noon", from).await.unwrap();
    assert_eq!(socket.recv_from(&mut buffer).await.unwrap().0, 4);
}

#[tokio::test]
async fn a_watch_follows_instances_until_their_listeners_or_nodes_are_dropped() {
    let first = founder().await;
    let second = member(&first, "second").await;
    let observer = member(&first, "observer").await;
    let mut watch = observer.watch("chat").await.unwrap();
    assert_eq!(watch.next().await.unwrap(), []);

    let chat = Service::new("chat").shared().label("room", "blue");
    let listener = first.publish(chat.clone(), 7000).await.unwrap();
    assert_eq!(watch.next().await.unwrap()[0].labels["room"], "blue");
    let _listener = second.publish(chat, 0).await.unwrap();
    await_instances(&mut watch, &["founder", "second"]).await;
    drop(listener);
    await_instances(&mut watch, &["second"]).await;
    observer.connect("chat").await.unwrap();
    drop(second);
    await_instances(&mut watch, &[]).await;
}

#[tokio::test]
async fn a_name_and_a_port_are_in_use_until_the_listener_is_dropped() {
    let node = founder().await;
    let other = member(&node, "other").await;
    let listener = node.publish("db", 1).await.unwrap();
    assert!(matches!(node.publish("db", 2).await, Err(Error::InUse(_))));
    assert!(matches!(
        node.publish("mail", 1).await,
        Err(Error::InUse(_))
    ));
    assert!(matches!(
        node.publish("d b", 2).await,
        Err(Error::InvalidInput(_))
    ));
    other.resolve("db").await.unwrap();
    assert!(matches!(other.publish("db", 1).await, Err(Error::InUse(_))));

    drop(listener);
    drop(node.publish("db", 1).await.unwrap());
    other.publish("db", 1).await.unwrap();
}
