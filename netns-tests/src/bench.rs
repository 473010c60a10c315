//! The code that all benchmarks share: those in `src/bin`, and those of the add-ons.

pub mod host;
pub mod page;

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::process::ExitCode;

use crate::quantile;

const USAGE: &str = "Options: [--rounds N] [--seconds N] [--quick] [--write]";

/// The command line of an add-on's benchmark.
#[derive(Debug, Clone, Copy)]
pub struct Options {
    /// Number of repetitions.
    pub rounds: usize,
    /// Duration of each stream.
    pub seconds: u32,
    /// Whether the result replaces its table in the [`page`].
    pub writes: bool,
}

impl Options {
    /// The defaults of most benchmarks.
    pub const USUAL: Self = Self {
        rounds: 3,
        seconds: 5,
        writes: false,
    };

    /// Applies the words of a command line. Returns `None` if one is invalid.
    fn with(mut self, mut words: impl Iterator<Item = String>) -> Option<Self> {
        while let Some(word) = words.next() {
            match word.as_str() {
                "--rounds" => self.rounds = words.next()?.parse().ok().filter(|n| *n > 0)?,
                "--seconds" => self.seconds = words.next()?.parse().ok().filter(|n| *n > 0)?,
                "--quick" => (self.rounds, self.seconds) = (1, 2),
                "--write" => self.writes = true,
                _ => return None,
            }
        }
        Some(self)
    }
}

/// The `main` of an add-on's benchmark: parses the command line, measures, and prints an error.
pub fn run(defaults: Options, measure: fn(&Options) -> Result<(), String>) -> ExitCode {
    let Some(options) = defaults.with(std::env::args().skip(1)) else {
        eprintln!("{USAGE}");
        return ExitCode::from(2);
    };

    match measure(&options) {
        Ok(()) => ExitCode::SUCCESS,
        Err(sentence) => {
            eprintln!("{sentence}");
            ExitCode::FAILURE
        }
    }
}

/// Runs a measurement. Returns `None` if it panics, which prints the reason to standard error.
pub fn attempt<T>(measure: impl FnOnce() -> T) -> Option<T> {
    catch_unwind(AssertUnwindSafe(measure)).ok()
}

/// Median and 95th percentile as two cells of a table.
#[must_use]
pub fn p50_p95(values: &[f64], decimals: usize) -> String {
    if values.is_empty() {
        return "– | –".to_owned();
    }
    format!(
        "{:.decimals$} | {:.decimals$}",
        quantile(values, 0.5),
        quantile(values, 0.95)
    )
}
