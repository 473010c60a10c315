//! Checks that every `hopmesh …` command in a message, a help text or a document has only
//! subcommands and options that exist. The test asks the real programs, including the add-ons, but
//! only ever runs them with `--help`.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

/// The files that people read, or that contain messages.
const EXTENSIONS: [&str; 9] = [
    "rs", "md", "toml", "proto", "js", "html", "service", "socket", "8",
];
/// Tests contain wrong commands on purpose, the changelog describes former ones, and the labels of
/// the protocol's keys look like commands.
const SKIPPED: [&str; 7] = [
    "target",
    "tests",
    "tests.rs",
    "netns-tests",
    "generated",
    "CHANGELOG.md",
    "PROTOCOL.md",
];
/// The texts that precede a command line. Examples are indented.
const OPENINGS: [&str; 8] = [
    "`hopmesh ",
    "sudo hopmesh ",
    "  hopmesh ",
    "$(hopmesh ",
    "$ hopmesh ",
    "`{program} ",
    "command_line(\"",
    "command_line(&format!(\"",
];

/// The help of each command that was asked for, or `None` if the command does not exist.
#[derive(Default)]
struct Programs(BTreeMap<Vec<String>, Option<String>>);

#[test]
fn every_command_in_a_message_or_a_document_exists() {
    let mut programs = Programs::default();
    let mut checked = 0;
    let mut errors = vec![];
    for path in files(&Path::new(env!("CARGO_MANIFEST_DIR")).join("..")) {
        for line in command_lines(&fs::read_to_string(&path).unwrap()) {
            checked += 1;
            if let Err(error) = programs.check(&line) {
                errors.push(format!("{}: `hopmesh {line}`: {error}", path.display()));
            }
        }
    }
    assert!(errors.is_empty(), "{}", errors.join("\n"));
    assert!(checked > 500, "only {checked} commands were found");
}

#[test]
fn wrong_commands_are_noticed() {
    let mut programs = Programs::default();
    for wrong in [
        "fly",
        "route add 10.0.0.0/8",
        "assign b --free",
        "share web --ports 1",
        "work run a -Z",
        "swarm web",
    ] {
        let lines = command_lines(&format!("run `hopmesh {wrong}` there"));
        assert!(programs.check(&lines[0]).is_err(), "{wrong}");
    }
}

fn files(folder: &Path) -> Vec<PathBuf> {
    let mut found = vec![];
    for entry in folder
        .read_dir()
        .expect("the repository is readable")
        .flatten()
    {
        let name = entry.file_name().to_string_lossy().into_owned();
        if name.starts_with('.') || SKIPPED.contains(&name.as_str()) {
            continue;
        }
        if entry.path().is_dir() {
            found.extend(files(&entry.path()));
        } else if name
            .rsplit_once('.')
            .is_some_and(|(_, extension)| EXTENSIONS.contains(&extension))
        {
            found.push(entry.path());
        }
    }
    found
}

/// The command lines in a file, without the program's name.
fn command_lines(source: &str) -> Vec<String> {
    let source = source
        .split("#[cfg(test)]\nmod tests {")
        .next()
        .unwrap_or_default();
    // The mark of installed files must never change.
    let lines: Vec<&str> = source
        .lines()
        .filter(|line| !line.contains("Installed by `hopmesh service install`"))
        .collect();
    let continued: String = lines
        .join("\n")
        .split("\\\n")
        .map(str::trim_start)
        .collect();
    let text = continued.replace("\\n", "\n");
    let starts = OPENINGS
        .iter()
        .flat_map(|opening| text.split(opening).skip(1));
    let line = |rest: &str| {
        rest.split(|end| "`\n\"#|<>)&;".contains(end))
            .next()
            .unwrap_or_default()
            .to_owned()
    };
    starts.map(line).collect()
}

impl Programs {
    fn check(&mut self, line: &str) -> Result<(), String> {
        let mut command: Vec<String> = vec![];
        let mut help = self.help(&command).expect("hopmesh has a help");
        let words = line
            .split_whitespace()
            .map(|word| word.trim_matches(['[', ']', ',']));
        let mut words = words.take_while(|word| *word != "--");
        while let Some(word) = words.next() {
            if word.starts_with('-') && word != "-" {
                let name = word.split('=').next().unwrap_or(word);
                let takes_value = option(&help, name).ok_or(format!("no option {name}"))?;
                if takes_value && name == word {
                    words.next();
                }
            } else if command.is_empty() || help.contains("\nCommands:\n") {
                if !word
                    .bytes()
                    .all(|letter| letter.is_ascii_lowercase() || letter == b'-')
                    || word == "help"
                {
                    // A placeholder. Only `share` takes either a command or a name.
                    if command == ["share"] {
                        continue;
                    }
                    return Ok(());
                }
                command.push(word.to_owned());
                help = self.help(&command).ok_or(format!("no command {word}"))?;
            }
        }
        Ok(())
    }

    fn help(&mut self, command: &[String]) -> Option<String> {
        let ask = || {
            // Only the wide help of `hopmesh` itself describes its options.
            let wide = command.is_empty().then_some("--wide");
            let done = Command::new(netns_tests::hopmesh())
                .args(command)
                .args(wide)
                .arg("--help")
                .output();
            let done = done.expect("hopmesh is built");
            done.status
                .success()
                .then(|| String::from_utf8_lossy(&done.stdout).into_owned())
        };
        self.0.entry(command.to_vec()).or_insert_with(ask).clone()
    }
}

/// Whether an option takes a value, according to a line such as `-c, --count <N>  Number of pings`.
/// `None` if the help does not define the option.
fn option(help: &str, name: &str) -> Option<bool> {
    let definitions = help
        .lines()
        .map(str::trim_start)
        .filter(|line| line.starts_with('-'));
    let mut definitions = definitions.filter_map(|line| line.split("  ").next());
    // Short options may be combined, as in `-it`.
    let name = if name.starts_with("--") {
        name
    } else {
        name.get(..2)?
    };
    let definition =
        definitions.find(|definition| definition.split([' ', ',']).any(|word| word == name))?;
    Some(definition.contains(" <"))
}
