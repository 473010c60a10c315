//! `version`, `completions` and `man`: commands that need no daemon.

use std::path::PathBuf;

use anyhow::Context as _;
use clap::Subcommand;
use clap_complete::Shell;
use cmdline::{Context, Failure};
use serde_json::json;

#[derive(Debug, Subcommand)]
pub(super) enum Command {
    /// Print the version of this program
    #[command(after_help = "Example:\n  hopmesh version")]
    Version,
    /// Print shell completions
    #[command(after_help = "Example:\n  hopmesh completions bash > /etc/bash_completion.d/hopmesh")]
    Completions {
        /// The shell
        #[arg(value_name = "SHELL", value_enum)]
        shell: Shell,
    },
    /// Write the manual pages to a directory, for packages
    #[command(hide = true, after_help = "Example:\n  hopmesh man /usr/local/share/man/man1")]
    Man {
        /// Existing directory
        #[arg(value_name = "DIR")]
        directory: PathBuf,
    },
}

impl Command {
    pub(super) fn run(self, context: &mut Context<'_>, mut program: clap::Command) -> Result<(), Failure> {
        match self {
            Self::Version => {
                let version = env!("CARGO_PKG_VERSION");
                context.print(&json!({ "version": version }), [format!("hopmesh {version}")])
            }
            Self::Completions { shell } => {
                let mut script = Vec::new();
                clap_complete::generate(shell, &mut program, "hopmesh", &mut script);
                if context.json() {
                    let script = String::from_utf8_lossy(&script);
                    return context.print_json(&json!({ "shell": shell.to_string(), "script": script }));
                }
                context.write_raw(&script)
            }
            Self::Man { directory } => {
                let written = clap_mangen::generate_to(program, &directory);
                written.with_context(|| format!("cannot write to {}", directory.display()))?;
                if context.json() { context.print_json(&json!({ "directory": directory })) } else { Ok(()) }
            }
        }
    }
}
