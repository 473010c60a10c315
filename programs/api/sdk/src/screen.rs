//! The screen that a command prints on: its width, its colours, and lines that are safe for it.

use std::fmt;
use std::io::{self, IsTerminal};

use anstyle::{Ansi256Color, AnsiColor, Style};
use serde::{Deserialize, Serialize};

use crate::text::clean;

/// The width of output that goes to a file or a pipe, in columns: that of a new terminal window.
const COLUMNS_DEFAULT: usize = 80;

/// The properties of the output. The default is a pipe: 80 columns without colour.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Screen {
    /// The width, in columns.
    pub columns: usize,
    /// Whether the user wants all details, however long the lines become (`--wide`).
    pub is_wide: bool,
    /// Whether the output may contain colours.
    pub has_colour: bool,
    /// Whether a person reads the output, so that advice cannot confuse a script.
    #[serde(default)]
    pub is_terminal: bool,
}

/// The meaning of a colour. The text must carry the same meaning, because a pipe has no colours.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Tone {
    /// Ordinary text.
    #[default]
    Plain,
    /// A heading: bold.
    Heading,
    /// Works: green.
    Good,
    /// Not finished, or works only in part: yellow.
    Warning,
    /// Does not work: red.
    Bad,
    /// Switched off, or less important: dim.
    Faint,
    /// A picture for a camera: white on black, in every colour scheme.
    Picture,
}

/// A line of output. It contains no control characters except the colours that a [`Screen`] has
/// added.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Line(String);

impl Default for Screen {
    fn default() -> Self {
        Self {
            columns: COLUMNS_DEFAULT,
            is_wide: false,
            has_colour: false,
            is_terminal: false,
        }
    }
}

impl Screen {
    /// The screen behind standard output. Only a terminal gets colours, unless `NO_COLOR` is set or
    /// `TERM` is `dumb`.
    #[must_use]
    pub fn of_stdout() -> Self {
        let stdout = io::stdout();
        let size = terminal_size::terminal_size_of(&stdout);
        let refuses_colour = std::env::var_os("NO_COLOR").is_some_and(|value| !value.is_empty());
        let is_dumb = std::env::var_os("TERM").is_some_and(|name| name == "dumb");
        // The classic console of Windows understands colours only on request.
        let has_colour = || anstyle_query::windows::enable_ansi_colors().unwrap_or(true);
        Self {
            columns: size.map_or(COLUMNS_DEFAULT, |(width, _)| width.0.into()),
            is_wide: false,
            has_colour: stdout.is_terminal() && !refuses_colour && !is_dumb && has_colour(),
            is_terminal: stdout.is_terminal(),
        }
    }

    /// A whole line in one colour.
    #[must_use]
    pub fn line(self, tone: Tone, text: &str) -> Line {
        let mut line = Line::default();
        line.push(self, tone, text);
        line
    }
}

impl Tone {
    /// Text uses only the basic colours, which every colour scheme adapts to its background.
    fn style(self) -> Style {
        match self {
            Self::Plain => Style::new(),
            Self::Heading => Style::new().bold(),
            Self::Good => AnsiColor::Green.on_default(),
            Self::Warning => AnsiColor::Yellow.on_default(),
            Self::Bad => AnsiColor::Red.on_default(),
            Self::Faint => Style::new().dimmed(),
            Self::Picture => Ansi256Color(231).on(Ansi256Color(16)),
        }
    }
}

impl Line {
    /// Appends text without its control characters, in colour if the screen has any.
    pub fn push(&mut self, screen: Screen, tone: Tone, text: &str) {
        let style = if screen.has_colour {
            tone.style()
        } else {
            Style::new()
        };
        self.0 += &format!("{style}{}{style:#}", clean(text));
    }
}

impl<T: AsRef<str>> From<T> for Line {
    fn from(text: T) -> Self {
        Self(clean(text.as_ref()))
    }
}

impl fmt::Display for Line {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(self.0.trim_end())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_our_own_colours_reach_the_terminal() {
        let terminal = Screen {
            has_colour: true,
            ..Screen::default()
        };
        assert_eq!(
            terminal.line(Tone::Bad, "a\x1b[2J").to_string(),
            "\x1b[31ma[2J\x1b[0m"
        );
        assert_eq!(terminal.line(Tone::Plain, "a ").to_string(), "a");
        assert_eq!(Screen::default().line(Tone::Bad, "a").to_string(), "a");
        assert_eq!(Line::from("\x1b[31ma").to_string(), "[31ma");
    }
}
