//! Tables that fit the screen.
//!
//! Put the most useful columns first. If a table is too wide, it shrinks in this order:
//!
//! 1. Columns named in [`Table::abbreviating`] lose their last words, and the last column wraps.
//! 2. A very long cell gets a line of its own, so that one long name does not cost every row a
//!    column.
//! 3. Columns are left out from the right, and a note names them.
//!
//! No other cell is ever cut, because people copy names and addresses. With `--wide`, each row is
//! one complete line.

#[cfg(test)]
mod tests;

use crate::screen::{Line, Screen, Tone};
use crate::text::{abbreviate, clean, width, wrap};

/// Spaces between two columns.
const GAP: usize = 2;
/// A wider cell may get a line of its own. Most host names and every IPv4 address with a port are
/// shorter.
const ALIGNED_WIDTH_MAX: usize = 30;
/// Minimum width of an abbreviated column: a word or two, and `…`.
const ABBREVIATED_WIDTH_MIN: usize = 14;
/// Minimum width of wrapped text. A narrower column is hard to read.
const WRAPPED_WIDTH_MIN: usize = 24;

/// A table of [`clean`] cells.
#[derive(Debug)]
pub struct Table<const COLUMNS: usize> {
    headings: Option<[String; COLUMNS]>,
    kinds: [Kind; COLUMNS],
    rows: Vec<[Cell; COLUMNS]>,
}

/// How a column shrinks if the table is too wide.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Kind {
    Whole,
    Abbreviated,
    Wrapped,
    WideOnly,
}

#[derive(Debug)]
struct Cell {
    text: String,
    tone: Tone,
}

/// A column that is shown.
#[derive(Debug, Clone, Copy)]
struct Column {
    index: usize,
    kind: Kind,
    width: usize,
}

impl<const COLUMNS: usize> Default for Table<COLUMNS> {
    fn default() -> Self {
        Self {
            headings: None,
            kinds: [Kind::Whole; COLUMNS],
            rows: vec![],
        }
    }
}

impl<const COLUMNS: usize> Table<COLUMNS> {
    /// A table without headings, such as a list of labels and values. It never leaves out a column.
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    /// A table with a row of headings.
    #[must_use]
    pub fn with_headings(headings: [&str; COLUMNS]) -> Self {
        Self {
            headings: Some(headings.map(str::to_owned)),
            ..Self::default()
        }
    }

    /// Shows the columns with these headings only with `--wide`.
    #[must_use]
    pub fn wide_only(self, headings: &[&str]) -> Self {
        self.with_kind(headings, Kind::WideOnly)
    }

    /// Lets the columns with these headings replace their last words with `…` if room is short.
    #[must_use]
    pub fn abbreviating(self, headings: &[&str]) -> Self {
        self.with_kind(headings, Kind::Abbreviated)
    }

    /// Appends a row.
    pub fn row(&mut self, cells: [String; COLUMNS]) {
        self.rows.push(cells.map(|text| Cell {
            text: clean(&text),
            tone: Tone::Plain,
        }));
    }

    /// Colours the cell under this heading in the row that was appended last.
    pub fn colour(&mut self, heading: &str, tone: Tone) {
        self.colour_at(self.index_of(heading), tone);
    }

    /// Like [`Table::colour`], for a table without headings. The first column has the index 0.
    pub fn colour_at(&mut self, index: usize, tone: Tone) {
        if let Some(row) = self.rows.last_mut() {
            row[index].tone = tone;
        }
    }

    /// The lines for this screen.
    #[must_use]
    pub fn render(&self, screen: Screen) -> Vec<Line> {
        let room = if screen.is_wide {
            usize::MAX
        } else {
            screen.columns
        };
        let mut columns = self.narrowest_columns(screen);
        let mut omitted = vec![];
        while let Some(headings) = &self.headings
            && let [_, .., last] = columns[..]
            && total_width(&columns) > room
        {
            omitted.insert(0, headings[last.index].as_str());
            columns.pop();
        }
        self.widen(&mut columns, room);

        let heading = |text| Cell {
            text,
            tone: Tone::Heading,
        };
        let headings = self.headings.clone().map(|headings| headings.map(heading));
        let rows = headings.iter().chain(&self.rows);
        let mut lines: Vec<Line> = rows
            .flat_map(|row| render_row(row, &columns, room, screen))
            .collect();
        if !omitted.is_empty() {
            let note = wrap(&format!("(--wide adds {})", omitted.join(", ")), room);
            lines.extend(note.iter().map(|line| screen.line(Tone::Faint, line)));
        }
        lines
    }

