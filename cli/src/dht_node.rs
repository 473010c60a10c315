//! `dht-node`: runs a BitTorrent DHT node, for networks without access to the internet.

use std::net::{Ipv4Addr, SocketAddrV4};

use clap::Args;
use config::{HostPort, LogLevel};
use serde_json::json;

use super::context::Context;
use super::failure::Failure;
use super::log;
use hopmesh::discovery::dht_node;

/// The default address, with the port of BitTorrent's DHT.
const LISTEN: SocketAddrV4 = SocketAddrV4::new(Ipv4Addr::UNSPECIFIED, 6881);

/// Run a DHT node, for networks without internet access
#[derive(Debug, Args)]
#[command(after_help = "Example:\n  hopmesh dht-node --listen 192.0.2.1:6881\n  \
    hopmesh dht-node --listen 192.0.2.2:6881 --bootstrap 192.0.2.1:6881\n\n\
    Members find each other through this node if `dht.bootstrap` in their configuration contains its address. \
    The node needs no membership and no root, stores nothing on disk, and runs in the foreground until SIGINT or \
    SIGTERM. A single node is enough for a DHT; with several, any of them may fail.")]
pub(super) struct DhtNode {
    /// IPv4 address and UDP port to listen on; port 0 selects a free one
    #[arg(long, value_name = "ADDR:PORT", default_value_t = LISTEN)]
    listen: SocketAddrV4,
    /// Another node of the DHT to contact first; can be repeated
    #[arg(long, value_name = "HOST:PORT")]
    bootstrap: Vec<HostPort>,
}

impl DhtNode {
    pub(super) fn run(self, context: &mut Context<'_>) -> Result<(), Failure> {
        log::start(LogLevel::Info)?;
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        Ok(runtime.block_on(dht_node::serve(self.listen, &self.bootstrap, |listening| {
            // The node keeps running even if its output is closed.
            let _lost = announce(context, listening);
        }))?)
    }
}

fn announce(context: &mut Context<'_>, listening: SocketAddrV4) -> Result<(), Failure> {
    if context.json() {
        return context.print_json(&json!({ "listen": listening.to_string() }));
    }
    context.print_line(format!("DHT node listens on {listening}"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Global;

    #[test]
    fn it_says_where_it_listens() {
        let said = |json| {
            let mut out = Vec::new();
            let global = Global { json, ..Global::default() };
            announce(&mut Context::new(global, &mut out), LISTEN).unwrap();
            String::from_utf8(out).unwrap()
        };
        assert_eq!(said(false), "DHT node listens on 0.0.0.0:6881\n");
        assert_eq!(said(true), "{\"listen\":\"0.0.0.0:6881\"}\n");
    }
}
