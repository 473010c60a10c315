//! `dht-node`: runs a BitTorrent DHT node, for networks without access to the internet.

use std::net::SocketAddrV4;

use cmdline::arguments::DhtNode;
use cmdline::{Context, Failure};
use config::LogLevel;
use hopmesh::discovery::dht_node;
use platform::terminal::termination;
use serde_json::json;

use super::{block_on, log};

/// Serves until SIGINT or SIGTERM.
pub(super) fn run(arguments: &DhtNode, context: &mut Context<'_>) -> Result<(), Failure> {
    log::start(LogLevel::Info)?;
    let on_ready = |listening| {
        // The node keeps running even if its output is closed.
        let _lost = announce(context, listening);
    };
    block_on(async {
        dht_node::serve(arguments.listen, &arguments.bootstrap, on_ready, termination()?).await
    })
}

fn announce(context: &mut Context<'_>, listening: SocketAddrV4) -> Result<(), Failure> {
    context.print(&json!({ "listen": listening.to_string() }), [format!("DHT node listens on {listening}")])
}

#[cfg(test)]
mod tests {
    use super::*;
    use cmdline::Global;

    #[test]
    fn the_listening_address_is_printed() {
        let output = |json| {
            let mut out = Vec::new();
            let global = Global { json, ..Global::default() };
            announce(&mut Context::new(global, &mut out), "0.0.0.0:6881".parse().unwrap()).unwrap();
            String::from_utf8(out).unwrap()
        };
        assert_eq!(output(false), "DHT node listens on 0.0.0.0:6881\n");
        assert_eq!(output(true), "{\"listen\":\"0.0.0.0:6881\"}\n");
    }
}
