//! The context of a command: global options, the resulting paths, and the output, which removes
//! control characters.

use std::io::{self, Write};
use std::path::Path;

use config::Mode;
use platform::advice::SUDO;
use platform::paths::{self, default_network};
use platform::user_dirs::{UserDirs, is_own};
use sdk::{Line, Paths, Screen};
use serde::Serialize;
use serde_json::json;

use crate::configuration::ConfigFile;
use crate::{Changes, Failure, Global, hint};

/// The context of one command.
pub struct Context<'w> {
    /// The global options.
    pub global: Global,
    /// The paths of the selected network.
    pub paths: Paths,
    /// The width and the colours of the output, for [`sdk::Table::render`].
    pub screen: Screen,
    /// What the command has changed so far.
    pub changes: Changes,
    /// The networks of this machine, after [`Context::find_networks`].
    networks: Vec<String>,
    /// The user's directories, if they are used instead of the machine's.
    user_dirs: Option<UserDirs>,
    out: &'w mut dyn Write,
}

impl<'w> Context<'w> {
    /// A context that prints to `out`.
    pub fn new(global: Global, out: &'w mut dyn Write) -> Self {
        let paths = Paths::new(global.network.as_deref(), global.state_dir.as_deref());
        let screen = Screen {
            is_wide: global.wide,
            ..Screen::default()
        };
        Self {
            global,
            paths,
            screen,
            changes: Changes::default(),
            networks: vec![],
            user_dirs: None,
            out,
        }
    }

    /// Declares that the output is this screen instead of a pipe.
    #[must_use]
    pub fn on(self, screen: Screen) -> Self {
        Self {
            screen: Screen {
                is_wide: self.global.wide,
                ..screen
            },
            ..self
        }
    }

    /// Reads which networks this machine is in. Without `--network`, selects the only one. The
    /// user's own networks hide those of the machine, unless `--network` names one of these.
    pub fn find_networks(&mut self) {
        if self.global.state_dir.is_none() {
            let is_selected = |name: &String| {
                self.global
                    .network
                    .as_ref()
                    .is_none_or(|named| named == name)
            };
            self.use_directories(
                UserDirs::find().filter(|dirs| dirs.networks().iter().any(is_selected)),
            );
        }
    }

    /// Moves a node that an ordinary user starts to that user's directories, if the command line or
    /// the user's configuration asks for userspace.
    ///
    /// # Errors
    /// If the directories cannot be created.
    pub fn prepare_start(&mut self, is_userspace: bool) -> Result<(), Failure> {
        // The user of a service or a container may own the machine's directory.
        let needs_own = self.state_dir().is_none() && !is_own(&self.paths.state_dir);
        if !needs_own {
            return Ok(());
        }
        let Some(dirs) = UserDirs::find() else {
            return Ok(());
        };

        let network = self
            .global
            .network
            .as_deref()
            .unwrap_or(paths::DEFAULT_NETWORK);
        let file = self.global.config.clone().or_else(|| dirs.config(network));
        let read = ConfigFile::optional(file.unwrap_or_default()).read();
        let mode = read.ok().and_then(|read| read.settings.interface.mode);

        if is_userspace || mode.is_some_and(|mode| mode != Mode::Tun) {
            dirs.create().map_err(anyhow::Error::from)?;
            self.use_directories(Some(dirs));
        }
        Ok(())
    }

    fn use_directories(&mut self, user_dirs: Option<UserDirs>) {
        self.networks = user_dirs
            .as_ref()
            .map_or_else(paths::networks, UserDirs::networks);
        self.user_dirs = user_dirs;
        self.paths = self.paths_of(self.network());
    }

    fn paths_of(&self, network: &str) -> Paths {
        match &self.user_dirs {
            Some(dirs) => dirs.paths(network),
            None => Paths::new(Some(network), self.global.state_dir.as_deref()),
        }
    }

    /// The state directory, unless it is the machine's usual one: the user has named it, or it is
    /// the user's own.
    pub fn state_dir(&self) -> Option<&Path> {
        (self.global.state_dir.is_some() || self.user_dirs.is_some())
            .then_some(&self.paths.state_dir)
    }

    /// The networks of the machine that the user's own hide, and that `--network` can select.
    pub fn hidden_networks(&self) -> Vec<String> {
        let networks = if self.is_users_own() {
            paths::networks()
        } else {
            vec![]
        };
        networks
            .into_iter()
            .filter(|name| !self.networks.contains(name))
            .collect()
    }

    /// The networks of this machine, except the selected one.
    pub fn other_networks(&self) -> Vec<&str> {
        self.networks
            .iter()
            .map(String::as_str)
            .filter(|name| *name != self.network())
            .collect()
    }

    /// Whether this machine seems not to be in the selected network. A state directory that the
    /// user has named is not examined.
    pub fn lacks_membership(&self) -> bool {
        self.global.state_dir.is_none() && !self.networks.iter().any(|name| name == self.network())
    }

    /// Checks that the command line selects exactly one network.
    ///
    /// # Errors
    /// Without `--network`, on a machine in several networks of which none is the default.
    pub fn require_network(&self) -> Result<(), Failure> {
        let is_member = self.networks.iter().any(|name| name == self.network());
        if is_member {
            Ok(())
        } else {
            self.require_named_network()
        }
    }

