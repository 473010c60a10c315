//! `hopmesh-wire-helper`, which runs as root. systemd passes its listening socket as standard
//! input.

use std::os::fd::AsFd;
use std::os::unix::net::UnixListener;
use std::process::ExitCode;

use anyhow::{Result, ensure};
use clap::Parser;
use rustix::fs::Mode;

/// Create the devices of virtual wires; normally started by hopmesh-wire-helper.socket
///
/// Neither the node nor hopmesh-nsm(1) may enter other network namespaces. This helper runs as
/// root, creates a device in the namespace that the manager passes, sets its addresses and routes,
/// and returns the device. It keeps no state, runs no program, and never sees a packet.
///
/// It serves the listening socket on its standard input. Without one, it listens at
/// /run/hopmesh-wire-helper.socket, or at wire-helper.sock in the directory of --state-dir.
#[derive(Parser)]
#[command(name = "hopmesh-wire-helper", version)]
struct Command {
    #[command(flatten)]
    options: sdk::Options,
}

fn main() -> ExitCode {
    let options = sdk::parse::<Command>().options;
    sdk::run(sdk::serve(async {
        let listener = listen(&options)?;
        listener.set_nonblocking(true)?;
        tracing::info!("the helper is ready");
        nsm_helper::serve(listener.try_into()?).await
    }))
}

/// Without systemd, only root may use the socket.
fn listen(options: &sdk::Options) -> Result<UnixListener> {
    ensure!(
        rustix::process::geteuid().is_root(),
        "the helper needs root: use sudo"
    );
    let input = std::io::stdin();
    if rustix::net::sockopt::socket_acceptconn(&input).unwrap_or(false) {
        return Ok(input.as_fd().try_clone_to_owned()?.into());
    }
    let path = nsm_helper::socket(options.state_dir.as_deref());
    ensure!(
        std::os::unix::net::UnixStream::connect(&path).is_err(),
        "a helper is already running at {}",
        path.display()
    );
    let _absent = std::fs::remove_file(&path);
    rustix::process::umask(Mode::RWXG | Mode::RWXO);
    Ok(UnixListener::bind(path)?)
}
