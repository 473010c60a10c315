//! Datagrams with a sealed address record: asks, answers and beacons. Opening the record proves
//! that a member created it.

use super::{Datagram, VERSION, kind};
use crate::address_record::{NONCE_LENGTH, SEALED_ADDRESS_RECORD_LENGTH, SEALED_ASK_LENGTH};

const HEADER_LENGTH: usize = 4;
/// Length of every ask, twice that of its answer. An ask with a spoofed source therefore cannot
/// amplify traffic.
pub const ASK_LENGTH: usize = HEADER_LENGTH + SEALED_ASK_LENGTH;
/// Length of every answer and every beacon.
pub const ADDRESS_RECORD_LENGTH: usize = HEADER_LENGTH + SEALED_ADDRESS_RECORD_LENGTH;

/// The purpose of a datagram with a sealed address record, which is its third byte.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum AddressRecordStage {
    /// Asks which node is at an address. The sender does not know the node there yet.
    Ask = 1,
    /// Answers an ask.
    Answer = 2,
    /// Announces a node to all members on the LAN.
    Beacon = 3,
}

impl AddressRecordStage {
    const ALL: [Self; 3] = [Self::Ask, Self::Answer, Self::Beacon];

    /// Length of the datagram in bytes.
    #[must_use]
    pub fn length(self) -> usize {
        match self {
            Self::Ask => ASK_LENGTH,
            Self::Answer | Self::Beacon => ADDRESS_RECORD_LENGTH,
        }
    }
}

/// A datagram with a sealed address record.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct AddressRecordMessage<'a> {
    /// The purpose of the datagram.
    pub stage: AddressRecordStage,
    /// The epoch mark of the secret that the record is sealed under
    /// ([`crate::NetworkSecret::mark`]).
    pub mark: u8,
    /// Input for [`crate::AddressRecord::open`], which also verifies that a member created it.
    pub sealed: &'a [u8],
}

impl AddressRecordMessage<'_> {
    /// The nonce of the sealed address record. The key of an answer is derived from the nonce of
    /// the ask.
    ///
    /// # Panics
    /// If the message was not created by the parser and is shorter than a nonce.
    #[must_use]
    pub fn nonce(&self) -> [u8; NONCE_LENGTH] {
        *self
            .sealed
            .first_chunk()
            .expect("a sealed address record has a fixed length")
    }
}

/// Parses a datagram with an address record.
pub(super) fn parse(bytes: &[u8]) -> Option<Datagram<'_>> {
    let (header, sealed) = bytes.split_first_chunk::<HEADER_LENGTH>()?;
    let stage = AddressRecordStage::ALL
        .into_iter()
        .find(|stage| *stage as u8 == header[2])?;
    let fits = bytes.len() == stage.length();
    fits.then_some(Datagram::AddressRecord(AddressRecordMessage {
        stage,
        mark: header[3],
        sealed,
    }))
}

/// Writes a datagram with a sealed address record. `sealed` comes from
/// [`crate::AddressRecord::seal_ask`] for an ask, and from [`crate::AddressRecord::seal`]
/// otherwise.
///
/// # Panics
/// If the length of `sealed` does not match the stage.
#[must_use]
pub fn write_address_record(stage: AddressRecordStage, mark: u8, sealed: &[u8]) -> Vec<u8> {
    assert_eq!(
        HEADER_LENGTH + sealed.len(),
        stage.length(),
        "each stage has a fixed length"
    );
    [&[kind::ADDRESS_RECORD, VERSION, stage as u8, mark], sealed].concat()
}
