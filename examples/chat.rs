//! A chat without a server: everyone publishes the service `chat`, and sends each line to its other
//! instances.
//!
//!     export HOPMESH_INVITE=$(sudo hopmesh invite --ephemeral --reusable)
//!     cargo run --example chat alice

use std::env;

use anyhow::Context;
use hopmesh::{Node, Service};
use tokio::io::{AsyncBufReadExt, BufReader, stdin};

#[tokio::main]
async fn main() -> anyhow::Result<()> {
    let name = env::args().nth(1).context("give your name")?;
    let settings = env::var("HOPMESH_SETTINGS").unwrap_or_default();
    let node = Node::builder()
        .name(name)
        .settings(settings)
        .join(env::var("HOPMESH_INVITE")?)
        .await?;
    let socket = node
        .publish_udp(Service::new("chat").shared(), 7000)
        .await?;
    let mut room = node.watch("chat").await?;

    let mut others = vec![];
    let mut input = BufReader::new(stdin()).lines();
    let mut message = [0; 4096];
    let mut interrupted = std::pin::pin!(tokio::signal::ctrl_c());
    loop {
        tokio::select! {
            _ = &mut interrupted => break,
            instances = room.next() => {
                others = instances?;
                others.retain(|instance| !instance.is_local);
                println!("also here: {:?}", Vec::from_iter(others.iter().map(|other| &other.node)));
            }
            line = input.next_line() => {
                let Some(line) = line? else { break };
                for other in &others {
                    socket.send_to(line.as_bytes(), other.address).await?;
                }
            }
            received = socket.recv_from(&mut message) => {
                let (length, from) = received?;
                if let Ok(sender) = node.whois(from.ip()).await {
                    println!("{}: {:?}", sender.name, String::from_utf8_lossy(&message[..length]));
                }
            }
        }
    }
    node.shutdown().await?;
    // Returning would wait for the next line of input.
    std::process::exit(0)
}
