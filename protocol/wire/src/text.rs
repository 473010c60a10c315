//! Text that people have saved or pasted, and the causes of errors that they cannot see in it.

use std::io::{self, Read};

use zeroize::Zeroizing;

/// Reads at most `length_max` bytes of UTF-8. The text may be secret.
///
/// # Errors
/// Those of the source, and [`io::ErrorKind::InvalidData`] with the limit, or with the line that has
/// another encoding.
pub fn read(source: impl Read, length_max: usize) -> io::Result<Zeroizing<String>> {
    let invalid = |message: String| io::Error::new(io::ErrorKind::InvalidData, message);
    let mut bytes = Zeroizing::new(vec![]);
    source.take(length_max as u64 + 1).read_to_end(&mut bytes)?;
    if bytes.len() > length_max {
        return Err(invalid(format!("it has more than {length_max} bytes")));
    }

    let text = str::from_utf8(&bytes).map_err(|error| {
        let line = bytes[..error.valid_up_to()]
            .split(|it| *it == b'\n')
            .count();
        invalid(format!(
            "line {line} is not UTF-8, but perhaps UTF-16 or Windows-1252: save the file as UTF-8"
        ))
    })?;
    Ok(Zeroizing::new(text.to_owned()))
}

/// Describes a character in a line that looks like syntax but is none. Comments do not count.
#[must_use]
pub fn lookalike(line: &str) -> Option<String> {
    let code = line.split('#').next().unwrap_or_default();
    code.chars().zip(1..).find_map(|(character, column)| {
        let (name, remedy) = match character {
            '“' | '”' | '„' | '‘' | '’' | '‚' | '«' | '»' => {
                ("a curly quote", "replace it with a straight one")
            }
            '\u{a0}' | '\u{2007}' | '\u{202f}' => {
                ("a non-breaking space", "replace it with an ordinary one")
            }
            '\u{200b}' | '\u{2060}' | '\u{ad}' => ("an invisible character", "delete it"),
            '\0' => ("a zero byte, as in UTF-16", "save the file as UTF-8"),
            _ => return None,
        };
        Some(format!("column {column} has {name}: {remedy}"))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_error_names_the_limit_or_the_line() {
        let error = |bytes: &[u8]| read(bytes, 12).unwrap_err().to_string();

        assert_eq!(*read("Jürgen".as_bytes(), 7).unwrap(), "Jürgen");
        assert_eq!(error("ééééééé".as_bytes()), "it has more than 12 bytes");
        assert!(error(b"a\n# J\xfcrgen").starts_with("line 2 is not UTF-8"));
        assert!(error(b"\xff\xfea\0").starts_with("line 1 is not UTF-8"));
    }

    #[test]
    fn lookalikes_are_named_outside_of_comments() {
        for (line, expected) in [
            ("a = “b”", Some("column 5 has a curly quote")),
            ("a\u{a0}= 1", Some("column 2 has a non-breaking space")),
            ("a\0 \0=\0", Some("column 2 has a zero byte")),
            ("a = 1 # “quoted”\u{a0}", None),
        ] {
            let found = lookalike(line);
            assert_eq!(
                found.as_deref().map(|it| &it[..expected.unwrap().len()]),
                expected
            );
        }
    }
}
