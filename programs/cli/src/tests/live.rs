//! Tests of `status --watch`: when it prints again, and its output while the daemon is not running.

use std::io::{self, Write};
use std::path::Path;
use std::sync::mpsc;
use std::thread::JoinHandle;
use std::time::Duration;

use super::super::Global;
use super::super::live::{Output, watch_status};
use super::{FakeDaemon, status};
use cmdline::Context;

const PATIENCE: Duration = Duration::from_secs(30);
/// Maximum number of bytes to read before the test fails because the expected text is missing.
const OUTPUT_LENGTH_MAX: usize = 100_000;

/// The writing end of the command's output.
struct Pipe(mpsc::Sender<Vec<u8>>);

impl Write for Pipe {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0
            .send(bytes.to_vec())
            .map_err(|_| io::Error::from(io::ErrorKind::BrokenPipe))?;
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// A running `status --watch`, with its output.
struct Watching {
    heard: String,
    pipe: mpsc::Receiver<Vec<u8>>,
    watch: JoinHandle<u8>,
}

impl Watching {
    fn new(state_dir: &Path, output: Output, json: bool) -> Self {
        let (sender, pipe) = mpsc::channel();
        let state_dir = Some(state_dir.to_owned());
        let watch = std::thread::spawn(move || {
            let mut pipe = Pipe(sender);
            let mut context = Context::new(
                Global {
                    state_dir,
                    json,
                    wide: true,
                    ..Global::default()
                },
                &mut pipe,
            );
            let ended = watch_status(&mut context, Duration::from_millis(5), output);
            ended.map_or_else(
                |failure| failure.report(false, &mut vec![], &mut vec![]),
                |()| 99,
            )
        });
        Self {
            heard: String::new(),
            pipe,
            watch,
        }
    }

    /// Reads until `words` has appeared `count` times.
    fn read_until(&mut self, words: &str, count: usize) {
        while self.heard.matches(words).count() < count {
            let more = self.pipe.recv_timeout(PATIENCE);
            let more = more.unwrap_or_else(|_| panic!("no {count} {words:?} in\n{}", self.heard));
            self.heard += std::str::from_utf8(&more).unwrap();
            assert!(
                self.heard.len() < OUTPUT_LENGTH_MAX,
                "expected {count} times {words:?} in\n{}",
                self.heard
            );
        }
    }

    /// Closes the reading end. The command must treat this as success.
    fn close(self) -> String {
        drop(self.pipe);
        assert_eq!(self.watch.join().unwrap(), 0);
        self.heard
    }
}

/// A daemon whose epoch increases with every third response.
fn growing() -> FakeDaemon {
    growing_at(tempfile::tempdir().unwrap())
}

fn growing_at(directory: tempfile::TempDir) -> FakeDaemon {
    let mut answers = 0;
    FakeDaemon::at(directory).on(move |_: api::StatusRequest| {
        let mut reply = status();
        reply.network.as_mut().unwrap().epoch = answers / 3;
        answers += 1;
        Ok(reply)
    })
}

#[test]
fn a_pipe_gets_one_block_per_change() {
    let daemon = growing();
    let mut watching = Watching::new(daemon.directory(), Output::Pipe, false);
    watching.read_until("fd12::4\n", 3);
    let said = watching.close();
    let epochs: Vec<_> = said
        .lines()
        .filter_map(|line| line.split_once("epoch "))
        .map(|(_, n)| n)
        .collect();
    assert_eq!(epochs, ["0", "1", "2"]);
    assert_eq!(
        said.matches("fd12::4\n\n! UDP is blocked").count(),
        2,
        "an empty line must separate the blocks:\n{said}"
    );
    assert!(!said.contains('\x1b'), "{said}");
}

#[test]
fn a_terminal_is_cleared_before_each_update() {
    let daemon = growing();
    let mut watching = Watching::new(daemon.directory(), Output::Terminal, false);
    watching.read_until("\x1b[H\x1b[2J! UDP is blocked", 2);
    assert!(
        watching
            .close()
            .starts_with("\x1b[H\x1b[2J! UDP is blocked: open port 41641\n\nnetwork ")
    );
}

#[test]
fn json_has_one_line_per_update() {
    let daemon = growing();
    let mut watching = Watching::new(daemon.directory(), Output::Terminal, true);
    watching.read_until("\n", 2);
    let said = watching.close();
    let epoch = |line: &str| {
        serde_json::from_str::<serde_json::Value>(line).unwrap()["network"]["epoch"].clone()
    };
    assert_eq!(said.lines().map(epoch).collect::<Vec<_>>(), [0, 1]);
}

#[test]
fn watching_survives_a_restart_of_the_daemon() {
    let first = growing();
    let mut watching = Watching::new(first.directory(), Output::Pipe, false);
    watching.read_until("network    home", 1);
    let directory = first.stop();
    watching.read_until(
        "\n! the daemon of network home is not running: waiting for it (`sudo hopmesh up` starts it)\n",
        1,
    );
    let _second = growing_at(directory);
    watching.read_until("epoch ", watching.heard.matches("epoch ").count() + 2);
    watching.close();
}
