//! The conversion of the state of versions 0.1 and 0.2.

use anyhow::Result;
use node::state::{self, Legacy, Network, StateFile, StoredLedger};

use super::damage::load_precious;
use super::store_file;
use crate::store::StateDirectory;

/// Reads the decisions from before the ledger. The first start converts them from the records.
pub(super) fn load(
    directory: &StateDirectory,
    network: &Network,
    ledger: &StoredLedger,
) -> Result<Legacy> {
    let decode = |bytes: &[u8]| Ok(Some(wire::cbor::decode(bytes)?));
    if let Some(legacy) = load_precious(directory, StateFile::Legacy, decode)? {
        return Ok(legacy);
    }

    let records = directory.read_or_set_aside(store_file(StateFile::Records))?;
    let records = records.unwrap_or_default();
    if !migrate::is_needed(&network.chain, &records) {
        return Ok(Legacy::default());
    }

    let legacy = migrate::convert(&network.chain, &records, &network.restore_ledger(ledger));
    directory.write_or_defer(store_file(StateFile::Legacy), &state::encode(&legacy))?;
    Ok(legacy)
}
