//! `install` and `uninstall`: run nodes as services if no package has installed Hopmesh.

use std::env;
use std::path::{Path, PathBuf};

use clap::{Args, Subcommand};
use cmdline::{Context, Failure};
use platform::{paths, service};
use serde_json::json;

use super::hopmeshd;

#[derive(Debug, Subcommand)]
pub(super) enum Command {
    /// Install the service for this binary and the hopmeshd beside it; packages already include it
    #[command(after_help = "Example:\n  \
        hopmesh install\n\n\
        Installs the files that the service manager needs. This does not start a node: run \
        `hopmesh up` or `hopmesh join`.")]
    Install(InstallLocation),
    /// Stop all nodes that run as services, and remove the files of `hopmesh install`
    #[command(after_help = "Example:\n  hopmesh uninstall\n\nKeys and state are never removed.")]
    Uninstall(InstallLocation),
}

#[derive(Debug, Args)]
pub(super) struct InstallLocation {
    /// Directory to use as the root of the file system
    #[arg(long, value_name = "DIR", default_value = "/", hide = true)]
    root: PathBuf,
}

impl Command {
    pub(super) fn run(&self, context: &mut Context<'_>) -> Result<(), Failure> {
        let (word, paths) = match self {
            Self::Install(place) => ("installed", install(&place.root)?),
            Self::Uninstall(place) => ("removed", uninstall(context, &place.root)?),
        };
        let paths: Vec<String> = paths
            .iter()
            .map(|path| path.display().to_string())
            .collect();
        context.changes.note(!paths.is_empty());
        let lines = paths.iter().map(|path| format!("{word} {path}"));
        let unchanged = paths
            .is_empty()
            .then(|| format!("No file had to be {word}."));
        context.print(&json!({ word: paths }), lines.chain(unchanged))
    }
}

/// Also opens the fences of the stopped nodes.
fn uninstall(context: &mut Context<'_>, root: &Path) -> Result<Vec<PathBuf>, Failure> {
    let removed = service::uninstall(root)?;
    if !removed.is_empty() && root == Path::new("/") {
        for network in paths::networks() {
            let arguments = ["--network", &network, "restore-host"].map(Into::into);
            // A node that runs in the foreground refuses, and says so.
            let _reported = hopmeshd::output(context, &arguments);
        }
    }
    Ok(removed)
}

fn install(root: &Path) -> Result<Vec<PathBuf>, Failure> {
    let binary = env::current_exe()?;
    if root == Path::new("/") {
        hopmeshd::find().map_err(Failure::Failed)?;
    }
    Ok(service::install(root, &binary)?)
}
