//! Starting and stopping.

use std::time::Duration;

use hopmesh::{Error, InviteTerms};
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use crate::{builder, founder, member};

#[tokio::test]
async fn a_dropped_node_starts_again_at_once_without_its_services() {
    let folder = tempfile::tempdir().unwrap();
    let saved = || builder("saved").state_dir(folder.path());
    assert!(matches!(saved().start().await, Err(Error::NotFound(_))));
    let node = saved().create("lab").await.unwrap();
    assert!(matches!(saved().start().await, Err(Error::InUse(_))));
    let identity = node.identity().await.unwrap();
    let _listener = node.publish("db", 5432).await.unwrap();
    drop(node);

    let node = saved().start().await.unwrap();
    assert_eq!(node.identity().await.unwrap(), identity);
    assert_eq!(node.watch("db").await.unwrap().next().await.unwrap(), []);
    node.publish("db", 5432).await.unwrap();
}

#[tokio::test]
async fn a_member_starts_with_its_old_invite_but_not_with_that_of_another_network() {
    let folder = tempfile::tempdir().unwrap();
    let saved = || builder("saved").state_dir(folder.path());
    let admin = founder().await;
    let invite = admin.invite(InviteTerms::new()).await.unwrap();
    let addresses = saved().join(&invite).await.unwrap().addresses();
    assert_eq!(saved().join(&invite).await.unwrap().addresses(), addresses);

    let foreign = founder().await.invite(InviteTerms::new()).await.unwrap();
    let error = saved().join(foreign).await.unwrap_err();
    assert!(
        matches!(&error, Error::Start(text) if text.contains("another network")),
        "{error}"
    );
    assert!(
        error.to_string().ends_with("is a member"),
        "a program has no command line: {error}"
    );
}

#[tokio::test]
async fn everything_fails_after_the_node_has_stopped() {
    let node = founder().await;
    let peer = member(&node, "peer").await;
    let listener = node.publish("db", 5432).await.unwrap();
    let socket = node.bind_udp(0).await.unwrap();
    let mut watch = node.watch("nothing").await.unwrap();
    watch.next().await.unwrap();
    let mut remote = peer.connect("db").await.unwrap();
    let (mut stream, _) = listener.accept().await.unwrap();

    let mut buffer = [0; 1];
    let (read, stopped) = tokio::join!(stream.read(&mut buffer), node.shutdown());
    stopped.unwrap();
    node.stopped().await.unwrap();
    read.unwrap_err();
    stream.write_all(b"late").await.unwrap_err();
    socket.recv_from(&mut buffer).await.unwrap_err();
    assert!(matches!(listener.accept().await, Err(Error::Stopped)));
    assert!(matches!(watch.next().await, Err(Error::Stopped)));
    assert!(matches!(node.connect("peer:1").await, Err(Error::Stopped)));
    assert!(
        matches!(remote.read(&mut buffer).await, Ok(0) | Err(_)),
        "the peer must notice too"
    );
}

#[tokio::test]
async fn a_shutdown_waits_for_a_receiver_that_pauses() {
    let server = founder().await;
    let client = member(&server, "client").await;
    let listener = server.publish("sink", 9).await.unwrap();
    let sent = vec![7; 800_000];
    let send = async {
        client
            .connect("sink")
            .await
            .unwrap()
            .write_all(&sent)
            .await
            .unwrap();
        client.shutdown().await.unwrap();
    };
    let mut received = vec![];
    let receive = async {
        let (mut stream, _) = listener.accept().await.unwrap();
        // Longer than a dropped node would wait.
        tokio::time::sleep(Duration::from_secs(3)).await;
        stream.read_to_end(&mut received).await.unwrap();
    };
    tokio::join!(send, receive);
    assert!(received == sent);
}

#[tokio::test]
async fn a_cancelled_join_releases_the_state_directory() {
    let folder = tempfile::tempdir().unwrap();
    let saved = || builder("saved").state_dir(folder.path());
    let unanswered = founder().await.invite(InviteTerms::new()).await.unwrap();
    tokio::time::timeout(Duration::from_millis(200), saved().join(unanswered))
        .await
        .unwrap_err();
    saved().create("lab").await.unwrap();
}

/// The longer the wait, the later the step at which the join is cancelled.
#[tokio::test]
async fn a_cancelled_join_leaves_no_member_behind() {
    let admin = founder().await;
    let invite = admin.invite(InviteTerms::new().reusable()).await.unwrap();
    let mut wait = Duration::from_millis(1);
    while tokio::time::timeout(wait, builder("job").join(&invite))
        .await
        .map(Result::unwrap)
        .is_err()
    {
        wait = wait.mul_f32(1.5);
    }
}

#[tokio::test]
async fn a_network_needs_a_state_directory_unless_it_is_temporary() {
    let private = builder("founder").create("lab").await;
    let open = builder("founder").create_open("town").await;
    for error in [private.unwrap_err(), open.unwrap_err()] {
        assert!(
            matches!(&error, Error::InvalidInput(text) if text.contains("state_dir")),
            "{error}"
        );
    }
}

#[tokio::test]
async fn settings_that_are_only_for_the_daemon_are_refused() {
    for settings in [
        "[[service]]\nname = 'web'\nport = 8080",
        "log.level = 'debug'",
    ] {
        let error = builder("founder")
            .settings(settings)
            .temporary()
            .create("lab")
            .await
            .unwrap_err();
        assert!(
            matches!(&error, Error::InvalidInput(text) if text.contains("only for hopmeshd")),
            "{error}"
        );
    }
}
