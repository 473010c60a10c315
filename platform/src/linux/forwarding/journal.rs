//! The journal of changes for forwarding. It is written to disk before each change, so that the next run can undo it
//! after a kill -9.

use minicbor::{Decode, Encode};

use super::error::ForwardingError;
use super::switch::Switch;
use crate::host::{Journal, JournalError};

const JOURNAL: &str = "forwarding";

/// The changes to undo. An empty file stands for none.
#[derive(Debug, Clone, Default, PartialEq, Eq, Encode, Decode)]
pub(super) struct Undo {
    /// Name of our nftables table.
    #[n(0)]
    pub(super) rules: Option<String>,
    /// The files of changed kernel switches with their original values, in the order of the changes.
    #[n(1)]
    pub(super) switches: Vec<(String, String)>,
    /// The routing table that packets for the mesh use.
    #[n(2)]
    pub(super) table: Option<u32>,
}

impl Undo {
    /// Whether we have changed a switch.
    pub(super) fn has(&self, switch: Switch) -> bool {
        self.switches.iter().any(|(path, _)| path == switch.path())
    }
}

/// The changes that an earlier run has not undone.
pub(super) fn read(state: &dyn Journal) -> Result<Undo, ForwardingError> {
    let content = match state.read(JOURNAL) {
        Ok(content) => content.unwrap_or_default(),
        Err(JournalError::Corrupt) => return Err(damaged(state)?),
        Err(error) => return Err(error.into()),
    };
    if content.is_empty() {
        return Ok(Undo::default());
    }
    match minicbor::decode(&content) {
        Ok(undo) => Ok(undo),
        Err(_) => Err(damaged(state)?),
    }
}

/// Records changes. Must be called before they are made. Creates no file on a machine that was never changed.
pub(super) fn write(state: &dyn Journal, undo: &Undo) -> Result<(), ForwardingError> {
    let is_nothing = *undo == Undo::default();
    if is_nothing && state.read(JOURNAL).is_ok_and(|content| content.is_none()) {
        return Ok(());
    }
    let content =
        if is_nothing { vec![] } else { minicbor::to_vec(undo).expect("writing to memory does not fail") };
    Ok(state.write(JOURNAL, &content)?)
}

/// Moves a damaged journal aside, so that it does not block the next start.
fn damaged(state: &dyn Journal) -> Result<ForwardingError, ForwardingError> {
    Ok(ForwardingError::JournalDamaged { aside: state.set_aside(JOURNAL)? })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::host::PlainJournal;

    #[test]
    fn the_journal_is_readable_until_it_is_undone() {
        let parent = tempfile::tempdir().unwrap();
        let path = parent.path().join("state");
        let state = PlainJournal::open(&path).unwrap();
        write(&state, &Undo::default()).unwrap();
        assert!(!path.join("forwarding.state").exists());
        assert_eq!(read(&state).unwrap(), Undo::default());
        let undo = Undo {
            rules: Some("hopmesh-home".to_owned()),
            switches: vec![("/proc/sys/net/ipv4/ip_forward".to_owned(), "0".to_owned())],
            table: Some(7),
        };
        write(&state, &undo).unwrap();
        assert_eq!(read(&state).unwrap(), undo);
        write(&state, &Undo::default()).unwrap();
        assert_eq!(read(&state).unwrap(), Undo::default());
    }

    #[test]
    fn a_damaged_journal_is_reported_once() {
        let parent = tempfile::tempdir().unwrap();
        let path = parent.path().join("state");
        let state = PlainJournal::open(&path).unwrap();
        for damage in [b"HOPMESH1".as_slice(), b"\0\0\0\0"] {
            write(&state, &Undo { table: Some(1), ..Undo::default() }).unwrap();
            std::fs::write(path.join("forwarding.state"), damage).unwrap();
            let error = read(&state).unwrap_err();
            assert!(error.to_string().contains("forwarding.state.corrupt-"), "{error}");
            assert_eq!(read(&state).unwrap(), Undo::default());
        }
    }
}
