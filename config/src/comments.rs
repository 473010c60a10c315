//! Keeps the comments inside a value that an edit replaces or removes.

use std::collections::BTreeSet;

use toml_edit::{Array, RawString, Value};
use toml_parser::lexer::TokenKind;

/// A list with the elements of `new`, and with the comments and lines of `old`. `None` if that has
/// no comments.
pub(crate) fn in_list(old: &Array, new: &Array) -> Option<Value> {
    let raw = |text: Option<&RawString>| text.and_then(RawString::as_str).unwrap_or("").to_owned();

    // The text before each element, and before the closing bracket.
    let mut gaps = vec![String::new()];
    for element in old {
        let decor = element.decor();
        gaps.last_mut()?.push_str(&raw(decor.prefix()));
        gaps.push(raw(decor.suffix()));
    }
    gaps.last_mut()?.push_str(&raw(Some(old.trailing())));
    if !gaps.iter().any(|gap| gap.contains('#')) {
        return None;
    }

    // A comment follows its element, so each element keeps the gap after it.
    let mut text = format!("[{}", gaps[0].trim_end());
    let mut following = Vec::from_iter(old.iter().map(Value::as_str).zip(&gaps[1..]));
    for element in new {
        let found = following.iter().position(|(it, _)| *it == element.as_str());
        let gap = found.map_or("", |at| following.remove(at).1.trim_end());
        text += &format!("\n  {},{gap}", element.clone().decorated("", ""));
    }
    for (_, gap) in following.into_iter().filter(|(_, gap)| gap.contains('#')) {
        text += &format!("\n  {}", gap.trim());
    }
    (text + "\n]").parse().ok()
}

/// The text `after`, followed by the comments of `before` that it lacks.
pub(crate) fn restored(before: &str, mut after: String) -> String {
    let kept = BTreeSet::from_iter(comments(&after).map(str::to_owned));
    for comment in comments(before).filter(|it| !kept.contains(*it)) {
        if !after.is_empty() && !after.ends_with('\n') {
            after.push('\n');
        }
        after += comment;
        after.push('\n');
    }
    after
}

fn comments(text: &str) -> impl Iterator<Item = &str> {
    let tokens = toml_parser::Source::new(text).lex();
    let comments = tokens.filter(|token| token.kind() == TokenKind::Comment);
    comments.map(|token| text[token.span().start()..token.span().end()].trim_end())
}