    fn with_kind(mut self, headings: &[&str], kind: Kind) -> Self {
        for heading in headings {
            self.kinds[self.index_of(heading)] = kind;
        }
        self
    }

    fn index_of(&self, heading: &str) -> usize {
        let index = self
            .headings
            .iter()
            .flatten()
            .position(|own| own == heading);
        index.expect("the caller names one of the headings that it has defined")
    }

    /// The columns that the user has asked for, each with its minimum width.
    fn narrowest_columns(&self, screen: Screen) -> Vec<Column> {
        let is_wanted = |index: &usize| screen.is_wide || self.kinds[*index] != Kind::WideOnly;
        let last = (0..COLUMNS).rfind(is_wanted);
        let column = |index| {
            let wraps = Some(index) == last && self.kinds[index] == Kind::Whole;
            let kind = if wraps {
                Kind::Wrapped
            } else {
                self.kinds[index]
            };
            let width = match kind {
                Kind::Abbreviated => self.widest(index, usize::MAX).min(ABBREVIATED_WIDTH_MIN),
                Kind::Wrapped => self.widest(index, usize::MAX).min(WRAPPED_WIDTH_MIN),
                Kind::Whole | Kind::WideOnly => self.widest(index, ALIGNED_WIDTH_MAX),
            };
            Column { index, kind, width }
        };
        (0..COLUMNS).filter(is_wanted).map(column).collect()
    }

    /// Distributes the spare room: first to the columns of whole cells, then to the others.
    fn widen(&self, columns: &mut [Column], room: usize) {
        let mut spare = room.saturating_sub(total_width(columns));
        for kind in [
            Kind::Whole,
            Kind::WideOnly,
            Kind::Abbreviated,
            Kind::Wrapped,
        ] {
            for column in columns.iter_mut().filter(|column| column.kind == kind) {
                let available = column.width + spare;
                let width = match kind {
                    Kind::Whole | Kind::WideOnly => self.widest(column.index, available),
                    Kind::Abbreviated => self.widest_abbreviation(column.index, available),
                    Kind::Wrapped => self.widest(column.index, usize::MAX).min(available),
                };
                spare = available - width;
                column.width = width;
            }
        }
    }

    /// The width of the widest text of a column, among those of at most `width_max`.
    fn widest(&self, index: usize, width_max: usize) -> usize {
        self.texts(index)
            .map(width)
            .filter(|width| *width <= width_max)
            .max()
            .unwrap_or(0)
    }

    fn widest_abbreviation(&self, index: usize, width_max: usize) -> usize {
        self.texts(index)
            .map(|text| width(&abbreviate(text, width_max)))
            .max()
            .unwrap_or(0)
    }

    fn texts(&self, index: usize) -> impl Iterator<Item = &str> {
        let heading = self
            .headings
            .iter()
            .map(move |headings| headings[index].as_str());
        heading.chain(self.rows.iter().map(move |row| row[index].text.as_str()))
    }
}

fn total_width(columns: &[Column]) -> usize {
    columns
        .iter()
        .map(|column| column.width + GAP)
        .sum::<usize>()
        .saturating_sub(GAP)
}

/// The lines of one row. A cell that would touch the previous one starts a new line. A cell that
/// would cross the right edge moves to the left.
fn render_row(row: &[Cell], columns: &[Column], room: usize, screen: Screen) -> Vec<Line> {
    let mut lines = vec![];
    let mut line = Line::default();
    let mut used = 0;
    let mut column_start = 0;

    for column in columns {
        let cell = &row[column.index];
        let texts = match column.kind {
            Kind::Abbreviated => vec![abbreviate(&cell.text, column.width)],
            Kind::Wrapped if width(&cell.text) > column.width => wrap(&cell.text, column.width),
            Kind::Wrapped | Kind::Whole | Kind::WideOnly => vec![cell.text.clone()],
        };

        for text in texts.iter().filter(|text| !text.is_empty()) {
            let start = column_start.min(room.saturating_sub(width(text)));
            if used > 0 && used + GAP > start {
                lines.push(std::mem::take(&mut line));
                used = 0;
            }
            line.push(screen, Tone::Plain, &" ".repeat(start - used));
            line.push(screen, cell.tone, text);
            used = start + width(text);
        }

        column_start += column.width + GAP;
    }
    lines.push(line);
    lines
}
