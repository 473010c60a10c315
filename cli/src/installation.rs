//! `service install` and `service uninstall`: run nodes as systemd services if no package has installed the binary.

use std::env;
use std::path::{Path, PathBuf};

use clap::{Args, Subcommand};
use serde_json::json;

use super::context::Context;
use super::failure::Failure;
use platform::systemd::{self, InstallError};

/// Install or remove the systemd service for this binary; packages already include it
#[derive(Debug, Args)]
#[command(after_help = "Example:\n  hopmesh service install\n  hopmesh service uninstall\n\n\
    This does not start a node: run `hopmesh up` or `hopmesh join`. Keys and state in /var/lib/hopmesh are never removed.")]
pub(super) struct Service {
    #[command(subcommand)]
    action: Action,
}

#[derive(Debug, Subcommand)]
enum Action {
    /// Install the units, their user and the files that they need
    Install(InstallLocation),
    /// Stop all nodes that run as services, and remove the installed files
    Uninstall(InstallLocation),
}

#[derive(Debug, Args)]
struct InstallLocation {
    /// Directory to use as the root of the file system
    #[arg(long, value_name = "DIR", default_value = "/", hide = true)]
    root: PathBuf,
}

impl Service {
    pub(super) fn run(&self, context: &mut Context<'_>) -> Result<(), Failure> {
        let (word, paths) = match &self.action {
            Action::Install(place) => ("installed", install(&place.root)?),
            Action::Uninstall(place) => ("removed", systemd::uninstall(&place.root)?),
        };
        if context.json() {
            return context.print_json(&json!({ word: paths }));
        }
        context.print_lines(paths.iter().map(|path| format!("{word} {}", path.display())))
    }
}

fn install(root: &Path) -> Result<Vec<PathBuf>, Failure> {
    let binary = env::current_exe()?;
    // In an image, the image's builder is responsible for the permissions of the binary.
    if root == Path::new("/") {
        systemd::check_binary(&binary)?;
    }
    Ok(systemd::install(root, &binary)?)
}

impl From<InstallError> for Failure {
    fn from(error: InstallError) -> Self {
        Self::Failed(error.to_string())
    }
}
