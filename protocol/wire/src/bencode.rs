//! Bencode (BEP 3), the encoding of BitTorrent's DHT. Reading never allocates, because any host can
//! send us a datagram.

/// An encoded value. Its accessors check only what they read, accept any input, and do not recurse.
#[derive(Debug, Clone, Copy)]
pub struct Value<'a>(pub &'a [u8]);

impl<'a> Value<'a> {
    /// The first field with this name, if this is a dictionary.
    #[must_use]
    pub fn field(self, name: &str) -> Option<Self> {
        let mut children = self.children(b'd');
        loop {
            let key = children.next()?;
            let value = children.next()?;
            if key.bytes()? == name.as_bytes() {
                return Some(value);
            }
        }
    }

    /// The items, if this is a list.
    pub fn list(self) -> impl Iterator<Item = Self> {
        self.children(b'l')
    }

    /// The content, if this is a string.
    #[must_use]
    pub fn bytes(self) -> Option<&'a [u8]> {
        Some(split_string(self.0)?.0)
    }

    /// The content, if this is a string of `N` bytes.
    #[must_use]
    pub fn array<const N: usize>(self) -> Option<[u8; N]> {
        self.bytes()?.try_into().ok()
    }

    /// The number, if this is an integer.
    #[must_use]
    pub fn integer(self) -> Option<i64> {
        Some(split_number(self.0.strip_prefix(b"i")?, b'e')?.0)
    }

    /// Whether this is exactly one value, with at most `depth_max` levels of lists and
    /// dictionaries, in the only form that BEP 3 allows: numbers are as short as possible, and keys
    /// ascend. Recurses at most `depth_max` times.
    #[must_use]
    pub fn is_canonical(self, depth_max: usize) -> bool {
        let length = match self.0.first() {
            Some(b'i') => self
                .integer()
                .map(|number| 2 + usize::from(number < 0) + digits(number.unsigned_abs())),
            Some(b'd') if !self.has_ascending_keys() => None,
            Some(&kind @ (b'd' | b'l')) if depth_max > 0 && self.0.ends_with(b"e") => {
                self.children(kind).try_fold(2, |sum, child| {
                    child
                        .is_canonical(depth_max - 1)
                        .then_some(sum + child.0.len())
                })
            }
            _ => self
                .bytes()
                .map(|bytes| digits(bytes.len() as u64) + 1 + bytes.len()),
        };
        length == Some(self.0.len())
    }

    /// Whether each key of a dictionary has a value, and is a string that is greater than the
    /// previous key.
    fn has_ascending_keys(self) -> bool {
        let mut children = self.children(b'd');
        let mut previous = None;
        while let Some(key) = children.next() {
            if key.bytes() <= previous || children.next().is_none() {
                return false;
            }
            previous = key.bytes();
        }
        true
    }

    fn children(self, kind: u8) -> impl Iterator<Item = Self> {
        let mut rest = self.0.strip_prefix(&[kind]).unwrap_or_default();
        std::iter::from_fn(move || {
            let child;
            (child, rest) = rest.split_at(rest.len() - skip(rest)?.len());
            Some(Self(child))
        })
    }
}

fn digits(number: u64) -> usize {
    number.checked_ilog10().unwrap_or(0) as usize + 1
}

/// The bytes after the first value.
fn skip(mut rest: &[u8]) -> Option<&[u8]> {
    let mut depth = 0_usize;
    loop {
        (depth, rest) = match rest.split_first()? {
            (b'd' | b'l', tail) => (depth + 1, tail),
            (b'e', tail) => (depth.checked_sub(1)?, tail),
            (b'i', tail) => (depth, split_number(tail, b'e')?.1),
            _ => (depth, split_string(rest)?.1),
        };
        if depth == 0 {
            return Some(rest);
        }
    }
}

fn split_string(bytes: &[u8]) -> Option<(&[u8], &[u8])> {
    let (length, rest) = split_number(bytes, b':')?;
    rest.split_at_checked(length.try_into().ok()?)
}

fn split_number(bytes: &[u8], end: u8) -> Option<(i64, &[u8])> {
    let at = bytes.iter().position(|byte| *byte == end)?;
    Some((
        str::from_utf8(&bytes[..at]).ok()?.parse().ok()?,
        &bytes[at + 1..],
    ))
}

/// Writes the fields of dictionaries. The caller keeps the names sorted.
#[derive(Debug, Default)]
#[must_use]
pub struct Writer(pub Vec<u8>);

impl Writer {
    /// Adds a field with a string.
    pub fn bytes(self, name: &str, value: &[u8]) -> Self {
        self.string(name.as_bytes()).string(value)
    }

    /// Adds a field with an integer.
    pub fn integer(self, name: &str, value: i64) -> Self {
        self.string(name.as_bytes())
            .raw(format!("i{value}e").as_bytes())
    }

    /// Adds the field `salt` of BEP 44, which omits an empty one.
    pub fn salt(self, salt: &[u8]) -> Self {
        if salt.is_empty() {
            self
        } else {
            self.bytes("salt", salt)
        }
    }

    /// Adds a string without a name.
    pub fn string(self, value: &[u8]) -> Self {
        self.raw(value.len().to_string().as_bytes())
            .raw(b":")
            .raw(value)
    }

    /// Adds bytes that are already encoded, such as the start or the end of a dictionary.
    pub fn raw(mut self, bytes: &[u8]) -> Self {
        self.0.extend_from_slice(bytes);
        self
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_shortest_sorted_form_is_canonical() {
        for good in [
            "i0e",
            "i-7e",
            "0:",
            "10:0123456789",
            "le",
            "de",
            "d0:i1e1:ali1eee",
        ] {
            assert!(Value(good.as_bytes()).is_canonical(2), "{good}");
        }
        for bad in [
            "",
            "i+1e",
            "-0:",
            "1:ab",
            "l",
            "lee",
            "li1e",
            "li1ex",
            "d1:ae",
            "di1ei1ee",
            "d1:b0:1:a0:e",
            "llleee",
        ] {
            assert!(!Value(bad.as_bytes()).is_canonical(2), "{bad}");
        }
    }

    #[test]
    fn deep_nesting_and_huge_lengths_are_harmless() {
        let nested = [
            &b"d1:a"[..],
            &vec![b'l'; 1 << 20],
            &vec![b'e'; 1 << 20],
            b"1:bi1ee",
        ]
        .concat();
        assert_eq!(Value(&nested).field("b").and_then(Value::integer), Some(1));
        assert!(!Value(&nested).is_canonical(5));
        assert_eq!(Value(b"9223372036854775807:a").bytes(), None);
    }
}
