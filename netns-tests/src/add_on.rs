//! Runs the service of an add-on next to the node of a machine.

use rustix::process::Signal;

use crate::{DEADLINE, Machine, Process, wait_until};

/// A running service. Dropping it kills it. A failing test prints its log.
pub struct AddOn<'m> {
    /// Its current process.
    pub process: Process,
    machine: &'m Machine,
    wrap: &'static [&'static str],
    arguments: Vec<String>,
}

impl<'m> AddOn<'m> {
    /// Like [`Machine::launch`], and waits until the service logs that it "is ready".
    ///
    /// # Panics
    /// If it does not.
    #[must_use]
    pub fn start(machine: &'m Machine, wrap: &'static [&'static str], arguments: &[&str]) -> Self {
        let process = machine.launch(wrap, arguments, None);
        let ready = process.wait_stderr(DEADLINE, |log| log.find(" is ready"));
        assert!(
            ready.is_some(),
            "{} did not start: {}",
            process.what(),
            process.stderr()
        );
        Self {
            process,
            machine,
            wrap,
            arguments: arguments.iter().map(|&word| word.into()).collect(),
        }
    }

    /// Kills it with SIGKILL.
    pub fn kill(&mut self) {
        self.process.signal(Signal::KILL);
        wait_until("the service has ended", DEADLINE, || {
            (!self.process.runs()).then_some(())
        });
    }

    /// Stops it with SIGTERM and starts it again.
    pub fn restart_gracefully(&mut self) {
        self.process.signal(Signal::TERM);
        wait_until("the service has ended", DEADLINE, || {
            (!self.process.runs()).then_some(())
        });
        self.restart();
    }

    /// Kills it and starts it again.
    pub fn restart(&mut self) {
        self.kill();
        *self = Self::start(
            self.machine,
            self.wrap,
            &self
                .arguments
                .iter()
                .map(String::as_str)
                .collect::<Vec<_>>(),
        );
    }
}

impl Drop for AddOn<'_> {
    fn drop(&mut self) {
        if std::thread::panicking() {
            eprintln!(
                "-- {} on {}\n{}",
                self.arguments.join(" "),
                self.machine.name(),
                self.process.stderr()
            );
        }
    }
}
