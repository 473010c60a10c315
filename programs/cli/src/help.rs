//! The text of `hopmesh --help`: the commands by task, on about one screen.

use std::collections::BTreeSet;

use clap::{Command, CommandFactory};
use sdk::catalog::ADD_ONS;

use super::text::{Screen, Table};
use super::{Cli, external};

/// The commands that most users need, each shown with its description.
const DAILY: [Group; 2] = [
    (
        "Every day",
        &["status", "machines", "services", "ip", "ping", "publish"],
    ),
    ("Add a machine", &["up", "invite", "join"]),
];

/// All other commands. Only `--wide` shows their descriptions.
const OTHERS: [Group; 10] = [
    (
        "Configure or stop",
        &["set", "get", "unset", "network", "reload", "down", "leave"],
    ),
    (
        "Manage machines",
        &[
            "rename", "assign", "tag", "promote", "demote", "revoke", "log",
        ],
    ),
    (
        "Names and HTTPS",
        &["dns", "cert", "trust", "ca", "delegate"],
    ),
    (
        "Phones, subnets, internet",
        &["guest", "route", "exit", "broadcast"],
    ),
    (
        "Access and keys",
        &[
            "policy",
            "can",
            "approve",
            "dismiss",
            "recovery",
            "rotate-key",
        ],
    ),
    ("People", &["user", "group", "sso", "login", "ssh"]),
    ("Watch the network", &["peers", "top", "web", "metrics"]),
    (
        "Find faults",
        &[
            "doctor",
            "netcheck",
            "why",
            "speedtest",
            "debug",
            "bug-report",
        ],
    ),
    (
        "For your own programs",
        &["forward", "nc", "whois", "record", "dht-node"],
    ),
    (
        "Set up this machine",
        &["install", "uninstall", "completions", "version"],
    ),
];

/// A task and the names of its commands.
type Group = (&'static str, &'static [&'static str]);

/// The names of all commands in the order of the help.
pub(super) fn listed() -> impl Iterator<Item = &'static str> {
    DAILY
        .iter()
        .chain(&OTHERS)
        .flat_map(|(_, names)| names.iter().copied())
}

/// The parser, with its commands in the order of the help, for manual pages and completions.
pub(super) fn ordered() -> Command {
    Cli::command().mut_subcommands(|command| {
        let position = listed().position(|name| name == command.get_name());
        command.display_order(position.unwrap_or(usize::MAX))
    })
}

/// The parser with the grouped help. `installed` has the commands that other programs provide.
pub(super) fn grouped(installed: &BTreeSet<String>, screen: Screen) -> Command {
    let program = Cli::command();

    // clap fills in the placeholders in braces.
    let mut parts = vec!["{about}\n\n{usage-heading} {usage}\n".to_owned()];
    parts.extend(DAILY.iter().map(|group| described(group, &program, screen)));
    if screen.is_wide {
        parts.extend(
            OTHERS
                .iter()
                .map(|group| described(group, &program, screen)),
        );
        parts.push(format!(
            "Add-ons, in separate packages:\n{}",
            add_ons(screen)
        ));
    } else {
        parts.push(format!("More:\n{}", named(screen)));
    }

    // Any installed command that is not one of our add-ons is listed by its name only.
    let is_unknown = |name: &&String| external::package_of(name).is_none();
    let unknown: Vec<&str> = installed
        .iter()
        .filter(is_unknown)
        .map(String::as_str)
        .collect();
    if !unknown.is_empty() {
        parts.push(format!(
            "Other installed commands: {}\n",
            unknown.join(", ")
        ));
    }

    parts.push(if screen.is_wide {
        "Options:\n{options}".to_owned()
    } else {
        footer(&program)
    });
    program.help_template(parts.join("\n"))
}

/// A heading, and a line for each command.
fn described((task, names): &Group, program: &Command, screen: Screen) -> String {
    let mut table = Table::new();
    for command in names
        .iter()
        .filter_map(|name| program.find_subcommand(name))
    {
        let about = command
            .get_about()
            .map(ToString::to_string)
            .unwrap_or_default();
        table.row([format!("  {:8}", command.get_name()), about]);
    }
    format!("{task}:\n{}", text(&table, screen))
}

/// A line for each of the other groups.
fn named(screen: Screen) -> String {
    let mut table = Table::new();
    for (task, names) in OTHERS {
        table.row([format!("  {task}"), names.join(", ")]);
    }
    let add_ons: Vec<&str> = ADD_ONS
        .iter()
        .flat_map(|add_on| add_on.commands)
        .copied()
        .collect();
    table.row(["  Add-ons".to_owned(), add_ons.join(", ")]);
    text(&table, screen)
}

fn add_ons(screen: Screen) -> String {
    let mut table = Table::new();
    for add_on in &ADD_ONS {
        table.row([
            format!("  {}", add_on.commands.join(", ")),
            format!("{} ({})", add_on.purpose, add_on.package),
        ]);
    }
    text(&table, screen)
}

fn footer(program: &Command) -> String {
    let options = program
        .get_arguments()
        .filter_map(|option| Some(format!("--{}", option.get_long()?)));
    format!(
        "Global options: {}\n\
        `hopmesh COMMAND --help` has examples. `hopmesh --help --wide` describes all.",
        options.collect::<Vec<_>>().join(", ")
    )
}

/// Descriptions wrap even with `--wide`, because no program reads them.
fn text(table: &Table<2>, screen: Screen) -> String {
    table
        .render(Screen {
            is_wide: false,
            ..screen
        })
        .iter()
        .map(|line| format!("{line}\n"))
        .collect()
}
