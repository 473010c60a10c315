//! `web`: serves the console, which shows and manages the network, to a browser on this machine.
//!
//! The command connects to the daemon through the control socket and listens on a loopback port.
//! The daemon does not know about the console, which has only the rights of the user who runs the
//! command. For each request, `serve` accepts the connection within limits, and `auth` authorizes
//! it. Then `files`, `view` or `action` answers. The pages are in `web/assets`, starting at
//! `main.js`, and their libraries in `web/vendor`.
//!
//! Must never: show or change anything of the network for a request without the key.

mod action;
mod add_ons;
mod auth;
mod files;
pub mod fuzz;
mod machines;
mod serve;
mod settings;
#[cfg(test)]
mod tests;
mod view;

use std::net::{Ipv4Addr, SocketAddr};
use std::path::PathBuf;
use std::{env, io};

use clap::Args;
use cmdline::{Context, Failure};
use platform::seat;
use platform::terminal::Interruption;
use serde_json::json;
use tokio::net::TcpListener;

use self::auth::Auth;
use self::serve::{Shared, serve};
use super::client::Daemon;

/// Show and manage the network in a browser on this machine
#[derive(Debug, Args)]
#[command(after_help = "Example:\n  \
    hopmesh web\n  \
    hopmesh web --port 8080\n\n\
    Prints a URL that works once, for one browser on this machine, and serves the console until \
    you interrupt it. For the console of another machine: `ssh -L 8080:127.0.0.1:8080 HOST \
    hopmesh web --port 8080`.")]
pub(super) struct Web {
    /// Port on 127.0.0.1 (default: a free one)
    #[arg(long, value_name = "P", value_parser = clap::value_parser!(u16).range(1..))]
    port: Option<u16>,
}

/// The network that the command line has selected.
#[derive(Debug, Clone)]
struct Selection {
    network: String,
    state_dir: Option<PathBuf>,
    config: Option<PathBuf>,
    /// `hopmesh` with the options that select it.
    program: String,
}

impl Selection {
    fn new(context: &Context<'_>) -> Self {
        let state_dir = context.state_dir().map(PathBuf::from);
        Self {
            network: context.network().to_owned(),
            state_dir,
            config: context.global.config.clone(),
            program: context.program(),
        }
    }
}

impl Web {
    pub(super) fn run(&self, context: &mut Context<'_>) -> Result<(), Failure> {
        let daemon = Daemon::reach(context)?;
        // Only operators and desktop users may make this call. For others, the first page would
        // fail.
        daemon.call(async |client| client.diagnosis().mesh(api::MeshRequest {}).await)?;
        let machine = daemon.status()?.node.unwrap_or_default().name;

        let (runtime, daemon) = daemon.into_reconnecting(context);
        runtime.block_on(async {
            let mut interruption = Interruption::listen().map_err(anyhow::Error::from)?;
            let asked = SocketAddr::from((Ipv4Addr::LOCALHOST, self.port.unwrap_or(0)));
            let cannot = |error: io::Error| {
                Failure::Failed(format!(
                    "cannot listen on {asked}: {error}; choose another port with --port"
                ))
            };
            let listener = TcpListener::bind(asked).await.map_err(cannot)?;

            let address = listener.local_addr().map_err(cannot)?;
            let (auth, url) = Auth::new(address);
            let mut lines = vec![url.clone()];
            lines.extend(hints(address, &machine));
            context.print(&json!({ "url": url }), lines)?;

            serve(
                listener,
                Shared::new(auth, daemon, Selection::new(context)),
                interruption.wait(),
            )
            .await;
            Ok(())
        })
    }
}

/// How to open the console, which listens at `address` on `machine`.
fn hints(address: SocketAddr, machine: &str) -> Vec<String> {
    let once = "This URL works once, in a browser on this machine. Press Ctrl-C to stop.";
    if seat::has_desktop() {
        return vec![once.to_owned()];
    }

    let account = env::var("SUDO_USER").or_else(|_| env::var("USER"));
    let login = account.map_or_else(|_| machine.to_owned(), |name| format!("{name}@{machine}"));
    vec![
        once.to_owned(),
        "To use the browser of another machine, run this there, and then open the URL:".to_owned(),
        format!("  ssh -N -L {}:{address} {login}", address.port()),
    ]
}
