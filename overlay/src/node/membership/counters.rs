//! Numbers that several admins share: each new epoch, policy or credential must have a higher one
//! than the last.
//!
//! If such a number reached its maximum, there could be no new network secret, policy or
//! credential. Therefore it has a limit that grows by one every second: even if one admin uses all
//! numbers up to the limit, the others get new ones. The rule needs no memory, so nodes that were
//! offline reach the same verdict as all others.
//!
//! The limit is so far ahead of the time that the numbers of honest admins are valid by every
//! clock. It follows the system clock: an admin could move the network time with the votes of
//! members that it invents.

use crate::limits::{CLOCK_ERROR_S_MAX, EPOCH_LEAD_MAX};
use wire::record::Content;
use wire::{Chain, Record};

/// Whether a record's number is too high by this clock, in seconds since 1970. All nodes reject
/// such a record, so that their records do not differ permanently.
pub(crate) fn is_ahead(record: &Record, content: &Content, system_s: u64) -> bool {
    let number = record.body().sequence;
    if let Content::Member { chain, .. } | Content::Reissue { chain } = content {
        is_issued_ahead(chain, system_s)
    } else if let Content::Epoch { .. } = content {
        number > epoch_max(system_s)
    } else {
        matches!(content, Content::Policy { .. }) && number > number_max(system_s)
    }
}

/// Whether an admin has signed a credential whose serial is too high at this time. The root key is
/// trusted.
pub(super) fn is_issued_ahead(chain: &Chain, system_s: u64) -> bool {
    !chain.is_of_root() && chain.claims().issued_s() > number_max(system_s)
}

/// The highest valid number of an epoch.
pub(super) fn epoch_max(system_s: u64) -> u64 {
    system_s.saturating_add(EPOCH_LEAD_MAX)
}

fn number_max(system_s: u64) -> u64 {
    system_s.saturating_add(CLOCK_ERROR_S_MAX)
}
