//! Numbers that several admins share: each new epoch, policy or credential must have a higher one than the last.
//!
//! If such a number reached its maximum, there could be no new network secret, policy or credential. Therefore it must
//! never exceed the current time in seconds since 1970, plus an hour for differing clocks. Even if one admin uses
//! numbers up to this limit, the others get a new one every second, which is far more than they need. The rule needs no
//! memory, so nodes that were offline reach the same verdict as all others.

use crate::members::Members;
use wire::credential::CLOCK_SKEW_S;
use wire::record::Content;
use wire::{Chain, Record};

impl Members {
    /// The highest valid number at this time, in seconds since 1970. There is no limit while our own clock is known to be
    /// wrong.
    pub(super) fn number_max(&self, unix_s: u64) -> u64 {
        let is_right = self.own().check_dates(unix_s).is_ok();
        if is_right { unix_s.saturating_add(CLOCK_SKEW_S) } else { u64::MAX }
    }

    /// Whether a record's number is too high for the current time. All nodes reject such a record, so that their
    /// records do not differ permanently.
    pub(in crate::node) fn is_ahead(&self, record: &Record, content: &Content, unix_s: u64) -> bool {
        if matches!(content, Content::Epoch { .. } | Content::Policy { .. }) {
            return record.body().sequence > self.number_max(unix_s);
        }
        let (Content::Member { chain, .. } | Content::Reissue { chain }) = content else { return false };
        self.is_issued_ahead(chain, unix_s)
    }

    /// Whether an admin has signed a credential whose serial is too high for the current time. The root key is trusted.
    pub(in crate::node) fn is_issued_ahead(&self, chain: &Chain, unix_s: u64) -> bool {
        !chain.is_of_root() && chain.claims().issued_s() > self.number_max(unix_s)
    }
}
