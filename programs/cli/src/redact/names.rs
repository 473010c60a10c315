//! Finds host names by their form, so that a new setting or message cannot reveal one.

use std::collections::BTreeSet;

use config::Key;

/// The endings of files and units. None is a top-level domain.
const EXTENSIONS: [&str; 13] = [
    "conf", "crt", "d", "exe", "json", "key", "log", "pem", "service", "sock", "socket", "state",
    "toml",
];
/// The texts that precede a name, in a URL and in the log. The log also names machines that have
/// left, and a stopped node cannot list any.
const INTRODUCTIONS: [&str; 10] = [
    "Service ",
    "://",
    " exit=",
    " holder=",
    " host=",
    " name=",
    " node=",
    " peer=",
    " router=",
    " service=",
];

/// The length of the host name at the start of `rest`: a domain, or one of `known`. `before` is the
/// text that precedes it.
pub(super) fn host(before: &str, rest: &str, known: &BTreeSet<String>) -> Option<usize> {
    if !rest.starts_with(char::is_alphanumeric) {
        return None;
    }
    let word = rest.split(|it| !is_in_name(it)).next()?;
    let mut name = word.trim_end_matches(['.', '-', '_']);
    while let Some((stem, extension)) = name.rsplit_once('.')
        && EXTENSIONS.contains(&extension)
    {
        name = stem;
    }

    if is_domain(before, name) {
        return Some(name.len());
    }

    // A known name also counts as a part of a word, as in `nas-2`.
    let ends = name.match_indices(['.', '-', '_']).map(|(at, _)| at);
    let mut ends = ends.chain([name.len()]).rev();
    ends.find(|end| known.contains(&name[..*end].to_lowercase()))
}

/// The labels that a text uses as host names, as in `https://NAME`, `peer=NAME` and `NAME:PORT`.
pub(super) fn labels(text: &str) -> impl Iterator<Item = &str> {
    let rests = INTRODUCTIONS.iter().flat_map(|it| text.split(it).skip(1));
    let rests = rests.map(|rest| rest.trim_start_matches('"'));
    let introduced = rests.filter_map(|rest| rest.split(|it| !is_in_name(it)).next());

    let words = text.split(|it| !is_in_name(it) && it != ':');
    let with_ports = words.filter_map(|word| {
        let (name, port) = word.trim_end_matches([':', '.']).split_once(':')?;
        let is_server = name.starts_with(char::is_alphabetic) && port.parse::<u16>().is_ok();
        is_server.then_some(name)
    });

    let is_label = |name: &&str| !name.contains('.') && *name != "localhost";
    introduced.chain(with_ports).filter(is_label)
}

/// Whether a word has the form of a domain, and is not known to be something else.
fn is_domain(before: &str, word: &str) -> bool {
    let is_top_level = |label: &str| label.len() > 1 && label.starts_with(char::is_alphabetic);
    if !word.split('.').skip(1).any(is_top_level) {
        return false;
    }

    // The whole word decides, also for its later labels.
    let start = before.trim_end_matches(is_in_name).len();
    let whole = format!("{}{word}", &before[start..]);
    let path = before
        .rsplit(char::is_whitespace)
        .next()
        .unwrap_or_default();

    let is_setting = Key::settable().any(|key| key.to_string() == word);
    let is_sysctl = whole.starts_with("net.ipv");
    let is_source_file = word.ends_with(".rs") && path.contains("src/");
    let is_version = whole.starts_with(char::is_numeric) && whole.ends_with(char::is_numeric);
    !(is_setting || is_sysctl || is_source_file || is_version)
}

fn is_in_name(character: char) -> bool {
    character.is_alphanumeric() || matches!(character, '.' | '-' | '_')
}
