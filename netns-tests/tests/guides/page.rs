//! Extracts the commands of a Markdown page.
//!
//! Every code block is fenced, and begins with one of these lines, unless
//! `<!-- not run: REASON -->` precedes it:
//!
//! * `# On MACHINE:` Each following line is a command. Another such line selects another machine.
//! * `# On MACHINE, in FILE:` The following lines are appended to that file.
//!
//! A command must succeed at once, unless it ends with `&`. These words in its comment have a
//! meaning:
//!
//! * `shows "TEXT"`: the command is a check, which is repeated until it succeeds and prints this
//!   text.
//! * `paste the invite`, `paste the root key`: its input is the latest one that a command has
//!   printed.
//! * `runs until Ctrl-C`: it prints a link, and is interrupted at the end of the page.

use std::collections::VecDeque;
use std::fs;
use std::path::Path;

/// One command of a page.
#[derive(Clone)]
pub(super) struct Step {
    pub(super) machine: String,
    pub(super) command: String,
    pub(super) comment: String,
}

/// Reads a file of the repository.
pub(super) fn read(path: &str) -> String {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("..").join(path);
    fs::read_to_string(&path).unwrap_or_else(|error| panic!("{}: {error}", path.display()))
}

/// Returns the commands in order, or an error for code that would neither run nor has a reason.
pub(super) fn parse(markdown: &str) -> Result<VecDeque<Step>, String> {
    let mut steps = VecDeque::new();
    let mut lines = markdown.lines();
    let mut is_excluded = false;
    while let Some(line) = lines.next() {
        if line.starts_with("```") {
            let block: Vec<&str> = lines.by_ref().take_while(|line| *line != "```").collect();
            if !is_excluded {
                steps.extend(parse_block(&block)?);
            }
        } else if line.starts_with("    ")
            || ["\t", "```", "~~~"].iter().any(|mark| line.contains(mark))
        {
            return Err(format!(
                "code needs a fence of backticks in the first column: {line}"
            ));
        }
        let reason = line
            .strip_prefix("<!-- not run:")
            .and_then(|rest| rest.strip_suffix("-->"));
        is_excluded = reason.is_some_and(|reason| !reason.trim().is_empty());
    }
    Ok(steps)
}

fn parse_block(lines: &[&str]) -> Result<Vec<Step>, String> {
    let mut steps = vec![];
    let mut place = None;
    for line in lines.iter().filter(|line| !line.is_empty()) {
        if let Some(next) = line.strip_prefix("# On ") {
            place = next.strip_suffix(':');
            continue;
        }
        let place = place.ok_or(format!(
            "add `# On MACHINE:` or `<!-- not run: REASON -->` before: {line}"
        ))?;
        let (text, comment) = line.split_once(" # ").unwrap_or((line, ""));
        let (machine, command) = match place.split_once(", in ") {
            Some((machine, file)) => (
                machine,
                format!("sudo mkdir -p $(dirname {file}); sudo tee -a {file} <<'END'\n{text}\nEND"),
            ),
            None => (place, text.trim().to_owned()),
        };
        steps.push(Step {
            machine: machine.to_owned(),
            command,
            comment: comment.to_owned(),
        });
    }
    Ok(steps)
}

#[test]
fn code_without_a_machine_or_a_reason_is_an_error() {
    for page in [
        "```sh\nls\n```",
        "```\nls\n```",
        "~~~\nls\n~~~",
        "text\n\n    ls",
        "* item\n  ```sh\n  ls\n  ```",
        "<!-- not run: -->\n```sh\nls\n```",
        "<!-- not run: slow -->\n```sh\nls\n```\n```sh\nls\n```",
        "```sh\n# On a:\nls\n```\n```sh\nls\n```",
    ] {
        assert!(parse(page).is_err(), "{page}");
    }
    assert!(
        parse("<!-- not run: slow -->\n```sh\nls\n```")
            .unwrap()
            .is_empty()
    );
}
