//! An axum server that members reach at `http://hello`. It knows each caller without a login.
//!
//!     HOPMESH_INVITE=$(sudo hopmesh invite --ephemeral) cargo run --example http_server

use std::{env, io};

use axum::extract::ConnectInfo;
use axum::routing::get;
use axum::serve::ListenerExt;
use hopmesh::{Identity, Node, TcpStream};

#[tokio::main]
async fn main() -> anyhow::Result<()> {
    let settings = env::var("HOPMESH_SETTINGS").unwrap_or_default();
    let node = Node::builder()
        .settings(settings)
        .join(env::var("HOPMESH_INVITE")?)
        .await?;
    let listener = Mesh(node.publish("hello", 80).await?);
    println!("serving http://hello");

    let app = axum::Router::new().route("/", get(greet));
    // With `tap_io`, axum passes a listener's kind of address to handlers.
    let server = axum::serve(
        listener.tap_io(|_| {}),
        app.into_make_service_with_connect_info::<Identity>(),
    );
    tokio::select! {
        served = server => served?,
        stopped = node.stopped() => stopped?,
        interrupted = tokio::signal::ctrl_c() => interrupted?,
    }
    Ok(node.shutdown().await?)
}

async fn greet(ConnectInfo(caller): ConnectInfo<Identity>) -> String {
    format!("hello, {}\n", caller.name)
}

/// A listener for axum, whose addresses are identities.
struct Mesh(hopmesh::Listener);

impl axum::serve::Listener for Mesh {
    type Io = TcpStream;
    type Addr = Identity;

    async fn accept(&mut self) -> (TcpStream, Identity) {
        match self.0.accept().await {
            Ok(accepted) => accepted,
            // `main` reports why the node has stopped.
            Err(_) => std::future::pending().await,
        }
    }

    fn local_addr(&self) -> io::Result<Identity> {
        Err(io::ErrorKind::Unsupported.into())
    }
}
