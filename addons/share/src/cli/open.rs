//! `hopmesh open`.

use std::io::{BufRead, IsTerminal, Read};
use std::net::SocketAddr;

use anyhow::{Context, Result};
use clap::Parser;
use sdk::{Options, print_line};
use serde_json::json;

use crate::directory::Known;
use crate::discovery::Bootstrap;
use crate::limits::{INPUT_BYTES_MAX, INPUT_LINES_MAX};
use crate::link::{Link, LinkError, Protocol};
use crate::network::Network;
use crate::visitor::{Port, Progress, Visitor};

/// Make a shared service available at a local port, without joining its network
#[derive(Debug, Parser)]
#[command(bin_name = "hopmesh open", version)]
#[command(
    after_help = "Example:\n  hopmesh open hopshare1… --port 8080\n\nOwners create links with `hopmesh share`."
)]
pub struct OpenCommand {
    /// The link. If it is missing or -, it is read from standard input, where other users cannot see it
    link: Vec<String>,
    /// Port at 127.0.0.1 [default: any free port]
    #[arg(long)]
    port: Option<u16>,
    #[command(flatten)]
    bootstrap: Bootstrap,
    #[command(flatten)]
    options: Options,
}

impl OpenCommand {
    /// Runs the command until a signal or the end of the link.
    ///
    /// # Errors
    /// A sentence for the user.
    pub async fn run(self) -> Result<()> {
        let link =
            if self.link.iter().all(|word| word == "-") { read_link() } else { self.link.join(" ").parse() }?;
        link.check_expiry()?;
        Known::use_key(&self.options, &link.key);
        let bound = Port::bind(link.protocol, self.port.unwrap_or(0)).await;
        let (address, port) = bound.context("cannot listen on the local port; choose another with --port")?;
        let network = Network::new(0, &self.bootstrap).context("cannot open a UDP socket")?;
        let visitor = Visitor::new(network.clone(), link.clone(), &self.options);
        let report = |progress| self.report(progress, address, link.protocol);
        let result = sdk::serve(visitor.run(&port, report)).await;
        network.close().await;
        result
    }

    fn report(&self, progress: Progress, address: SocketAddr, protocol: Protocol) -> Result<()> {
        let place = match protocol {
            Protocol::Tcp => format!("{address} (for a web page: http://{address}/)"),
            Protocol::Udp => format!("{address} (UDP)"),
        };
        let (event, way, text) = match progress {
            Progress::Open(way) => (
                "open",
                Some(way),
                format!("The service is at {place}.\nThe path is {}. Press Ctrl-C to close it.", way.word()),
            ),
            Progress::Moved(way) => ("moved", Some(way), format!("Changed to a {} path.", way.word())),
            Progress::Lost => ("lost", None, "The connection has ended; reconnecting.".into()),
            Progress::Reconnected(way) => ("reconnected", Some(way), "Connected again.".into()),
        };
        let json = json!({ "event": event, "address": address, "protocol": protocol, "way": way });
        print_line(if self.options.json { json.to_string() } else { text })
    }
}

/// Reads lines until they contain a link. On a terminal, an empty line also ends the input.
fn read_link() -> Result<Link, LinkError> {
    let input = std::io::stdin().lock();
    let mut text = String::new();
    let is_terminal = input.is_terminal();
    if is_terminal {
        eprintln!("Paste the link, then press Enter twice:");
    }
    for line in input.take(INPUT_BYTES_MAX).lines().take(INPUT_LINES_MAX).map_while(Result::ok) {
        text = format!("{text}{line}\n");
        if text.parse::<Link>().is_ok() || (is_terminal && line.is_empty()) {
            break;
        }
    }
    text.parse()
}
