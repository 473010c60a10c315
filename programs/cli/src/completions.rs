//! `version`, `completions` and `man`: commands that need no daemon.
//!
//! The scripts for bash, zsh and fish only call the hidden command `complete`, which also knows the
//! network's names, and asks an add-on about its own commands.

use std::ffi::OsString;
use std::path::PathBuf;
use std::time::Duration;

use anyhow::Context as _;
use clap::{Parser, Subcommand};
use clap_complete::Shell;
use cmdline::{Context, Failure};
use platform::subprocess::run_path;
use sdk::completion::{COMPLETE, Completion, Kind, Position};
use serde_json::json;

use super::client::Daemon;
use super::{Cli, external, help, value};

/// How long a key press may wait for each answer of the daemon.
const NAMES_TIMEOUT: Duration = Duration::from_secs(2);

#[derive(Debug, Subcommand)]
pub(super) enum Command {
    /// Print the version of this program
    #[command(after_help = "Example:\n  hopmesh version")]
    Version,
    /// Print shell completions; for bash, zsh and fish, they include names of machines and services
    #[command(after_help = "Example:\n  hopmesh completions bash > /etc/bash_completion.d/hopmesh")]
    Completions {
        /// The shell
        #[arg(value_name = "SHELL", value_enum)]
        shell: Shell,
    },
    /// Print the completions of the last word, for a shell; the exit status 1 means file names
    #[command(hide = true, after_help = "Example:\n  hopmesh complete -- ping la")]
    Complete {
        /// The command line without the name of the program
        #[arg(last = true)]
        words: Vec<String>,
    },
    /// Write the manual pages to a directory, for packages
    #[command(
        hide = true,
        after_help = "Example:\n  hopmesh man /usr/local/share/man/man1"
    )]
    Man {
        /// Existing directory
        #[arg(value_name = "DIR")]
        directory: PathBuf,
    },
}

impl Command {
    pub(super) fn run(self, context: &mut Context<'_>) -> Result<(), Failure> {
        match self {
            Self::Version => {
                let version = env!("CARGO_PKG_VERSION");
                context.print(
                    &json!({ "version": version }),
                    [format!("hopmesh {version}")],
                )
            }
            Self::Completions { shell } => {
                let script = script(shell);
                if context.json() {
                    let script = String::from_utf8_lossy(&script);
                    return context
                        .print_json(&json!({ "shell": shell.to_string(), "script": script }));
                }
                context.write_raw(&script)
            }
            Self::Complete { words } => complete(&words, context),
            Self::Man { directory } => {
                let written = clap_mangen::generate_to(help::ordered(), &directory);
                written.with_context(|| format!("cannot write to {}", directory.display()))?;
                if context.json() {
                    context.print_json(&json!({ "directory": directory }))
                } else {
                    Ok(())
                }
            }
        }
    }
}

#[expect(
    clippy::wildcard_enum_match_arm,
    reason = "all other shells get a static script"
)]
fn script(shell: Shell) -> Vec<u8> {
    match shell {
        Shell::Bash => include_bytes!("completions/hopmesh.bash").into(),
        Shell::Zsh => include_bytes!("completions/hopmesh.zsh").into(),
        Shell::Fish => include_bytes!("completions/hopmesh.fish").into(),
        other => {
            let mut script = Vec::new();
            clap_complete::generate(other, &mut help::ordered(), "hopmesh", &mut script);
            script
        }
    }
}

fn complete(words: &[String], context: &mut Context<'_>) -> Result<(), Failure> {
    let Some((current, before)) = words.split_last() else {
        return Ok(());
    };

    let mut program = help::ordered();
    program.build();
    let position = Position::after(&program, before);
    let mut completion = match position.external {
        Some(index) => ask_add_on(&words[index], &words[index + 1..]).unwrap_or(Completion::Files),
        None => position.complete(current, |kind| {
            names(kind, &position.globals).unwrap_or_default()
        }),
    };

    if let Completion::Words(words) = &mut completion
        && position.expects_top_level_command()
    {
        let installed = external::installed(&external::folders());
        words.extend(
            installed
                .into_iter()
                .filter(|name| name.starts_with(current)),
        );
    }

    match completion {
        Completion::Files => Err(Failure::AlreadyReported),
        // The descriptions follow a tab, which `print_line` would remove.
        Completion::Words(words) => words
            .iter()
            .try_for_each(|word| context.write_raw(format!("{word}\n").as_bytes())),
    }
}

/// Asks only our own add-ons: an unknown program might ignore the option and run the unfinished
/// command.
fn ask_add_on(name: &str, words: &[String]) -> Option<Completion> {
    external::package_of(name)?;
    let program = external::find(name, &external::folders())?;
    let arguments: Vec<OsString> = [COMPLETE.into()]
        .into_iter()
        .chain(words.iter().map(Into::into))
        .collect();
    Some(Completion::Words(
        run_path(&program, &arguments)
            .ok()?
            .lines()
            .map(str::to_owned)
            .collect(),
    ))
}

/// Asks the daemon that `globals` select. An error would only disturb the user's typing, so it
/// gives `None`.
fn names(kind: Kind, globals: &[String]) -> Option<Vec<String>> {
    let arguments = ["hopmesh", "version"]
        .into_iter()
        .chain(globals.iter().map(String::as_str));
    let global = Cli::try_parse_from(arguments).ok()?.global;

    let mut out = std::io::sink();
    let mut context = Context::new(global, &mut out);
    context.find_networks();
    let daemon = Daemon::find(&context).ok()??;

    let mut names: Vec<String> = match kind {
        Kind::Node | Kind::Guest => {
            let request = api::ListMachinesRequest {
                machine: None,
                is_names_only: true,
            };
            let reply = daemon.call_within(NAMES_TIMEOUT, async |client| {
                client.machines().list(request).await
            });
            let is_wanted =
                |machine: &api::Machine| machine.host.is_empty() == (kind == Kind::Node);
            let wanted = reply.ok()?.machines.into_iter().filter(is_wanted);
            wanted.map(|machine| machine.name).collect()
        }
        Kind::Service => {
            let request = api::ListServicesRequest {};
            let reply = daemon.call_within(NAMES_TIMEOUT, async |client| {
                client.services().list(request).await
            });
            let services = reply.ok()?.services;
            services.into_iter().map(|service| service.name).collect()
        }
    };

    // The shell inserts a name into a command line, so it must contain nothing that a shell
    // interprets.
    names.retain(|name| value::label(name).is_ok());
    Some(names)
}
