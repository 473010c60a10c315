//! `hopmesh-wire-helper`, which runs as root. systemd passes its listening socket as standard input.

use std::os::fd::AsFd;
use std::os::unix::net::UnixListener;
use std::process::ExitCode;

use anyhow::{Result, ensure};
use clap::Parser;
use rustix::fs::Mode;

/// Create the devices of virtual wires; normally started by hopmesh-wire-helper.socket
#[derive(Parser)]
#[command(version)]
struct Command {
    #[command(flatten)]
    options: sdk::Options,
}

fn main() -> ExitCode {
    let options = Command::parse().options;
    sdk::run(sdk::serve(async {
        let listener = listen(&options)?;
        listener.set_nonblocking(true)?;
        tracing::info!("the helper is ready");
        nsm_helper::serve(listener.try_into()?).await
    }))
}

/// Without systemd, only root may use the socket.
fn listen(options: &sdk::Options) -> Result<UnixListener> {
    ensure!(rustix::process::geteuid().is_root(), "the helper needs root: use sudo");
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