    /// Like [`Context::require_network`], for a command that cannot be undone: the default is not
    /// enough.
    ///
    /// # Errors
    /// Without `--network`, on a machine in several networks.
    pub fn require_named_network(&self) -> Result<(), Failure> {
        if self.global.network.is_some() || self.networks.len() < 2 {
            return Ok(());
        }
        let names = self.networks.join(", ");
        Err(Failure::Failed(format!(
            "this machine is in several networks ({names}): choose one with --network NAME"
        )))
    }

    /// Selects a network, as `--network` does.
    pub fn select_network(&mut self, network: &str) {
        self.paths = self.paths_of(network);
        self.global.network = Some(network.to_owned());
    }

    /// The name of the selected network.
    pub fn network(&self) -> &str {
        self.global
            .network
            .as_deref()
            .unwrap_or_else(|| default_network(&self.networks))
    }

    /// The `hopmesh` command with the options that select the same network.
    pub fn program(&self) -> String {
        let mut line = "hopmesh".to_owned();
        if let Some(network) = &self.global.network {
            line += &format!(" --network {network}");
        }
        if let Some(directory) = &self.global.state_dir {
            line += &format!(" --state-dir {}", quoted(directory));
        }
        line
    }

    /// A command line for the same network.
    pub fn command_line(&self, command: &str) -> String {
        format!("{} {command}", self.program())
    }

    /// A command line with sudo for the same network. Root does not look for a node in the user's
    /// directories.
    pub fn sudo_line(&self, command: &str) -> String {
        if self.user_dirs.is_none() {
            return format!("{SUDO}{}", self.command_line(command));
        }
        format!(
            "{SUDO}hopmesh --network {} --state-dir {} {command}",
            self.network(),
            quoted(&self.paths.state_dir)
        )
    }

    /// Whether the selected node is in the user's own directories.
    pub fn is_users_own(&self) -> bool {
        self.user_dirs.is_some()
    }

    /// Adds `--network` to the commands in an error message, unless they select this network
    /// without it.
    pub fn adapt_hints(&self, failure: Failure) -> Failure {
        let network = self.global.network.as_ref();
        let Some(network) = network.filter(|it| *it != default_network(&self.networks)) else {
            return failure;
        };
        let adapt = |message: &str| hint::adapt(message, &format!("hopmesh --network {network}"));
        match failure {
            Failure::Failed(message) => Failure::Failed(adapt(&message)),
            Failure::Coded(code, message) => Failure::Coded(code, adapt(&message)),
            other @ (Failure::Usage(_)
            | Failure::AlreadyReported
            | Failure::Exited(_)
            | Failure::Output(_)
            | Failure::Parser(_)) => other,
        }
    }

    /// Whether the output is JSON instead of text.
    pub fn json(&self) -> bool {
        self.global.json
    }

    /// Prints a result: `json` if JSON was requested, otherwise `lines`.
    pub fn print(
        &mut self,
        json: &impl Serialize,
        lines: impl IntoIterator<Item = impl Into<Line>>,
    ) -> Result<(), Failure> {
        if self.json() {
            self.print_json(json)
        } else {
            self.print_lines(lines)
        }
    }

    /// Prints one line of text. Removes control characters, because the text may contain data from
    /// the network.
    pub fn print_line(&mut self, line: impl Into<Line>) -> Result<(), Failure> {
        let line: Line = line.into();
        Ok(writeln!(self.out, "{line}").and_then(|()| self.out.flush())?)
    }

    /// Prints several lines like [`Context::print_line`].
    pub fn print_lines(
        &mut self,
        lines: impl IntoIterator<Item = impl Into<Line>>,
    ) -> Result<(), Failure> {
        lines.into_iter().try_for_each(|line| self.print_line(line))
    }

    /// Writes bytes for another program, without any change.
    pub fn write_raw(&mut self, bytes: &[u8]) -> Result<(), Failure> {
        Ok(self.out.write_all(bytes).and_then(|()| self.out.flush())?)
    }

    /// Prints a JSON object on one line. JSON already escapes control characters. A command that
    /// can change something also reports whether it has.
    pub fn print_json(&mut self, value: &impl Serialize) -> Result<(), Failure> {
        #[derive(Serialize)]
        struct Report<T> {
            #[serde(flatten)]
            value: T,
            changed: bool,
        }

        let lacks_it = || {
            json!(value)
                .as_object()
                .is_some_and(|it| !it.contains_key("changed"))
        };
        let line = match self.changes.is_changed() {
            Some(changed) if lacks_it() => serde_json::to_vec(&Report { value, changed }),
            Some(_) | None => serde_json::to_vec(value),
        };
        let mut line = line.map_err(io::Error::from)?;
        line.push(b'\n');
        self.write_raw(&line)
    }

    /// Like [`Context::print`], with `"ok": true` before the fields of `reply`.
    pub fn print_ok(&mut self, reply: &impl Serialize, lines: &[String]) -> Result<(), Failure> {
        #[derive(Serialize)]
        struct Success<T> {
            ok: bool,
            #[serde(flatten)]
            reply: T,
        }
        self.print(&Success { ok: true, reply }, lines)
    }
}

/// A path as one word of a command line.
fn quoted(path: &Path) -> String {
    let text = path.display().to_string();
    if text.contains(char::is_whitespace) {
        format!("\"{text}\"")
    } else {
        text
    }
}
