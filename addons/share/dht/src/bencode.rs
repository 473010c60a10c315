//! Bencode (BEP 3). Reading neither allocates nor recurses, because any host can send us a datagram.

/// An encoded value.
#[derive(Clone, Copy)]
pub(crate) struct Value<'a>(pub(crate) &'a [u8]);

impl<'a> Value<'a> {
    pub(crate) fn field(self, name: &str) -> Option<Self> {
        let mut children = self.children(b'd');
        loop {
            let (key, value) = (children.next()?, children.next()?);
            if key.bytes()? == name.as_bytes() {
                return Some(value);
            }
        }
    }

    pub(crate) fn list(self) -> impl Iterator<Item = Self> {
        self.children(b'l')
    }

    pub(crate) fn bytes(self) -> Option<&'a [u8]> {
        Some(split_string(self.0)?.0)
    }

    pub(crate) fn array<const N: usize>(self) -> Option<[u8; N]> {
        self.bytes()?.try_into().ok()
    }

    pub(crate) fn integer(self) -> Option<i64> {
        Some(split_number(self.0.strip_prefix(b"i")?, b'e')?.0)
    }

    fn children(self, kind: u8) -> impl Iterator<Item = Self> {
        let mut rest = self.0.strip_prefix(&[kind]).unwrap_or_default();
        std::iter::from_fn(move || {
            let child = Self(rest);
            rest = skip(rest)?;
            Some(child)
        })
    }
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
    Some((str::from_utf8(&bytes[..at]).ok()?.parse().ok()?, &bytes[at + 1..]))
}

/// Writes the fields of dictionaries. The caller keeps the names sorted.
#[derive(Default)]
pub(crate) struct Writer(pub(crate) Vec<u8>);

impl Writer {
    pub(crate) fn bytes(self, name: &str, value: &[u8]) -> Self {
        self.string(name.as_bytes()).string(value)
    }

    pub(crate) fn integer(self, name: &str, value: i64) -> Self {
        self.string(name.as_bytes()).raw(format!("i{value}e").as_bytes())
    }

    /// BEP 44 omits an empty salt.
    pub(crate) fn salt(self, salt: &[u8]) -> Self {
        if salt.is_empty() { self } else { self.bytes("salt", salt) }
    }

    pub(crate) fn string(self, value: &[u8]) -> Self {
        self.raw(value.len().to_string().as_bytes()).raw(b":").raw(value)
    }

    pub(crate) fn raw(mut self, bytes: &[u8]) -> Self {
        self.0.extend_from_slice(bytes);
        self
    }
}
