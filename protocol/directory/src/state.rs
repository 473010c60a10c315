//! The state files of the directory: `records` and `leases`.

pub(crate) mod lease;
mod records;

pub use lease::{Leases, decode_leases, encode_leases};
pub use records::{StoredRecords, decode_records, encode_record_changes, encode_records};
