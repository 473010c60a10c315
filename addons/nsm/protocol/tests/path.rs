//! Paths and descriptors between a plaintext client and server.
//! addons/nsm/netns-tests/tests/netns/stock_programs.rs covers TLS and tokens.

use std::os::fd::OwnedFd;
use std::time::{Duration, SystemTime};

use nsm_protocol::connection::Connection;
use nsm_protocol::networkservice::NetworkServiceRequest;
use nsm_protocol::networkservice::network_service_client::NetworkServiceClient;
use nsm_protocol::networkservice::network_service_server::{NetworkService, NetworkServiceServer};
use nsm_protocol::{Dialled, Peer, Services, inode, path};
use rustix::fs::{Mode, OFlags};
use tonic::{Code, Request, Response, Result};

/// Returns the connection, and the descriptor that its label names.
struct Echo;

#[tonic::async_trait]
impl NetworkService for Echo {
    async fn request(
        &self,
        request: Request<NetworkServiceRequest>,
    ) -> Result<Response<Connection>> {
        let caller = Peer::of(&request)?;
        let mut connection = request.get_ref().connection.clone().unwrap_or_default();
        path::enter("echo", &caller, request.metadata(), &mut connection)?;
        if let Some(url) = connection.labels.get("file") {
            inode::send(
                &caller.descriptors,
                inode::receive(&caller.descriptors, url)?,
            )?;
        }
        path::leave(&mut connection);
        Ok(Response::new(connection))
    }

    async fn close(&self, _: Request<Connection>) -> Result<Response<()>> {
        Ok(Response::new(()))
    }
}

/// Runs a test with a connection to a server, and the server's socket file.
async fn with_server(test: impl AsyncFnOnce(Dialled, OwnedFd)) -> std::io::Result<()> {
    let directory = tempfile::tempdir()?;
    let socket = directory.path().join("socket");
    let listener = tokio::net::UnixListener::bind(&socket)?;
    let tasks = tokio::task::LocalSet::new();
    let services = Services::default().with(NetworkServiceServer::new(Echo));
    tasks.spawn_local(async move { nsm_protocol::serve(&listener, None, services).await });
    let file = rustix::fs::open(&socket, OFlags::PATH, Mode::empty())?;
    tasks
        .run_until(test(nsm_protocol::dial(&socket).await?, file))
        .await;
    Ok(())
}

async fn request(server: &Dialled, connection: &Connection) -> Result<Connection, Code> {
    let request = NetworkServiceRequest {
        connection: Some(connection.clone()),
        ..Default::default()
    };
    let reply = NetworkServiceClient::new(server.channel.clone())
        .request(request)
        .await;
    reply
        .map(Response::into_inner)
        .map_err(|status| status.code())
}

#[tokio::test]
async fn a_refresh_keeps_the_segments_and_a_malformed_path_is_refused() -> std::io::Result<()> {
    with_server(async |server, _| {
        let mut first = request(&server, &Connection::default()).await.unwrap();
        let soon = SystemTime::now() + Duration::from_secs(5);
        first.path.as_mut().unwrap().path_segments[0].expires = Some(soon.into());
        let mut second = request(&server, &first).await.unwrap();
        let ids = |one: &Connection| {
            Vec::from_iter(
                one.path
                    .clone()
                    .unwrap()
                    .path_segments
                    .into_iter()
                    .map(|segment| segment.id),
            )
        };
        assert_eq!(ids(&second), [first.id.clone(), ids(&first).remove(1)]);
        assert_eq!(path::verify(&server.peer, &second).unwrap(), soon);
        for index in [1, 2, u32::MAX] {
            second.path.as_mut().unwrap().index = index;
            assert_eq!(request(&server, &second).await, Err(Code::InvalidArgument));
        }
    })
    .await
}

#[tokio::test]
async fn passes_descriptors_both_ways_and_dials_only_the_owners_socket() -> std::io::Result<()> {
    with_server(async |mut server, file| {
        let url = inode::send(&server.peer.descriptors, file).unwrap();
        let connection = Connection {
            labels: [("file".into(), url.clone())].into(),
            ..Default::default()
        };
        request(&server, &connection).await.unwrap();
        let file = inode::receive(&server.peer.descriptors, &url).unwrap();
        let second = nsm_protocol::dial_descriptor(&file, &server.peer)
            .await
            .unwrap();
        assert_eq!(
            request(&second, &connection).await,
            Err(Code::InvalidArgument)
        );
        server.peer.uid += 1;
        assert!(
            nsm_protocol::dial_descriptor(&file, &server.peer)
                .await
                .is_err()
        );
    })
    .await
}
