//! Tests how `hopmesh` runs the `hopmeshd` beside it. A script takes the place of the daemon.

#![expect(
    clippy::unwrap_used,
    reason = "in a test, a panic that names the line is what is wanted"
)]

use std::fs;
use std::process::{Command, Stdio};

use tempfile::TempDir;

/// A valid invite.
const INVITE: &str = include_str!("../../tests/fuzz/corpus/invite/member");

/// A directory with `hopmesh`.
struct Installation(TempDir);

/// The result of a command.
#[derive(Debug)]
struct Done {
    pid: u32,
    code: Option<i32>,
    out: String,
    err: String,
}

impl Installation {
    fn without_daemon() -> Self {
        let directory = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).unwrap();
        fs::hard_link(
            env!("CARGO_BIN_EXE_hopmesh"),
            directory.path().join("hopmesh"),
        )
        .unwrap();
        Self(directory)
    }

    fn with_daemon(script: &str) -> Self {
        let installation = Self::without_daemon();
        // A separate process writes the file, because the kernel refuses to execute a file that one
        // of our children has open for writing.
        let mut write = Command::new("sh");
        write.args([
            "-c",
            r#"printf '#!/bin/sh\n%s\n' "$0" >hopmeshd && chmod +x hopmeshd"#,
            script,
        ]);
        assert!(
            write
                .current_dir(installation.0.path())
                .status()
                .unwrap()
                .success()
        );
        installation
    }

    /// Runs `hopmesh --state-dir .` in the directory.
    fn run(&self, arguments: &[&str]) -> Done {
        let mut command = Command::new(self.0.path().join("hopmesh"));
        command
            .args(["--state-dir", "."])
            .args(arguments)
            .current_dir(self.0.path());
        let child = command
            .stdin(Stdio::null())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .spawn()
            .unwrap();
        let pid = child.id();
        let output = child.wait_with_output().unwrap();
        let [out, err] =
            [output.stdout, output.stderr].map(|bytes| String::from_utf8(bytes).unwrap());
        Done {
            pid,
            code: output.status.code(),
            out,
            err,
        }
    }
}

#[test]
fn the_daemon_replaces_the_process_and_gets_the_same_arguments() {
    let installation = Installation::with_daemon(r#"echo $$ "$@"; exit 7"#);
    for words in [
        "up --foreground",
        "join --json",
        "restore-host",
        "close-exit",
        "set-resolver",
        "dht-node",
    ] {
        let done = installation.run(&words.split(' ').collect::<Vec<_>>());
        assert_eq!(done.out, format!("{} --state-dir . {words}\n", done.pid));
        assert_eq!(done.code, Some(7));
    }
}

#[test]
fn an_invite_reaches_the_daemon_only_on_standard_input() {
    let done = Installation::with_daemon(r#"echo $$ "$@"; cat"#).run(&["join", INVITE.trim()]);
    assert_eq!(
        done.out,
        format!("{} --state-dir . join -\n{}", done.pid, INVITE.trim())
    );
}

#[test]
fn the_daemon_changes_the_state_of_a_stopped_node() {
    let installation = Installation::with_daemon(r#"echo hidden; echo "$@" >&2"#);
    let left = installation.run(&["leave", "--force"]);
    assert_eq!(left.err, "--state-dir . leave --force\n");
    assert_eq!(
        left.out,
        "Network home: this machine is no longer a member.\n"
    );
    let opened = installation.run(&["exit", "use", "none"]);
    assert_eq!(opened.err, "--state-dir . open-exit\n");
    assert_eq!(opened.out, "This machine uses no exit.\n");
}

#[test]
fn an_error_of_the_daemon_is_printed_once() {
    let done = Installation::with_daemon("echo object; echo message >&2; exit 1")
        .run(&["leave", "--json"]);
    assert_eq!(
        (done.code, done.out.as_str(), done.err.as_str()),
        (Some(1), "object\n", "message\n")
    );
}

#[test]
fn a_missing_daemon_is_named_with_the_remedy() {
    let installation = Installation::without_daemon();
    for command in ["up", "leave", "restore-host"] {
        let done = installation.run(&[command]);
        assert_eq!(done.code, Some(1), "{done:?}");
        assert!(
            done.err.contains("/hopmeshd is missing") && done.err.contains("install"),
            "{done:?}"
        );
    }
}
