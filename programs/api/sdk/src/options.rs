//! The global options that `hopmesh` passes to an external command, and the paths that follow from
//! them.

use std::path::PathBuf;

use anyhow::{Context, Result};
use platform::paths::{default_network, networks};

use crate::{Paths, Screen, durable};

/// The options that select a network and the form of the output.
#[derive(Debug, Clone, clap::Args)]
#[command(next_help_heading = "Global options")]
pub struct Options {
    /// Name of the network
    #[arg(long, global = true, value_name = "NAME", default_value_t = default_network(&networks()).to_owned(), value_parser = label)]
    pub network: String,
    /// State directory of a daemon that does not run as a service
    #[arg(long, global = true, value_name = "DIR")]
    pub state_dir: Option<PathBuf>,
    /// Print JSON for programs
    #[arg(long, global = true)]
    pub json: bool,
    /// Show all columns and details, however long the lines become
    #[arg(long, global = true)]
    pub wide: bool,
    /// The daemon's configuration file, which other programs do not read.
    #[arg(long = "config", global = true, hide = true)]
    _config: Option<PathBuf>,
}

impl Options {
    /// The screen behind standard output.
    #[must_use]
    pub fn screen(&self) -> Screen {
        Screen {
            is_wide: self.wide,
            ..Screen::of_stdout()
        }
    }

    /// The daemon's control socket.
    #[must_use]
    pub fn daemon_socket(&self) -> PathBuf {
        Paths::new(Some(&self.network), self.state_dir.as_deref()).socket
    }

    /// The control socket of `hopmesh-PROGRAM`.
    #[must_use]
    pub fn socket(&self, program: &str) -> PathBuf {
        Paths::socket_of(program, &self.network, self.state_dir.as_deref())
    }

    /// The error message for a command that finds no service at the socket of `hopmesh-PROGRAM`.
    #[must_use]
    pub fn not_running(&self, program: &str) -> String {
        let networks = if self.state_dir.is_some() {
            vec![self.network.clone()]
        } else {
            networks()
        };
        not_running(program, &self.network, &networks)
    }

    /// The private directory of `hopmesh-PROGRAM`.
    ///
    /// # Errors
    /// If it does not exist and cannot be created.
    pub fn create_directory(&self, program: &str) -> Result<PathBuf> {
        let path = match &self.state_dir {
            Some(directory) => directory.join(program),
            None => format!("/var/lib/hopmesh-{program}/{}", self.network).into(),
        };
        let parents = path
            .parent()
            .map_or(Ok(()), |parent| durable::create_directory(parent, 0o777));
        let created = parents.and_then(|()| durable::create_directory(&path, 0o700));
        created.with_context(|| {
            format!(
                "cannot create {}; run this as root or as a service",
                path.display()
            )
        })?;
        Ok(path)
    }
}

fn not_running(program: &str, network: &String, networks: &[String]) -> String {
    if networks.is_empty() {
        return "this machine is in no network: run `hopmesh up` or `hopmesh join` first"
            .to_owned();
    }
    if !networks.contains(network) {
        return format!(
            "choose one of this machine's networks with --network: {}",
            networks.join(", ")
        );
    }
    format!(
        "hopmesh-{program} is not running: start it with \
         `systemctl enable --now hopmesh-{program}@{network}`"
    )
}

fn label(text: &str) -> Result<String, &'static str> {
    let is_valid = !text.is_empty()
        && text
            .bytes()
            .all(|byte| byte.is_ascii_alphanumeric() || byte == b'-');
    is_valid
        .then(|| text.to_owned())
        .ok_or("use letters, digits and hyphens")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_unit_of_an_existing_network_is_advised() {
        let [home, lab] = ["home", "lab"].map(str::to_owned);
        assert!(not_running("hub", &home, &[]).contains("`hopmesh up`"));
        assert!(
            not_running("hub", &home, &[lab.clone(), "work".to_owned()])
                .ends_with("--network: lab, work")
        );
        assert!(not_running("hub", &lab, &[home, lab.clone()]).ends_with("hopmesh-hub@lab`"));
    }
}
