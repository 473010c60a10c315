//! The one line that shows the progress of `up` and `join`.

use std::io::{self, IsTerminal, Write};

use hopmesh::engine::Progress;

/// Erases the line from the cursor on (ECMA-48, EL).
const ERASE: &str = "\x1b[K";
/// Makes the terminal cut a line that is too long, so that it can still be erased (DECAWM).
const WRAP_OFF: &str = "\x1b[?7l";
const WRAP_ON: &str = "\x1b[?7h";

/// On a terminal, each step replaces the previous one, and the line disappears at the end. A pipe
/// gets the title, and the steps of a call through the DHT, which may take minutes.
pub(super) struct ProgressLine<'w> {
    /// `None` if nothing more is to be printed.
    title: Option<String>,
    is_terminal: bool,
    /// Whether a pipe has got the title.
    has_begun: bool,
    err: &'w mut dyn Write,
}

impl<'w> ProgressLine<'w> {
    /// A line on `err`, which is standard error. Without a title, it prints nothing.
    pub(super) fn new(title: Option<String>, err: &'w mut dyn Write) -> Self {
        let is_dumb = std::env::var_os("TERM").is_some_and(|name| name == "dumb");
        Self {
            title,
            is_terminal: io::stderr().is_terminal() && !is_dumb,
            has_begun: false,
            err,
        }
    }

    pub(super) fn show(&mut self, step: &Progress) {
        if let Progress::Prompt(instruction) = step {
            self.clear();
            for line in &instruction.lines {
                self.write(&format!("{}\n", sdk::clean(line)));
            }
            return;
        }

        let Some(title) = &self.title else { return };
        if self.is_terminal {
            let text = sdk::clean(&format!("{title}: {step}"));
            // The cursor returns to the start, so that a warning replaces the line.
            self.write(&format!("{ERASE}{WRAP_OFF}{text}{WRAP_ON}\r"));
        } else if !self.has_begun {
            self.has_begun = true;
            self.write(&format!("{title} …\n"));
        } else if matches!(
            step,
            Progress::Calling(_)
                | Progress::CallingAgain(_)
                | Progress::Punching
                | Progress::SearchingPort
        ) {
            self.write(&format!("{title}: {step}\n"));
        }
    }

    /// Ends the progress output.
    pub(super) fn clear(&mut self) {
        if self.title.take().is_some() && self.is_terminal {
            self.write(ERASE);
        }
    }

    fn write(&mut self, text: &str) {
        // The node starts even if its output is closed.
        let _lost = self
            .err
            .write_all(text.as_bytes())
            .and_then(|()| self.err.flush());
    }
}

impl Drop for ProgressLine<'_> {
    fn drop(&mut self) {
        self.clear();
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    fn output(title: Option<&str>, is_terminal: bool, last: &[Progress]) -> String {
        let mut err = Vec::new();
        let mut line = ProgressLine {
            title: title.map(str::to_owned),
            is_terminal,
            has_begun: false,
            err: &mut err,
        };
        for waited_s in [5, 10] {
            let [waited, limit] = [waited_s, 20].map(Duration::from_secs);
            line.show(&Progress::StillWaiting(waited, limit));
        }
        last.iter().for_each(|step| line.show(step));
        drop(line);
        String::from_utf8(err).unwrap()
    }

    #[test]
    fn a_pipe_learns_how_long_a_call_may_take() {
        let steps = [Progress::Calling(Duration::from_secs(120))];
        assert_eq!(
            output(Some("Joining home"), false, &steps),
            "Joining home …\nJoining home: calling through the DHT, for up to 120 s …\n"
        );
    }

    #[test]
    fn waiting_never_takes_more_than_one_line() {
        assert_eq!(output(None, true, &[]), "");
        assert_eq!(output(Some("Joining home"), false, &[]), "Joining home …\n");
        let shown = output(Some("Joining home"), true, &[]);
        assert!(
            shown.contains("Joining home: no answer after 10 s") && shown.ends_with(ERASE),
            "{shown:?}"
        );
        assert!(!shown.contains('\n'), "{shown:?}");
    }
}
