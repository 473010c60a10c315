//! Finds the words that can follow a partial command line. It reads the parser's definition, so a
//! new command needs no code here: the placeholder of an argument, such as `MACHINE` or `SERVICE`,
//! selects the names.
//!
//! clap_complete has such an engine too, but only as an unstable feature, and its static scripts
//! offer hidden commands.

use clap::{Arg, Command};

/// The first argument with which `hopmesh` asks an add-on for completions.
pub const COMPLETE: &str = "--complete";

/// The completions that the shell should offer.
#[derive(Debug, PartialEq, Eq)]
pub enum Completion {
    /// These words, each possibly followed by a tab and a description.
    Words(Vec<String>),
    /// File names, which the shell knows best.
    Files,
}

/// The names that only the daemon knows.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    /// Members.
    Node,
    /// WireGuard clients behind members.
    Guest,
    /// Published services.
    Service,
}

/// The state of the parser after the complete words of a command line.
#[derive(Debug)]
pub struct Position<'a> {
    command: &'a Command,
    is_top_level: bool,
    /// The number of positional arguments of `command` so far.
    positionals: usize,
    /// The index of the word that names a command of another program.
    pub external: Option<usize>,
    /// The option that waits for its value.
    option: Option<&'a Arg>,
    /// The global options with their values, which select the daemon.
    pub globals: Vec<String>,
}

impl<'a> Position<'a> {
    /// Follows `words`, which exclude the program's name. `program` must be built, so that its
    /// commands have the global options.
    #[must_use]
    pub fn after(program: &'a Command, words: &[String]) -> Self {
        let mut position = Self {
            command: program,
            is_top_level: true,
            positionals: 0,
            external: None,
            option: None,
            globals: vec![],
        };

        for (index, word) in words.iter().enumerate() {
            match word.split_once('=') {
                // bash splits `--network=lab` into three words.
                Some(("", "")) => {}
                Some((option, value)) if option.starts_with("--") => {
                    position.advance(option);
                    position.advance(value);
                }
                Some(_) | None => position.advance(word),
            }

            if position.is_top_level
                && position.positionals > 0
                && program.is_allow_external_subcommands_set()
            {
                position.external = Some(index);
                break;
            }
        }
        position
    }

    /// The completions of `current`. Calls `names` only if the argument takes names.
    pub fn complete(&self, current: &str, names: impl Fn(Kind) -> Vec<String>) -> Completion {
        let attached = current
            .split_once('=')
            .and_then(|(option, _)| Some((option, self.find_option(option)?)));
        let mut completion = match (self.option, attached) {
            (Some(option), _) => values(option, "", &names),
            (None, Some((name, option))) => values(option, &format!("{name}="), &names),
            (None, None) if current.starts_with('-') => Completion::Words(self.options()),
            (None, None) => match self
                .positional()
                .map(|argument| values(argument, "", &names))
            {
                Some(Completion::Files) => Completion::Files,
                Some(Completion::Words(words)) => {
                    Completion::Words([self.commands(), words].concat())
                }
                None => Completion::Words(self.commands()),
            },
        };

        if let Completion::Words(words) = &mut completion {
            words.retain(|word| word.starts_with(current));
        }
        completion
    }

    /// Whether the next word names a command of the program itself.
    #[must_use]
    pub fn expects_top_level_command(&self) -> bool {
        self.is_top_level && self.positionals == 0 && self.option.is_none()
    }

    fn advance(&mut self, word: &str) {
        if let Some(option) = self.option.take() {
            if option.is_global_set()
                && let Some(name) = option.get_long()
            {
                self.globals.push(format!("--{name}={word}"));
            }
        } else if word.starts_with('-') {
            self.option = self
                .find_option(word)
                .filter(|option| option.get_action().takes_values());
        } else if self.positionals == 0
            && let Some(command) = self.command.find_subcommand(word)
        {
            self.command = command;
            self.is_top_level = false;
        } else {
            self.positionals += 1;
        }
    }

    fn find_option(&self, word: &str) -> Option<&'a Arg> {
        let is_named = |option: &&Arg| {
            let long = option.get_long().map(|name| format!("--{name}"));
            let short = option.get_short().map(|letter| format!("-{letter}"));
            long.into_iter().chain(short).any(|name| name == word)
        };
        self.command.get_arguments().find(is_named)
    }

    /// The argument that takes the next word. Only the last one can take several.
    fn positional(&self) -> Option<&'a Arg> {
        let takes_several = |last: &&Arg| {
            last.get_num_args()
                .is_some_and(|count| count.max_values() > 1)
        };
        let next = self.command.get_positionals().nth(self.positionals);
        next.or_else(|| self.command.get_positionals().last().filter(takes_several))
    }

    fn options(&self) -> Vec<String> {
        let candidate = |option: &Arg| {
            let long = option.get_long().map(|name| format!("--{name}"));
            let name = long.or_else(|| Some(format!("-{}", option.get_short()?)))?;
            Some(format!("{name}\t{}", option.get_help().unwrap_or_default()))
        };
        self.command
            .get_arguments()
            .filter(|option| !option.is_hide_set())
            .filter_map(candidate)
            .collect()
    }

    fn commands(&self) -> Vec<String> {
        if self.positionals > 0 {
            return vec![];
        }

        let visible = self
            .command
            .get_subcommands()
            .filter(|command| !command.is_hide_set());
        let candidate = |command: &Command| {
            format!(
                "{}\t{}",
                command.get_name(),
                command.get_about().unwrap_or_default()
            )
        };
        visible.map(candidate).collect()
    }
}

/// The values of an argument, each after `prefix`.
fn values(argument: &Arg, prefix: &str, names: impl Fn(Kind) -> Vec<String>) -> Completion {
    let choices = argument
        .get_possible_values()
        .into_iter()
        .filter(|choice| !choice.is_hide_set());
    let mut words: Vec<String> = choices.map(|choice| choice.get_name().to_owned()).collect();

    let placeholders = argument.get_value_names().unwrap_or_default().iter();
    for placeholder in placeholders.flat_map(|placeholder| placeholder.split('|')) {
        let kinds: &[Kind] = match placeholder {
            "FILE" | "DIR" => return Completion::Files,
            "MACHINE" | "NODE" => &[Kind::Node],
            "GUEST" => &[Kind::Guest],
            "SERVICE" => &[Kind::Service],
            "FROM" => &[Kind::Node, Kind::Guest],
            "TO[:PORT]" => &[Kind::Node, Kind::Guest, Kind::Service],
            _ => &[],
        };
        words.extend(kinds.iter().copied().flat_map(&names));

        // As in `MACHINE|none`.
        if placeholder
            .bytes()
            .all(|letter| letter.is_ascii_lowercase())
        {
            words.push(placeholder.to_owned());
        }
    }

    words.sort();
    words.dedup();
    Completion::Words(words.iter().map(|word| format!("{prefix}{word}")).collect())
}
