//! Lines of text that people copy, print and type: a prefix with a format version, then the content
//! and its checksum in base32.

use crate::id::{base32, unbase32};
use crate::secret::sha256;
use zeroize::Zeroizing;

/// Number of SHA-256 bytes after the content. They detect truncated or mistyped lines.
const CHECKSUM_LENGTH: usize = 4;
/// Maximum number of letters and digits that are read. A line has a few hundred, and may be
/// surrounded by other text.
const TEXT_LENGTH_MAX: usize = 2048;
/// Maximum number of words that a line may be broken into.
const WORDS_MAX: usize = 256;

/// Maximum number of letters and digits in which a typing error is sought: a key with its heading.
const TYPED_LENGTH_MAX: usize = 400;
/// The characters of base32 (RFC 4648 section 6).
const ALPHABET: &str = "abcdefghijklmnopqrstuvwxyz234567";

/// The format of a line.
pub(crate) struct Format {
    /// The part of the prefix that all versions share.
    pub(crate) family: &'static str,
    /// The digit after it.
    pub(crate) version: char,
}

/// Why a text contains no valid line of this format.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum LineError {
    /// The prefix is missing.
    Other,
    /// The checksum does not match.
    Damaged,
    /// The line has another format version.
    Version,
}

impl Format {
    /// Encodes content as a line. The content may be secret, and so is the line then.
    pub(crate) fn write(&self, content: &[u8]) -> Zeroizing<String> {
        let bytes = Zeroizing::new([content, &sha256::<CHECKSUM_LENGTH>(&[content])].concat());
        let body = Zeroizing::new(base32(&bytes));
        let mut line = Zeroizing::new(String::with_capacity(self.family.len() + 1 + body.len()));
        line.push_str(self.family);
        line.push(self.version);
        line.push_str(&body);
        line
    }

    /// Finds the line in a text and decodes its content. Accepts upper and lower case, and the
    /// changes that mail and chat programs make: line breaks, quotes, invisible characters and
    /// surrounding text.
    pub(crate) fn read(&self, text: &str) -> Result<Zeroizing<Vec<u8>>, LineError> {
        let mut letters = Zeroizing::new(String::with_capacity(TEXT_LENGTH_MAX));
        let mut ends_of_words = vec![];
        for word in text.split_whitespace() {
            let word = word
                .chars()
                .filter(char::is_ascii_alphanumeric)
                .map(|letter| letter.to_ascii_lowercase());
            let room = TEXT_LENGTH_MAX - letters.len();
            letters.extend(word.take(room));
            ends_of_words.push(letters.len());
        }

        let version = |(at, family): (usize, &str)| {
            let begin = at + family.len();
            letters[begin..]
                .chars()
                .next()
                .filter(char::is_ascii_digit)
                .map(|version| (begin + 1, version))
        };

        let prefixes = letters.match_indices(self.family).filter_map(version);
        let (begin, version) = prefixes
            .min_by_key(|(_, version)| *version != self.version)
            .ok_or(LineError::Other)?;
        if version != self.version {
            return Err(LineError::Version);
        }

        // Other text, such as a mail signature, may follow the line. The line ends with the word
        // that completes it to a valid checksum.
        let bodies = ends_of_words
            .into_iter()
            .filter(|end| *end > begin)
            .map(|end| &letters[begin..end]);
        bodies
            .take(WORDS_MAX)
            .find_map(content)
            .ok_or(LineError::Damaged)
    }

    /// The line and the column of a mistake in a damaged line, counted from 1: the first character
    /// that base32 lacks, or else the only one that is wrong, missing or surplus.
    pub(crate) fn find_typo(&self, text: &str) -> Option<(usize, usize)> {
        let mut letters = Zeroizing::new(String::with_capacity(TYPED_LENGTH_MAX));
        let mut places = vec![];
        let lines = text.lines().zip(1..);
        let characters = lines.flat_map(|(text, line)| {
            text.chars()
                .zip(1..)
                .map(move |(it, column)| (it, (line, column)))
        });
        let characters = characters.filter(|(it, _)| it.is_ascii_alphanumeric());
        for (character, place) in characters.take(TYPED_LENGTH_MAX) {
            letters.push(character.to_ascii_lowercase());
            places.push(place);
        }

        let begin = letters.find(self.family)? + self.family.len() + 1;
        let body = letters.get(begin..)?;
        let is_valid = |parts: [&str; 3]| content(&Zeroizing::new(parts.concat())).is_some();
        let is_repaired_at = |at: &usize| {
            let (before, after) = body.split_at(*at);
            let mut choices = (0..ALPHABET.len()).map(|it| &ALPHABET[it..=it]);
            is_valid([before, "", &after[1..]])
                || choices
                    .any(|it| is_valid([before, it, &after[1..]]) || is_valid([before, it, after]))
        };
        let foreign = body.find(|it| !ALPHABET.contains(it));
        let at = foreign.or_else(|| (0..body.len()).find(is_repaired_at))?;
        Some(places[begin + at])
    }

    /// Like [`Format::read`], for a line that a line of the format `next` follows without a space.
    pub(crate) fn read_before(
        &self,
        next: &Self,
        text: &str,
    ) -> Result<Zeroizing<Vec<u8>>, LineError> {
        let letters = text
            .chars()
            .filter(char::is_ascii_alphanumeric)
            .take(TEXT_LENGTH_MAX);
        let letters = Zeroizing::new(
            letters
                .map(|letter| letter.to_ascii_lowercase())
                .collect::<String>(),
        );
        // Base32 has no digit 1, so the prefix cannot occur inside the first line.
        let end = letters
            .find(&format!("{}{}", next.family, next.version))
            .ok_or(LineError::Other)?;
        self.read(&letters[..end])
    }
}

/// Decodes the part after the prefix. Returns `None` if the checksum does not match.
fn content(body: &str) -> Option<Zeroizing<Vec<u8>>> {
    let mut bytes = Zeroizing::new(unbase32(body)?);
    let (content, sum) = bytes.split_last_chunk::<CHECKSUM_LENGTH>()?;
    if sha256(&[content]) != *sum {
        return None;
    }
    let length = content.len();
    bytes.truncate(length);
    Some(bytes)
}
