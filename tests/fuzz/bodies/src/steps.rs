//! An input for a state machine: a list of steps, each with a kind of one byte and a message.

/// Ends a step. Unlike a length, a separator stays correct when the fuzzer inserts or removes
/// bytes.
const SEPARATOR: &[u8] = b"\n--\n";

pub(crate) fn join(steps: &[(u8, Vec<u8>)]) -> Vec<u8> {
    let steps: Vec<_> = steps
        .iter()
        .map(|(kind, message)| [&[*kind], &message[..]].concat())
        .collect();
    steps.join(SEPARATOR)
}

pub(crate) fn split(mut bytes: &[u8]) -> impl Iterator<Item = (u8, &[u8])> {
    std::iter::from_fn(move || {
        let (kind, rest) = bytes.split_first()?;
        let end = rest
            .windows(SEPARATOR.len())
            .position(|window| window == SEPARATOR);
        bytes = end.map_or(&[], |end| &rest[end + SEPARATOR.len()..]);
        Some((*kind, &rest[..end.unwrap_or(rest.len())]))
    })
}
