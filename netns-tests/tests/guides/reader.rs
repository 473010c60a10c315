//! Types the commands of a page on the machines that it names.

use std::collections::VecDeque;
use std::time::{Duration, Instant};

use netns_tests::{Process, wait_for};

use super::page::{self, Step};
use super::world::World;

/// Timeout for one command or check. The slowest waits until a node gives up on UDP and dials a
/// stream.
pub(super) const PATIENCE: Duration = Duration::from_secs(120);

/// A person who follows one page from top to bottom.
pub(super) struct Reader<'a> {
    world: &'a World,
    steps: VecDeque<Step>,
    /// The latest invite that a command has printed. Commands also get it as `$INVITE`, and as
    /// `$LINK`.
    invite: String,
    root_key: String,
    /// The commands that run until Ctrl-C, each with its machine.
    running: Vec<(String, Process)>,
}

impl<'a> Reader<'a> {
    /// Runs all commands of a page. `story` interrupts them to act or to check their effect, but
    /// cannot skip any.
    pub(super) fn follow(world: &'a World, path: &str, story: impl FnOnce(&mut Self)) {
        let steps =
            page::parse(&page::read(path)).unwrap_or_else(|error| panic!("{path}: {error}"));
        assert!(!steps.is_empty(), "{path} has no commands");
        println!("==== {path} ====");
        let mut reader = Self {
            world,
            steps,
            invite: String::new(),
            root_key: String::new(),
            running: vec![],
        };
        story(&mut reader);
        while let Some(step) = reader.steps.pop_front() {
            reader.run(&step);
        }
        for (machine, process) in reader.running {
            let pid = process
                .stdout()
                .lines()
                .next()
                .expect("the first line is the process ID")
                .to_owned();
            world.system(&machine).shell(&format!("kill -INT {pid}"));
            let _ended = process.done(PATIENCE);
        }
    }

    /// Runs the commands up to and including the next one that contains `words`, and returns the
    /// output of that one.
    pub(super) fn through(&mut self, words: &str) -> String {
        loop {
            let step = self
                .steps
                .pop_front()
                .unwrap_or_else(|| panic!("no further command has `{words}`"));
            let output = self.run(&step);
            if step.command.contains(words) {
                return output;
            }
        }
    }

    fn run(&mut self, step: &Step) -> String {
        println!("{}$ {}", step.machine, step.command);
        let started = Instant::now();
        let output = if let Some((_, quoted)) = step.comment.split_once("shows \"") {
            self.check(step, quoted.trim_end_matches('"'))
        } else if step.command.ends_with('&') {
            let command = format!("exec &>> background.log; {}", step.command);
            self.start(&Step {
                command,
                ..step.clone()
            })
            .done(PATIENCE)
            .ok()
        } else if step.comment.contains("runs until Ctrl-C") {
            let command = format!("echo $$; exec env {}", step.command);
            let process = self.start(&Step {
                command,
                ..step.clone()
            });
            let output = process.wait_stdout(PATIENCE, |text| {
                text.contains("http://").then(|| text.to_owned())
            });
            let output =
                output.unwrap_or_else(|| panic!("it printed no link: {}", process.stderr()));
            self.running.push((step.machine.clone(), process));
            output
        } else if step.comment.contains("open the page") {
            let login = self.start(step);
            let machine = self.world.machine(&step.machine);
            self.world.provider().log_in(machine, "ana", &login);
            login.done(PATIENCE).ok()
        } else {
            self.start(step).done(PATIENCE).ok()
        };
        println!("{output}({:.1?})", started.elapsed());
        for line in output.lines() {
            if line.starts_with("hopmesh1") || line.starts_with("hopmeshvia1") {
                line.clone_into(&mut self.invite);
            } else if line.starts_with("hopmeshrecovery1") {
                line.clone_into(&mut self.root_key);
            }
        }
        output
    }

    fn check(&self, step: &Step, expected: &str) -> String {
        let mut last = None;
        let output = wait_for(PATIENCE, || {
            let done = last.insert(self.start(step).done(PATIENCE));
            (done.code == Some(0) && done.stdout.contains(expected)).then(|| done.stdout.clone())
        });
        output.unwrap_or_else(|| panic!("`{}` must show `{expected}`: {last:#?}", step.command))
    }

    fn start(&self, step: &Step) -> Process {
        let pasted = [
            ("paste the invite", &self.invite),
            ("paste the root key", &self.root_key),
        ];
        let pasted = pasted
            .iter()
            .find(|(words, _)| step.comment.contains(words));
        let input = pasted
            .map(|(_, text)| format!("exec <<< {text}"))
            .unwrap_or_default();
        let script = format!(
            "cd; INVITE={}; LINK=$INVITE; {input}\n{}",
            self.invite, step.command
        );
        let words = [
            "runuser", "-u", "ada", "--", "bash", "-eo", "pipefail", "-c", &script,
        ];
        self.world
            .system(&step.machine)
            .spawn(&words)
            .expect("the machine runs")
    }
}
