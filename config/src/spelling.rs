//! The ways in which people write a value on a command line or in a variable.

use serde_json::Value;

/// The values that a text may mean, in TOML, from the most literal one on. The first that is valid
/// for a key applies.
pub(crate) fn readings(text: &str) -> impl Iterator<Item = String> {
    let text = text.trim();
    let lower = text.to_ascii_lowercase();
    let synonym = match lower.as_str() {
        "yes" | "y" | "on" | "1" | "enable" | "enabled" => Some("true"),
        "no" | "n" | "off" | "0" | "disable" | "disabled" => Some("false"),
        "warning" => Some("\"warn\""),
        _ => None,
    };
    let all = [exact_readings(text), exact_readings(&lower)].concat();
    all.into_iter().chain(synonym.map(str::to_owned))
}

/// The text itself, if it is one value. Anything after a value could set another key.
pub(crate) fn as_toml(text: &str) -> Option<String> {
    let is_value = text.parse::<toml_edit::Value>().is_ok();
    is_value.then(|| text.to_owned())
}

fn exact_readings(text: &str) -> Vec<String> {
    // A shell removes the quotes of a list, and passes its elements as several words.
    let words = serde_json::from_str::<Vec<String>>(text).map(|words| words.join(" "));
    let words = words.unwrap_or_else(|_| text.to_owned());
    let inside = words.strip_prefix('[').and_then(|it| it.strip_suffix(']'));
    let inside = inside.unwrap_or(&words);

    let by_commas = elements(inside.split(','));
    let by_words = elements(inside.split([',', ' ']));
    // Paths and the names of interfaces can contain spaces, so commas come first.
    let lists = [by_commas, by_words.clone(), with_port_lists(by_words)];

    // A string or a list of strings in JSON is also valid TOML.
    let lists = lists.into_iter().map(Value::from);
    let others = [Value::from(text)].into_iter().chain(lists);
    let is_split_list = inside != words && words != text;
    let literal = as_toml(text).filter(|_| !is_split_list);
    literal
        .into_iter()
        .chain(others.map(|it| it.to_string()))
        .collect()
}

fn elements<'a>(pieces: impl Iterator<Item = &'a str>) -> Vec<String> {
    let pieces = pieces.map(|piece| piece.trim().trim_matches(['"', '\'']));
    pieces
        .filter(|it| !it.is_empty())
        .map(str::to_owned)
        .collect()
}

/// Joins ports with the protocol before them, as in `udp/53,6000-6100`.
fn with_port_lists(pieces: Vec<String>) -> Vec<String> {
    let mut entries: Vec<String> = vec![];
    for piece in pieces {
        match entries.last_mut() {
            Some(last) if piece.starts_with(|it: char| it.is_ascii_digit()) => {
                *last = format!("{last},{piece}");
            }
            Some(_) | None => entries.push(piece),
        }
    }
    entries
}
