//! The saved choice of an exit, and the changes to undo when it is withdrawn.

use std::path::Path;

use minicbor::{Decode, Encode};
use wire::NodeId;

use crate::store::{StateDirectory, StateFile, StoreError};

/// The file is precious: the choice cannot be recovered from elsewhere, and without it, a reboot would open the kill
/// switch. The file is absent if no exit is chosen, so that damage cannot close the kill switch in that case. Older
/// versions left it empty instead.
const EXIT: StateFile = StateFile::precious("exit");

/// The user's choice.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode)]
pub(crate) struct Choice {
    /// The exit node.
    #[n(0)]
    pub(crate) node: NodeId,
    /// Whether local networks may be reached directly.
    #[n(1)]
    pub(crate) allow_lan: bool,
}

/// The choice, and the change that was made for it.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub(in crate::host) struct Record {
    #[n(0)]
    pub(in crate::host) choice: Choice,
    /// Name of the kill switch.
    #[n(1)]
    pub(in crate::host) table: String,
}

/// The saved state of the kill switch.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(in crate::host) enum Saved {
    Open,
    Chosen(Record),
    /// The file is damaged or cannot be read. The kill switch is closed, but the exit is unknown.
    Unreadable,
}

/// Whether the state directory has a choice, intact or not. This needs neither its lock nor a working disk for writes.
pub(in crate::host) fn exists(state_dir: &Path) -> bool {
    EXIT.path_in(state_dir).symlink_metadata().is_ok()
        && EXIT.peek(state_dir).is_none_or(|content| !content.is_empty())
}

pub(in crate::host) fn read(state: &StateDirectory) -> Saved {
    match state.read(EXIT) {
        Ok(None) => Saved::Open,
        Ok(Some(bytes)) if bytes.is_empty() => {
            let _retried_at_the_next_start = state.remove(EXIT);
            Saved::Open
        }
        Ok(Some(bytes)) => minicbor::decode(&bytes).map_or(Saved::Unreadable, Saved::Chosen),
        Err(_) => Saved::Unreadable,
    }
}

pub(in crate::host) fn write(state: &StateDirectory, saved: &Saved) -> Result<(), StoreError> {
    match saved {
        // The owner may need the internet to repair the disk. A reboot before that closes the kill switch again.
        Saved::Open => state.remove(EXIT).or_else(|error| state.defer(EXIT, &[]).map_err(|_| error))?,
        Saved::Chosen(record) => {
            state.write(EXIT, &minicbor::to_vec(record).expect("writing to memory does not fail"))?;
        }
        // Any file keeps the kill switch closed.
        Saved::Unreadable => {}
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_damage_turns_a_choice_into_an_open_kill_switch() {
        let parent = tempfile::tempdir().unwrap();
        let path = parent.path().join("state");
        let state = StateDirectory::open(&path).unwrap();
        assert_eq!(read(&state), Saved::Open);
        let choice = Choice { node: NodeId([7; 32]), allow_lan: true };
        let chosen = Saved::Chosen(Record { choice, table: "hopmesh-home-exit".to_owned() });
        write(&state, &chosen).unwrap();
        assert_eq!(read(&state), chosen);
        let file = EXIT.path_in(&path);
        let intact = std::fs::read(&file).unwrap();
        for length in 0..intact.len() {
            let mut flipped = intact.clone();
            flipped[length] ^= 1;
            for damaged in [&intact[..length], &flipped] {
                std::fs::write(&file, damaged).unwrap();
                assert_eq!(read(&state), Saved::Unreadable, "{damaged:?}");
                assert!(exists(&path), "{damaged:?}");
            }
        }
        state.write(EXIT, b"nonsense").unwrap();
        assert_eq!(read(&state), Saved::Unreadable);
        write(&state, &Saved::Open).unwrap();
        assert!(!exists(&path));
        state.write(EXIT, b"").unwrap();
        assert!(!exists(&path), "a directory that cannot be opened must not close the kill switch");
        assert_eq!(read(&state), Saved::Open, "the format of older versions must be readable");
        assert!(!file.exists());
    }
}
