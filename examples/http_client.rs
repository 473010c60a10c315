//! Fetches a page from a service of the network with hyper.
//!
//!     HOPMESH_INVITE=$(sudo hopmesh invite --ephemeral) cargo run --example http_client http://hello/

use std::env;

use anyhow::Context;
use http_body_util::BodyExt;
use hyper::{Request, Uri};
use hyper_util::rt::TokioIo;

#[tokio::main]
async fn main() -> anyhow::Result<()> {
    let url: Uri = env::args().nth(1).context("give a URL")?.parse()?;
    let host = url.host().context("the URL has no host")?;

    let settings = env::var("HOPMESH_SETTINGS").unwrap_or_default();
    let node = hopmesh::Node::builder()
        .settings(settings)
        .join(env::var("HOPMESH_INVITE")?)
        .await?;
    let stream = node
        .connect(format!("{host}:{}", url.port_u16().unwrap_or(80)))
        .await?;

    let (mut sender, connection) =
        hyper::client::conn::http1::handshake(TokioIo::new(stream)).await?;
    tokio::spawn(connection);
    let request = Request::get(url.path())
        .header("host", host)
        .body(String::new())?;
    let body = sender
        .send_request(request)
        .await?
        .collect()
        .await?
        .to_bytes();
    print!("{}", String::from_utf8_lossy(&body));
    Ok(node.shutdown().await?)
}
