//! The formats of all state files; see [`StateFile`].

pub use component::state::{StateError, StateFile, decode, encode, write_at};
pub use directory::state::{
    Leases, StoredRecords, decode_leases, decode_records, encode_leases, encode_records,
};
pub use membership::state::*;

pub use presence::LastSeen;
