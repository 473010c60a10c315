//! Improves the parser's errors: suggests one command instead of many, and shows the examples of a
//! command.

use std::ffi::OsString;

use clap::error::{ContextKind, ContextValue};
use clap::{Command, CommandFactory};
use cmdline::Failure;

use super::Cli;

/// The words that users of other programs try, for each of our commands.
const SYNONYMS: [(&str, &[&str]); 6] = [
    ("join", &["login"]),
    ("leave", &["logout"]),
    ("publish", &["serve", "expose"]),
    ("share", &["funnel"]),
    ("machines", &["list", "ls", "nodes", "devices"]),
    ("revoke", &["remove", "rm", "delete"]),
];

/// Options of `tailscale up`, each with its replacement here.
const OPTIONS_OF_UP: [(&[&str], &str); 6] = [
    (
        &["--authkey", "--auth-key", "--login-server"],
        "to join a network, run `hopmesh join`, and paste an invite",
    ),
    (
        &["--advertise-routes"],
        "afterwards, run `hopmesh route advertise PREFIX`",
    ),
    (
        &["--accept-routes"],
        "approved subnets need no option, and `hopmesh route list` shows them",
    ),
    (
        &["--advertise-exit-node"],
        "afterwards, run `hopmesh exit offer`",
    ),
    (
        &["--exit-node"],
        "afterwards, run `hopmesh exit use MACHINE`",
    ),
    (&["--hostname"], "use --machine-name"),
];

/// Explains the `error` that the parser has found in `arguments`, which start with the program's
/// name.
pub(super) fn explain(mut error: clap::Error, arguments: &[OsString]) -> Failure {
    let word = error
        .get(ContextKind::InvalidSubcommand)
        .or(error.get(ContextKind::InvalidArg));
    let word = word.map(ToString::to_string).unwrap_or_default();
    if word.parse::<wire::Invite>().is_ok() {
        // The parser's message would repeat the secret.
        return Failure::Usage("this is an invite: run `hopmesh join`, and paste it".to_owned());
    }

    let program = Cli::command();
    let command = arguments.iter().skip(1).fold(&program, |outer, word| {
        outer.find_subcommand(word).unwrap_or(outer)
    });
    let is_top_level = std::ptr::eq(command, &program);

    let is_start = ["up", "join", "login"].contains(&command.get_name());
    let mut foreign = OPTIONS_OF_UP.iter();
    let foreign = foreign.find(|(options, _)| options.contains(&word.as_str()));
    if is_start && let Some((_, instead)) = foreign {
        return Failure::Usage(format!("there is no option {word}: {instead}"));
    }

    let similar = error.remove(ContextKind::SuggestedSubcommand);
    let synonym = SYNONYMS
        .iter()
        .find(|(_, words)| is_top_level && words.contains(&word.as_str()));
    let suggestion = synonym
        .map(|(name, _)| (*name).to_owned())
        .or_else(|| most_similar(similar?, command));
    if let Some(name) = suggestion {
        error.insert(ContextKind::SuggestedSubcommand, ContextValue::String(name));
    }

    if !is_top_level
        && let Some(usage) = error.get(ContextKind::Usage)
        && let Some(examples) = examples(command)
    {
        let usage = format!("{usage}\n\n{examples}");
        error.insert(ContextKind::Usage, ContextValue::StyledStr(usage.into()));
    }

    error.into()
}

/// The best of the parser's suggestions that the help lists. The parser puts the best one last.
fn most_similar(similar: ContextValue, command: &Command) -> Option<String> {
    let ContextValue::Strings(names) = similar else {
        return None;
    };
    let is_listed = |known: &Command, name: &str| known.get_name() == name && !known.is_hide_set();
    names.into_iter().rfind(|name| {
        command
            .get_subcommands()
            .any(|known| is_listed(known, name))
    })
}

/// The first paragraph after the options in the help.
fn examples(command: &Command) -> Option<String> {
    let text = command.get_after_help()?.to_string();
    text.split("\n\n").next().map(str::to_owned)
}
