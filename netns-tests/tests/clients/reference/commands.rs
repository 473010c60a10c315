//! Turns the help of the real programs, including the add-ons, into a page.

use std::process::Command;

use super::{prose, row};

const INTRODUCTION: &str = "# Commands

This page has the same text as `hopmesh COMMAND --help`. `MACHINE` is a name, a mesh address or the beginning of an ID.
The exit code is 0 for success, 1 for failure and 2 for wrong usage. Scripts should use `--json`, because tables adapt to the terminal.
Every command takes the global options, except that add-ons have no `--config`.
";
/// A list in the help indents its entries by at most this many spaces, and their further lines by
/// more.
const ENTRY_INDENT_MAX: usize = 6;

pub(super) fn page() -> String {
    let overview = help("--wide");
    let mut index = "| task | commands |\n|---|---|\n".to_owned();
    let mut options = String::new();
    let mut sections = String::new();
    for (task, list) in overview
        .split("\n\n")
        .filter_map(|block| block.split_once(":\n"))
    {
        if task == "Options" {
            options = table("global option", list);
            continue;
        }
        sections += &format!("\n## {task}\n");
        let mut links = vec![];
        for name in entries(list)
            .iter()
            .flat_map(|(names, _)| names.split(", "))
        {
            links.push(format!("[{name}](#hopmesh-{name})"));
            sections += &section(name);
        }
        index += &row(&[task, &links.join(", ")]);
    }
    format!("{INTRODUCTION}\n{index}{options}{sections}")
}

/// Describes a command, and then its subcommands.
fn section(command: &str) -> String {
    let level = if command.contains(' ') { "####" } else { "###" };
    let mut text = format!("\n{level} hopmesh {command}\n");
    let mut subcommands = String::new();
    for block in help(command).split("\n\n") {
        match block.split_once(':').unwrap_or_default() {
            ("Global options", _) => {}
            ("Usage", lines) => text += &code(lines),
            ("Arguments", list) => text += &table("argument", list),
            ("Options", list) => text += &table("option", list),
            ("Commands", list) => {
                for (name, _) in entries(list) {
                    subcommands += &section(&format!("{command} {name}"));
                }
            }
            (heading, lines) if lines.starts_with("\n  ") => {
                text += &format!("\n{heading}:\n{}", code(lines))
            }
            _ => text += &format!("\n{}.\n", prose(block).trim_end_matches('.')),
        }
    }
    text + &subcommands
}

fn help(command: &str) -> String {
    let mut hopmesh = Command::new(netns_tests::hopmesh());
    // The help depends on variables, such as the width of the terminal.
    let done = hopmesh
        .args(command.split(' '))
        .arg("-h")
        .env_clear()
        .output()
        .expect("hopmesh is built");
    assert!(
        done.status.success(),
        "{command}: {}",
        String::from_utf8_lossy(&done.stderr)
    );
    String::from_utf8(done.stdout).expect("the help is UTF-8")
}

fn code(lines: &str) -> String {
    let lines: Vec<&str> = lines.trim().lines().map(str::trim).collect();
    format!("\n```text\n{}\n```\n", lines.join("\n"))
}

fn table(heading: &str, list: &str) -> String {
    let rows: String = entries(list)
        .iter()
        .map(|(name, meaning)| row(&[&format!("`{name}`"), meaning]))
        .collect();
    if rows.is_empty() {
        rows
    } else {
        format!("\n| {heading} | meaning |\n|---|---|\n{rows}")
    }
}

/// The names and meanings in a list, without those that clap adds.
fn entries(list: &str) -> Vec<(&str, String)> {
    let mut entries: Vec<(&str, String)> = vec![];
    for line in list.lines().filter(|line| !line.is_empty()) {
        let content = line.trim_start();
        if line.len() - content.len() > ENTRY_INDENT_MAX {
            entries.last_mut().expect("a list starts with an entry").1 += line;
        } else {
            let (name, meaning) = content.split_once("  ").unwrap_or((content, ""));
            entries.push((name, meaning.to_owned()));
        }
    }
    entries.retain(|(name, _)| !["help", "-h, --help", "-V, --version"].contains(name));
    entries
}
