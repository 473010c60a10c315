//! The commands and queries for open networks; see [`crate::open`].

use super::{MembershipCommands, MembershipQueries};
use crate::open::Settings;
use component::CommandError;
use std::time::Instant;
use wire::Invite;

/// The state of admission to an open network.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct AdmissionView {
    /// Whether new machines may join with the link.
    pub is_open: bool,
    /// Maximum number of public members.
    pub limit: u32,
    /// The part of the limit that this node hands out.
    pub places: u32,
    /// Number of those places that are taken.
    pub places_taken: u32,
}

impl MembershipCommands<'_> {
    /// The public link of an open network.
    ///
    /// # Errors
    /// [`CommandError::NotOpen`].
    pub fn link(&mut self, now: Instant) -> Result<Invite, CommandError> {
        self.queries().must_be_open()?;
        let link = self.with(|membership, context| membership.link(context), now);
        Ok(Invite {
            endpoints: self.invite_endpoints(),
            ..link
        })
    }
}

impl MembershipQueries<'_> {
    /// The state of admission.
    ///
    /// # Errors
    /// [`CommandError::NotOpen`] and [`CommandError::PolicyMissing`].
    pub fn admission(self) -> Result<AdmissionView, CommandError> {
        self.must_be_open()?;
        // Both settings are files of the policy.
        self.allows_provisional()?;
        let Settings { is_open, limit, .. } = *self.membership.settings();
        let places = self.membership.share().map_or(0, |share| share.places);
        Ok(AdmissionView {
            is_open,
            limit,
            places,
            places_taken: self.membership.places_taken(),
        })
    }

    /// Fails on a public or revoked member, for commands whose records other nodes would reject.
    ///
    /// # Errors
    /// [`CommandError::Public`].
    pub fn must_be_invited(self) -> Result<(), CommandError> {
        if self.membership.is_revoked() {
            return Err(CommandError::Revoked);
        }
        if self.membership.is_public() {
            Err(CommandError::Public(self.name().clone()))
        } else {
            Ok(())
        }
    }

    fn must_be_open(self) -> Result<(), CommandError> {
        if self.members().is_open() {
            Ok(())
        } else {
            Err(CommandError::NotOpen)
        }
    }
}
