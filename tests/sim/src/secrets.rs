//! Byte strings that must never appear on the wire: keys, network secrets, and the marks of inner
//! packets.

use std::collections::BTreeMap;

/// The filter has 2^20 bits, so that it stays sparse with the keys of thousands of machines.
const FILTER_BITS: u32 = 20;

/// The first bytes of a secret.
type Head = [u8; 4];

/// Byte strings with their descriptions.
pub(crate) struct Secrets {
    by_head: BTreeMap<Head, Vec<(&'static str, Vec<u8>)>>,
    /// One bit for the hash of each head.
    filter: Vec<u64>,
}

impl Default for Secrets {
    fn default() -> Self {
        Self {
            by_head: BTreeMap::new(),
            filter: vec![0; (1 << FILTER_BITS) / 64],
        }
    }
}

impl Secrets {
    /// Adds a byte string of at least four bytes.
    pub(crate) fn add(&mut self, what: &'static str, bytes: &[u8]) {
        let head = *bytes.first_chunk().expect("a secret has four bytes");
        let list = self.by_head.entry(head).or_default();
        if !list.iter().any(|(_, known)| known == bytes) {
            list.push((what, bytes.to_vec()));
        }
        let (word, bit) = place_in_filter(head);
        self.filter[word] |= bit;
    }

    /// Returns the description of a secret that `bytes` contains.
    pub(crate) fn found_in(&self, bytes: &[u8]) -> Option<&'static str> {
        let mut head = 0_u32;
        for (at, byte) in bytes.iter().enumerate() {
            head = head << 8 | u32::from(*byte);
            let (word, bit) = place_in_filter(head.to_be_bytes());
            if self.filter[word] & bit != 0
                && let Some(start) = at.checked_sub(size_of::<Head>() - 1)
                && let Some(what) = self.at_start_of(&bytes[start..])
            {
                return Some(what);
            }
        }
        None
    }

    fn at_start_of(&self, bytes: &[u8]) -> Option<&'static str> {
        let mut list = self.by_head.get(bytes.first_chunk()?)?.iter();
        let (what, _) = list.find(|(_, secret)| bytes.starts_with(secret))?;
        Some(what)
    }
}

/// The word and the bit of a head, by Fibonacci hashing.
fn place_in_filter(head: Head) -> (usize, u64) {
    let hash = u32::from_be_bytes(head).wrapping_mul(0x9e37_79b9) >> (u32::BITS - FILTER_BITS);
    (hash as usize / 64, 1 << (hash % 64))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_secret_is_found_at_any_offset() {
        let mut secrets = Secrets::default();
        assert_eq!(secrets.found_in(b"anything"), None);
        secrets.add("key", b"abcdef");
        secrets.add("other key", b"abcxyz");
        for at in 0..50 {
            let text = [vec![b'a'; at], b"abcdef".to_vec(), vec![0; 3]].concat();
            assert_eq!(secrets.found_in(&text), Some("key"), "{at}");
            assert_eq!(secrets.found_in(&text[..at + 5]), None, "{at}");
        }
        assert_eq!(secrets.found_in(b"--abcxyz"), Some("other key"));
    }
}
