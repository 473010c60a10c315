//! Interpolation, and files such as `.env`. Both follow Compose's rules, which differ from those of
//! a shell.

use std::path::{Path, PathBuf};

use anyhow::{Context, Result, bail, ensure};
use work_model::Labels;

use crate::limits::{NESTING_MAX, TEXT_BYTES_MAX};

#[derive(Clone)]
pub(crate) struct Variables(Labels);

impl Variables {
    pub(crate) fn new(values: Labels) -> Self {
        Self(values)
    }

    pub(crate) fn get(&self, name: &str) -> Option<&str> {
        self.0.get(name).map(String::as_str)
    }

    /// Adds the variables that are not set yet.
    pub(crate) fn add_defaults(&mut self, mut defaults: Labels) {
        defaults.append(&mut self.0);
        self.0 = defaults;
    }

    /// Replaces `$NAME`, `${NAME…}` and `$$`. A variable that is not set is empty.
    pub(crate) fn interpolate(&self, text: &str) -> Result<String> {
        self.expand(text, 0)
    }

    /// The assignments of several files. A later file can use and override the earlier ones.
    pub(crate) fn read_files(&self, paths: &[PathBuf]) -> Result<Labels> {
        let mut values = Labels::new();
        for path in paths {
            let mut known = self.clone();
            known.add_defaults(values.clone());
            values.extend(known.read_file(path)?);
        }
        Ok(values)
    }

    /// The assignments of a file. A value can use these variables, and the earlier lines.
    pub(crate) fn read_file(&self, path: &Path) -> Result<Labels> {
        let text = crate::document::read_text(path)?.replace("\r\n", "\n");
        let mut known = self.clone();
        let mut values = Labels::new();
        let mut rest = text.trim_start_matches('\u{feff}').trim_start();
        while !rest.is_empty() {
            let start = text.len() - rest.len();
            let place = || {
                format!(
                    "line {} of {}",
                    text[..start].matches('\n').count() + 1,
                    path.display()
                )
            };
            if let Some((name, value)) = known.assignment(&mut rest).with_context(place)? {
                if self.get(name).is_none() {
                    known.0.insert(name.into(), value.clone());
                }
                values.insert(name.into(), value);
            }
            rest = rest.trim_start();
        }
        Ok(values)
    }

    fn expand(&self, mut text: &str, depth: usize) -> Result<String> {
        ensure!(
            depth <= NESTING_MAX,
            "variables may be nested {NESTING_MAX} times"
        );
        let mut result = String::new();
        while let Some((before, after)) = text.split_once('$') {
            result += before;
            let (name, rest) = split_name(after);
            text = if let Some(inner) = after.strip_prefix('{') {
                let end = closing_brace(inner)
                    .context("a `${` has no `}`: write `$$` for a dollar sign")?;
                result += &self.evaluate(&inner[..end], depth)?;
                &inner[end + 1..]
            } else if name.is_empty() {
                result.push('$');
                after.strip_prefix('$').unwrap_or(after)
            } else {
                result += self.get(name).unwrap_or_default();
                rest
            };
            ensure!(
                result.len() <= TEXT_BYTES_MAX,
                "the text exceeds {TEXT_BYTES_MAX} bytes"
            );
        }
        Ok(result + text)
    }

    /// The value of the text between the braces.
    fn evaluate(&self, expression: &str, depth: usize) -> Result<String> {
        let (name, rest) = split_name(expression);
        let operation = rest.strip_prefix(':').unwrap_or(rest);
        let value = self
            .get(name)
            .filter(|value| !value.is_empty() || !rest.starts_with(':'));
        let (operator, operand) = operation.split_at_checked(1).unwrap_or_default();
        let is_valid = !name.is_empty() && (rest.is_empty() || ["-", "+", "?"].contains(&operator));
        ensure!(
            is_valid,
            "${{{expression}}} is not a variable: write `$$` for a dollar sign"
        );
        match (operator, value) {
            ("-", None) | ("+", Some(_)) => self.expand(operand, depth + 1),
            ("?", None) => bail!(
                "set {name} in the shell or in .env. {}",
                self.expand(operand, depth + 1)?
            ),
            (_, value) => Ok(value.unwrap_or_default().into()),
        }
    }

    /// Consumes a comment or an assignment, which may have several lines. A name alone passes its
    /// variable on.
    fn assignment<'a>(&self, text: &mut &'a str) -> Result<Option<(&'a str, String)>> {
        let whole = *text;
        let (line, rest) = whole.split_once('\n').unwrap_or((whole, ""));
        *text = rest;
        if line.starts_with('#') {
            return Ok(None);
        }
        let (name, value) = line
            .split_once(['=', ':'])
            .map_or((line, None), |(name, value)| (name, Some(value)));
        let name = name.strip_prefix("export ").unwrap_or(name).trim();
        ensure!(
            !name.is_empty() && !name.contains(char::is_whitespace),
            "write it as NAME=VALUE"
        );
        let Some(value) = value else {
            return Ok(self.get(name).map(|value| (name, value.into())));
        };
        let trimmed = value.trim_start();
        let Some(quote) = trimmed
            .chars()
            .next()
            .filter(|first| ['"', '\''].contains(first))
        else {
            let value = value
                .split_once(" #")
                .map_or(value, |(value, _comment)| value);
            return Ok(Some((name, self.interpolate(value.trim())?)));
        };
        let (content, rest) = unquote(&whole[line.len() - trimmed.len() + 1..], quote)?;
        *text = rest;
        Ok(Some((
            name,
            if quote == '"' {
                self.interpolate(&content)?
            } else {
                content
            },
        )))
    }
}

fn split_name(text: &str) -> (&str, &str) {
    let end = text
        .find(|letter: char| !letter.is_ascii_alphanumeric() && letter != '_')
        .unwrap_or(text.len());
    text.split_at(if text.starts_with(|first: char| first.is_ascii_digit()) {
        0
    } else {
        end
    })
}

fn closing_brace(text: &str) -> Option<usize> {
    let mut open = 1_usize;
    text.bytes().position(|byte| {
        open = open + usize::from(byte == b'{') - usize::from(byte == b'}');
        open == 0
    })
}

/// The text up to the closing quote, and the rest.
fn unquote(text: &str, quote: char) -> Result<(String, &str)> {
    let mut content = String::new();
    let mut letters = text.chars();
    loop {
        match letters.next().context("a quote is not closed")? {
            letter if letter == quote => return Ok((content, letters.as_str())),
            '\\' => match (quote, letters.next().unwrap_or('\\')) {
                (_, letter) if letter == quote => content.push(quote),
                ('"', 'n') => content.push('\n'),
                ('"', 'r') => content.push('\r'),
                ('"', 't') => content.push('\t'),
                ('"', '\\') => content.push('\\'),
                ('"', '$') => content += "$$",
                (_, letter) => content.extend(['\\', letter]),
            },
            letter => content.push(letter),
        }
    }
}
