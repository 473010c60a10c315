//! Makes text from other machines safe for a terminal or a log, and fits it to a width.

use unicode_width::UnicodeWidthStr;

/// Replaces each character that could control the terminal or disguise a line with a space, so that
/// words stay apart.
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

/// The number of columns that `text` takes on a terminal.
#[must_use]
pub fn width(text: &str) -> usize {
    text.width()
}

/// Wraps `text` to lines of at most `width_max` columns. Text between backquotes is meant for
/// copying, so it is never split. A word that is too long gets its own line.
#[must_use]
pub fn wrap(text: &str, width_max: usize) -> Vec<String> {
    let mut lines: Vec<String> = Vec::new();
    for word in words(text) {
        match lines.last_mut() {
            Some(line) if width(line) + 1 + width(word) <= width_max => {
                line.push(' ');
                line.push_str(word);
            }
            Some(_) | None => lines.push(word.to_owned()),
        }
    }
    lines
}

fn words(text: &str) -> impl Iterator<Item = &str> {
    let mut is_quoted = false;
    let ends = move |c: char| {
        is_quoted ^= c == '`';
        c == ' ' && !is_quoted
    };
    text.split(ends).filter(|word| !word.is_empty())
}

/// Shortens `text` to at most `width_max` columns, and marks that with `…`. It drops whole words,
/// because part of an address or a port looks like another one. Only the first word is ever cut.
#[must_use]
pub fn abbreviate(text: &str, width_max: usize) -> String {
    if width(text) <= width_max {
        return text.to_owned();
    }
    let starts = text.char_indices().map(|(end, _)| &text[..end]);
    let Some(start) = starts.take_while(|start| width(start) < width_max).last() else {
        return String::new();
    };
    let end = start.rfind(' ').map_or(start.len(), |space| space + 1);
    format!("{}…", &start[..end])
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
        assert_eq!(
            printable("a\nb\u{200e}c\u{2029}d\u{202e}東京"),
            "a b c d 東京"
        );
    }

    #[test]
    fn lines_break_between_words_and_never_within_a_command() {
        assert_eq!(wrap("one two three", 7), ["one two", "three"]);
        assert_eq!(wrap("one two three", 13), ["one two three"]);
        assert_eq!(
            wrap("run `hopmesh leave` then", 10),
            ["run", "`hopmesh leave`", "then"]
        );
        assert_eq!(
            wrap("überübergrößenträger ist", 8),
            ["überübergrößenträger", "ist"]
        );
        assert_eq!(wrap("  ", 8), Vec::<String>::new());
    }

    #[test]
    fn long_text_is_visibly_abbreviated() {
        assert_eq!(abbreviate("direct 192.0.2.1:55601", 21), "direct …");
        assert_eq!(
            abbreviate("direct 192.0.2.1:55601", 22),
            "direct 192.0.2.1:55601"
        );
        assert_eq!(abbreviate("größere", 6), "größe…");
        assert_eq!(abbreviate("東京東京", 6), "東京…");
        assert_eq!([0, 1].map(|width| abbreviate("abc", width)), ["", "…"]);
    }
}
