//! The command line in a real terminal of 80 columns, which tmux provides: completions in each
//! shell, and colours.

use std::fs;

use netns_tests::{DEADLINE, Lab, Machine, Process, hopmesh, wait_for, wait_until};

/// A terminal on a machine. It ends with the test.
struct Terminal<'m> {
    machine: &'m Machine,
    socket: String,
    _server: Process,
}

impl<'m> Terminal<'m> {
    /// Runs a shell command, with `hopmesh` in the PATH.
    fn run(machine: &'m Machine, name: &str, command: &str) -> Self {
        let folder = machine.folder().display();
        let socket = format!("{folder}/{name}.tmux");
        let server = machine.start(&["tmux", "-u", "-D", "-f", "/dev/null", "-S", &socket]);
        wait_until("tmux listens", DEADLINE, || fs::metadata(&socket).ok());
        let terminal = Self {
            machine,
            socket,
            _server: server,
        };
        let programs = hopmesh().with_file_name("");
        let command = format!(
            "unset NO_COLOR; export HOME={folder} PATH={}:$PATH; {command}",
            programs.display()
        );
        terminal.tmux(&[
            "new-session",
            "-d",
            "-x",
            "80",
            "-y",
            "24",
            "sh",
            "-c",
            &command,
        ]);
        terminal
    }

    fn tmux(&self, arguments: &[&str]) -> String {
        self.machine
            .run(&[&["tmux", "-u", "-S", &self.socket], arguments].concat())
            .ok()
    }

    /// Waits for a text, and returns the screen. Wrapped lines are joined.
    fn await_text(&self, text: &str) -> String {
        let screen = || self.tmux(&["capture-pane", "-p", "-J"]);
        let found = wait_for(DEADLINE, || {
            Some(screen()).filter(|screen| screen.contains(text))
        });
        found.unwrap_or_else(|| panic!("no {text:?} on\n{}", screen()))
    }

    /// Types the arguments of `hopmesh` and a tab, and waits for the line to become `expected`. The
    /// text that is typed after the tab distinguishes a completion from fish's suggestion, and
    /// shows that the shell has finished.
    fn complete(&self, arguments: &str, expected: &str) -> String {
        self.tmux(&[
            "send-keys",
            "C-u",
            &format!("hopmesh {arguments}"),
            "Tab",
            "ZZ",
        ]);
        self.await_text(&format!("{expected}ZZ"))
    }
}

#[test]
fn each_shell_completes_commands_machines_and_services() {
    let lab = Lab::new();
    let a = lab.machine("a");
    a.up();
    let laptop = lab.machine("laptop");
    laptop.join(&a.invite(&["--machine-name", "laptop"]));
    let _ = a.json(&["publish", "photos", "--port", "80"]);
    // A node that has just started listens to its peers before it claims a name.
    wait_until("the service is listed", DEADLINE, || {
        a.json(&["services"])
            .to_string()
            .contains("photos")
            .then_some(())
    });
    let folder = a.folder().display();
    std::os::unix::fs::symlink(a.state_dir(), a.folder().join("s")).unwrap();
    fs::write(a.folder().join("rules.toml"), "").unwrap();
    for (shell, start, load) in [
        ("bash", "bash --norc", "source <(hopmesh completions bash)"),
        (
            "zsh",
            "zsh -f",
            "bindkey -e; autoload compinit; compinit -u -D; source <(hopmesh completions zsh)",
        ),
        (
            "fish",
            "fish --no-config",
            "set fish_autosuggestion_enabled 0; hopmesh completions fish | source",
        ),
    ] {
        let terminal = Terminal::run(&a, shell, &format!("cd {folder}; exec {start}"));
        terminal.tmux(&[
            "send-keys",
            &format!("{load}; printf '%s\\n' is loaded | xargs"),
            "Enter",
        ]);
        terminal.await_text("is loaded\n");
        terminal.complete("netc", "netcheck ");
        terminal.complete("--state-dir s ping la", "ping laptop ");
        terminal.complete("--state-dir=s services resolve ph", "resolve photos ");
        terminal.complete("policy set rul", "set rules.toml ");
        terminal.complete("topi", "topic ");
        terminal.complete("hub tok", "hub token ");
        terminal.complete("--network lab share cert", "share certificate ");
        terminal.complete("wire connect office --foregr", "office --foreground ");
        terminal.complete("open --state-dir rul", "--state-dir rules.toml ");
        let screen = terminal.complete("--state-dir none why la", "why la");
        assert!(
            !screen.contains("daemon"),
            "{shell} must be silent without a node:\n{screen}"
        );
    }
}

#[test]
fn only_a_terminal_without_no_color_gets_colours() {
    let lab = Lab::new();
    let (a, _, _b, joiner) = lab.pair();
    a.must_ping(joiner.v4.into());
    let peers = format!("hopmesh --state-dir {} peers", a.state_dir().display());
    for (name, command, has_colour) in [
        ("terminal", peers.clone(), true),
        ("refused", format!("NO_COLOR=1 {peers}"), false),
        ("pipe", format!("{peers} | cat"), false),
    ] {
        let terminal = Terminal::run(&a, name, &format!("{command}; read _"));
        let screen = terminal.await_text("direct");
        assert!(
            screen
                .lines()
                .all(|line| line.trim_end().chars().count() <= 80),
            "{screen}"
        );
        assert_eq!(
            terminal
                .tmux(&["capture-pane", "-p", "-e"])
                .contains("\x1b[32m"),
            has_colour,
            "{name}"
        );
    }
}
