//! Parses the arguments of an add-on, and gives it completions and manual pages.
//!
//! `hopmesh` completes `hopmesh NAME WORDS…` by running `hopmesh-NAME --complete WORDS…`, so an
//! add-on needs no script for each shell. A package gets its pages from
//! `hopmesh-NAME --manual DIR`.

use std::process::exit;

use clap::{Command, Parser};

use crate::completion::{COMPLETE, Completion, Position};
use crate::print_line;

/// Parses the arguments of the process. Like `--help`, `--complete` and `--manual` end the process.
#[must_use]
pub fn parse<T: Parser>() -> T {
    let words: Vec<String> = std::env::args_os()
        .skip(1)
        .map(|word| word.to_string_lossy().into())
        .collect();
    let result = match &words[..] {
        [first, before @ .., current] if first == COMPLETE => {
            complete(T::command(), before, current)
        }
        [first, directory] if first == "--manual" => write_manual(T::command(), directory),
        _ => return T::parse(),
    };
    let Err(error) = result else { exit(0) };
    eprintln!("error: {error:#}");
    exit(1)
}

fn complete(mut program: Command, before: &[String], current: &str) -> anyhow::Result<()> {
    program.build();
    match Position::after(&program, before).complete(current, |_| vec![]) {
        Completion::Words(words) => words.iter().try_for_each(print_line),
        Completion::Files => exit(1),
    }
}

fn write_manual(program: Command, directory: &str) -> anyhow::Result<()> {
    let name = program
        .get_bin_name()
        .unwrap_or(program.get_name())
        .replace(' ', "-");
    // This default depends on the machine that builds the package.
    let program = program.display_name(name).mut_args(|argument| {
        let is_network = argument.get_id() == "network";
        if is_network {
            argument.hide_default_value(true)
        } else {
            argument
        }
    });
    clap_mangen::generate_to(program, directory)
        .map_err(|error| anyhow::anyhow!("cannot write to {directory}: {error}"))
}
