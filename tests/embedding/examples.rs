//! Runs the programs in `examples/`, never as root.

use std::fs::{self, Permissions};
use std::io::{BufRead, BufReader, Write};
use std::os::unix::fs::PermissionsExt;
use std::os::unix::process::CommandExt;
use std::process::{Child, ChildStdout, Command, Stdio};

use hopmesh::InviteTerms;
use tempfile::TempDir;

use crate::{SETTINGS, founder};

/// The user and the group `nobody`.
const NOBODY: u32 = 65534;

/// A running example. Dropping it ends the process.
struct Example {
    process: Child,
    output: BufReader<ChildStdout>,
    _folder: TempDir,
}

impl Example {
    fn start(name: &str, arguments: &[&str], invite: &str) -> Self {
        // This test runs below target/PROFILE, where `nobody` may have no access.
        let built = std::env::current_exe()
            .unwrap()
            .ancestors()
            .map(|folder| folder.join("examples").join(name))
            .find(|path| path.is_file())
            .expect("run `cargo build --examples` first");
        let folder = tempfile::tempdir().unwrap();
        fs::set_permissions(&folder, Permissions::from_mode(0o755)).unwrap();
        let program = folder.path().join(name);
        // A file that this process writes cannot be executed while another of its threads forks.
        let is_copied = Command::new("install")
            .arg(&built)
            .arg(&program)
            .status()
            .unwrap()
            .success();
        assert!(is_copied);

        let mut command = Command::new(program);
        command
            .args(arguments)
            .current_dir(&folder)
            .stdin(Stdio::piped())
            .stdout(Stdio::piped());
        command
            .env("HOPMESH_INVITE", invite)
            .env("HOPMESH_SETTINGS", SETTINGS);
        if rustix::process::geteuid().is_root() {
            command.uid(NOBODY).gid(NOBODY);
        }
        let mut process = command.spawn().unwrap();
        Self {
            output: BufReader::new(process.stdout.take().unwrap()),
            process,
            _folder: folder,
        }
    }

    fn await_line(&mut self, beginning: &str) {
        let is_printed = (&mut self.output)
            .lines()
            .any(|line| line.unwrap().starts_with(beginning));
        assert!(
            is_printed,
            "the example has ended without printing {beginning}"
        );
    }

    fn type_line(&mut self, line: &str) {
        writeln!(self.process.stdin.as_ref().unwrap(), "{line}").unwrap();
    }
}

impl Drop for Example {
    fn drop(&mut self) {
        let _has_ended = self.process.kill().and_then(|()| self.process.wait());
    }
}

#[tokio::test]
async fn the_http_server_greets_the_http_client_by_name() {
    let admin = founder().await;
    let invite = |name| admin.invite(InviteTerms::new().ephemeral().name(name));
    let mut server = Example::start("http_server", &[], &invite("server").await.unwrap());
    server.await_line("serving");
    let mut client = Example::start(
        "http_client",
        &["http://hello/"],
        &invite("client").await.unwrap(),
    );
    client.await_line("hello, client");
    assert!(client.process.wait().unwrap().success());
}

#[tokio::test]
async fn two_people_chat_until_one_leaves() {
    let admin = founder().await;
    let invite = admin
        .invite(InviteTerms::new().ephemeral().reusable())
        .await
        .unwrap();
    let mut alice = Example::start("chat", &["alice"], &invite);
    let mut bob = Example::start("chat", &["bob"], &invite);
    alice.await_line(r#"also here: ["bob"]"#);
    bob.await_line(r#"also here: ["alice"]"#);
    alice.type_line("hi");
    bob.await_line(r#"alice: "hi""#);
    bob.type_line("bye");
    drop(bob.process.stdin.take());
    alice.await_line(r#"bob: "bye""#);
    assert!(bob.process.wait().unwrap().success());
}
