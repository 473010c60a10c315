//! Runs two nodes in one process, without privileges: `cargo run --example two_nodes`.

use std::time::Duration;

use hopmesh::{Builder, Settings};

#[tokio::main(flavor = "current_thread")]
async fn main() -> anyhow::Result<()> {
    let folder = tempfile::tempdir()?;
    // Both nodes are on this machine, so they need neither the public DHT nor the router.
    let mut settings = Settings::default();
    settings.dht.enabled = false;
    settings.port_mapping.enabled = false;
    let builder = |name: &str| Builder::new(folder.path().join(name)).name(name).settings(settings.clone());

    let (first, _packets) = builder("first").start_in_memory().await?;
    let invite = first.invite(Duration::from_secs(60)).await?;
    let (second, _packets) = builder("second").join(invite).start_in_memory().await?;

    let pong = second.ping("first", Duration::from_secs(5)).await?;
    println!("{} answered in {:?}", pong.peer.name, pong.round_trip);

    second.shutdown().await?;
    first.shutdown().await
}
