//! Makes text from other machines safe for a terminal or a log, and aligns it in tables.

/// Replaces each character that could control the terminal or disguise a line with a space, so that words stay apart.
#[must_use]
pub fn printable(text: &str) -> String {
    text.replace(is_unsafe, " ")
}

/// Like [`printable`], but removes the characters.
#[must_use]
pub fn clean(text: &str) -> String {
    text.replace(is_unsafe, "")
}

/// Control characters, line separators, and characters that change the writing direction.
fn is_unsafe(character: char) -> bool {
    character.is_control()
        || matches!(character, '\u{200e}' | '\u{200f}' | '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}')
}

/// A table of [`clean`] cells. Each column is as wide as its widest cell.
#[derive(Debug, Default)]
pub struct Table<const COLUMNS: usize> {
    rows: Vec<[String; COLUMNS]>,
}

impl<const COLUMNS: usize> Table<COLUMNS> {
    /// A table without headings.
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    /// A table with a row of headings.
    #[must_use]
    pub fn with_headings(headings: [&str; COLUMNS]) -> Self {
        Self { rows: vec![headings.map(str::to_owned)] }
    }

    /// Appends a row.
    pub fn row(&mut self, cells: [String; COLUMNS]) {
        self.rows.push(cells.map(|cell| clean(&cell)));
    }

    /// One line for each row, with two spaces between columns and none at the end.
    #[must_use]
    pub fn lines(&self) -> Vec<String> {
        let width = |column: usize| self.rows.iter().map(|row| row[column].chars().count()).max();
        let widths: Vec<usize> = (0..COLUMNS).map(|column| width(column).unwrap_or(0)).collect();
        let line = |row: &[String; COLUMNS]| {
            let cells = row.iter().zip(&widths).map(|(cell, &width)| format!("{cell:width$}"));
            cells.collect::<Vec<_>>().join("  ").trim_end().to_owned()
        };
        self.rows.iter().map(line).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn clean_removes_control_and_direction_characters() {
        assert_eq!(clean("a\x1b[31m\r\nb\t\u{7f}\u{9b}c"), "a[31mbc");
        assert_eq!(clean("abc\u{202e}txt.exe\u{2066}"), "abctxt.exe");
        assert_eq!(clean("a\u{200f}b\u{2028}c"), "abc");
        assert_eq!(clean("ünï 東京 ▀▄█"), "ünï 東京 ▀▄█");
    }

    #[test]
    fn printable_keeps_words_separated() {
        assert_eq!(printable("a\nb\u{200e}c\u{2029}d\u{202e}東京"), "a b c d 東京");
    }

    #[test]
    fn columns_are_as_wide_as_their_widest_cell() {
        let mut table = Table::with_headings(["NAME", "PATH"]);
        table.row(["a\x1b".to_owned(), "direct".to_owned()]);
        table.row(["laptop".to_owned(), String::new()]);
        assert_eq!(table.lines(), ["NAME    PATH", "a       direct", "laptop"]);
        assert_eq!(Table::<2>::new().lines(), Vec::<String>::new());
    }

    #[test]
    fn widths_count_characters_and_not_bytes() {
        let mut table = Table::new();
        table.row(["größe", "1"].map(str::to_owned));
        table.row(["size", "2"].map(str::to_owned));
        assert_eq!(table.lines(), ["größe  1", "size   2"]);
    }
}
