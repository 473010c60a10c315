//! A child process. Its output is captured continuously, every wait has a timeout, and it ends with
//! the test.

use std::ffi::{OsStr, OsString};
use std::io::{Read, Write};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::sync::{Arc, Condvar, Mutex};
use std::time::{Duration, Instant};

use rustix::event::{PollFd, PollFlags, poll};
use rustix::io::retry_on_intr;
use rustix::process::{Pid, PidfdFlags, Signal, kill_process, pidfd_open};

/// Maximum time until a killed process has ended.
const REAP: Duration = Duration::from_secs(5);

/// The output that a process has written to one stream so far.
#[derive(Clone, Default)]
struct CapturedOutput(Arc<Shared>);

#[derive(Default)]
struct Shared {
    /// The bytes, and whether the stream has ended.
    said: Mutex<(Vec<u8>, bool)>,
    more: Condvar,
}

impl CapturedOutput {
    fn listen(mut stream: impl Read + Send + 'static) -> Self {
        let heard = Self::default();
        let writer = heard.clone();
        std::thread::spawn(move || {
            let mut buffer = [0; 4096];
            loop {
                let size = stream.read(&mut buffer).unwrap_or(0);
                let mut state = writer.0.said.lock().expect("no holder of this lock panics");
                state.0.extend_from_slice(&buffer[..size]);
                state.1 |= size == 0;
                writer.0.more.notify_all();
                if size == 0 {
                    return;
                }
            }
        });
        heard
    }

    fn text(&self) -> String {
        String::from_utf8_lossy(&self.0.said.lock().expect("no holder of this lock panics").0)
            .into_owned()
    }

    /// Waits until `look` finds something in the text. Returns `None` if the stream ends or time
    /// runs out.
    fn wait<T>(&self, patience: Duration, mut look: impl FnMut(&str) -> Option<T>) -> Option<T> {
        let deadline = Instant::now() + patience;
        let mut state = self.0.said.lock().expect("no holder of this lock panics");
        loop {
            if let Some(found) = look(&String::from_utf8_lossy(&state.0)) {
                return Some(found);
            }
            let left = deadline.saturating_duration_since(Instant::now());
            if state.1 || left.is_zero() {
                return None;
            }
            state = self
                .0
                .more
                .wait_timeout(state, left)
                .expect("no holder of this lock panics")
                .0;
        }
    }
}

/// The result of a command that has ended.
#[derive(Debug, Clone)]
pub struct Done {
    /// The command line, for messages.
    pub what: String,
    /// The exit code; `None` if a signal ended the command.
    pub code: Option<i32>,
    /// Its complete standard output.
    pub stdout: String,
    /// Its complete standard error.
    pub stderr: String,
}

impl Done {
    /// Checks that the exit code is 0 and returns the standard output.
    ///
    /// # Panics
    /// If the command failed.
    #[must_use]
    pub fn ok(self) -> String {
        assert_eq!(
            self.code,
            Some(0),
            "{} failed\n{}\n{}",
            self.what,
            self.stdout,
            self.stderr
        );
        self.stdout
    }
}

/// A running child process. Dropping it kills it.
pub struct Process {
    what: String,
    child: Child,
    stdout: CapturedOutput,
    stderr: CapturedOutput,
}

impl Process {
    /// Starts the command `words` with `input` as its standard input.
    ///
    /// # Panics
    /// If it cannot be started.
    #[must_use]
    pub fn start(words: &[OsString], input: Option<&[u8]>) -> Self {
        let what = words.join(OsStr::new(" ")).to_string_lossy().into_owned();
        // The kernel kills the child when the test's thread ends for any reason.
        let mut child = Command::new("setpriv")
            .args(["--pdeathsig", "KILL", "--"])
            .args(words)
            .stdin(if input.is_some() {
                Stdio::piped()
            } else {
                Stdio::null()
            })
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .spawn()
            .unwrap_or_else(|error| panic!("cannot start {what}: {error}"));
        if let Some(input) = input {
            let mut stdin = child.stdin.take().expect("asked for a pipe above");
            // A process may reject its arguments and exit before it has read everything.
            let _gone_is_fine = stdin.write_all(input);
        }
        let stdout = CapturedOutput::listen(child.stdout.take().expect("asked for a pipe above"));
        let stderr = CapturedOutput::listen(child.stderr.take().expect("asked for a pipe above"));
        Self {
            what,
            child,
            stdout,
            stderr,
        }
    }

    /// The process ID of the program itself, because the wrapping commands replace themselves with
    /// exec.
    #[must_use]
    pub fn pid(&self) -> u32 {
        self.child.id()
    }

    /// The standard output so far.
    #[must_use]
    pub fn stdout(&self) -> String {
        self.stdout.text()
    }

    /// The standard error so far.
    #[must_use]
    pub fn stderr(&self) -> String {
        self.stderr.text()
    }

    /// The command line, for messages.
    #[must_use]
    pub fn what(&self) -> &str {
        &self.what
    }

    /// Waits until `look` finds something in standard output. Returns `None` if the output ends or
    /// time runs out.
    pub fn wait_stdout<T>(
        &self,
        patience: Duration,
        look: impl FnMut(&str) -> Option<T>,
    ) -> Option<T> {
        self.stdout.wait(patience, look)
    }

    /// Waits until `look` finds something in standard error. Returns `None` if the output ends or
    /// time runs out.
    pub fn wait_stderr<T>(
        &self,
        patience: Duration,
        look: impl FnMut(&str) -> Option<T>,
    ) -> Option<T> {
        self.stderr.wait(patience, look)
    }

    /// Whether the process is still running.
    pub fn runs(&mut self) -> bool {
        matches!(self.child.try_wait(), Ok(None))
    }

    /// Sends a signal, unless the process has ended.
    pub fn signal(&mut self, signal: Signal) {
        if self.runs() {
            let pid = Pid::from_child(&self.child);
            kill_process(pid, signal).expect("a child that was not waited for can be signalled");
        }
    }

    /// Waits for the end of the process.
    ///
    /// # Panics
    /// If it is still running after `patience`. It is killed in that case.
    #[must_use]
    pub fn done(mut self, patience: Duration) -> Done {
        let Some(status) = self.ended_within(patience) else {
            self.signal(Signal::KILL);
            panic!(
                "{} is still running after {patience:?}\n{}\n{}",
                self.what,
                self.stdout(),
                self.stderr()
            );
        };
        // The pipes end with the process, unless it left children behind. Do not wait for those.
        let nothing = |_: &str| None::<()>;
        self.stdout.wait(REAP, nothing);
        self.stderr.wait(REAP, nothing);
        Done {
            what: self.what.clone(),
            code: status.code(),
            stdout: self.stdout(),
            stderr: self.stderr(),
        }
    }

    fn ended_within(&mut self, patience: Duration) -> Option<ExitStatus> {
        if self.runs() {
            let end = pidfd_open(Pid::from_child(&self.child), PidfdFlags::empty())
                .expect("a child that was not waited for has a descriptor");
            let timeout = patience.try_into().ok();
            retry_on_intr(|| poll(&mut [PollFd::new(&end, PollFlags::IN)], timeout.as_ref()))
                .expect("the descriptor can be polled");
        }
        self.child
            .try_wait()
            .expect("an own child can be waited for")
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        self.signal(Signal::KILL);
        let _reaped = self.ended_within(REAP);
    }
}
