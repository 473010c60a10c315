//! The saved choice of an exit, and the changes to undo when it is withdrawn.

use minicbor::{Decode, Encode};
use wire::NodeId;

use super::error::ExitError;
use crate::store::{StateDirectory, StateFile};

/// Precious: the choice cannot be recovered from elsewhere, and without it, a reboot would open the kill switch. Empty if
/// no exit is chosen.
const EXIT: StateFile = StateFile::precious("exit");

/// The user's choice.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode)]
pub struct Choice {
    /// The exit node.
    #[n(0)]
    pub node: NodeId,
    /// Whether local networks may be reached directly.
    #[n(1)]
    pub allow_lan: bool,
}

/// The choice, and the change that was made for it.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub(super) struct Record {
    #[n(0)]
    pub(super) choice: Choice,
    /// Name of our nftables table.
    #[n(1)]
    pub(super) table: String,
}

pub(super) fn read(state: &StateDirectory) -> Result<Option<Record>, ExitError> {
    match state.read(EXIT)? {
        None => Ok(None),
        Some(bytes) if bytes.is_empty() => Ok(None),
        Some(bytes) => minicbor::decode(&bytes).map(Some).map_err(|_| ExitError::Malformed),
    }
}

pub(super) fn write(state: &StateDirectory, record: Option<&Record>) -> Result<(), ExitError> {
    let bytes = record
        .map(|record| minicbor::to_vec(record).expect("writing to memory does not fail"))
        .unwrap_or_default();
    Ok(state.write(EXIT, &bytes)?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_choice_is_read_until_it_is_taken_back_and_damage_is_said() {
        let parent = tempfile::tempdir().unwrap();
        let path = parent.path().join("state");
        let state = StateDirectory::open(&path).unwrap();
        assert_eq!(read(&state).unwrap(), None);
        let choice = Choice { node: NodeId([7; 32]), allow_lan: true };
        let record = Record { choice, table: "hopmesh-home-exit".to_owned() };
        write(&state, Some(&record)).unwrap();
        assert_eq!(read(&state).unwrap(), Some(record));
        write(&state, None).unwrap();
        assert_eq!(read(&state).unwrap(), None);
        state.write(EXIT, b"nonsense").unwrap();
        assert!(matches!(read(&state), Err(ExitError::Malformed)));
    }
}
