//! The current network secret, previous ones, and the permanent one.
//!
//! A member that was offline during a revocation returns with a previous secret. It can still
//! connect with that, within narrow limits, and then receives the latest one. If its peers no longer
//! have that secret, it uses the permanent one, within the same limits. None of them proves
//! membership.

use crate::limits::{EARLIER_SECRETS_MAX, PERMANENT_SECRET_INTERVAL};
use wire::NetworkSecret;

/// A secret that was replaced.
#[derive(Debug, Clone)]
pub struct PreviousSecret {
    /// The secret of its epoch.
    pub secret: NetworkSecret,
    /// When it was replaced, in seconds since 1970. Only older versions read this from the state
    /// file.
    pub until_s: u64,
}

/// The network secrets of a member.
#[derive(Debug, Clone)]
pub struct Secrets {
    current: NetworkSecret,
    /// The latest first, at most [`EARLIER_SECRETS_MAX`].
    earlier: Vec<PreviousSecret>,
    /// See [`NetworkSecret::permanent`]. It is not stored.
    permanent: Option<NetworkSecret>,
}

impl Secrets {
    /// Starts with one secret and no previous ones.
    #[must_use]
    pub fn new(current: NetworkSecret) -> Self {
        Self {
            current,
            earlier: vec![],
            permanent: None,
        }
    }

    /// The secrets from a state file.
    pub fn with_earlier(current: NetworkSecret, mut earlier: Vec<PreviousSecret>) -> Self {
        earlier.truncate(EARLIER_SECRETS_MAX);
        Self {
            earlier,
            ..Self::new(current)
        }
    }

    /// Adds the permanent secret of the network with this root key.
    pub fn add_permanent(&mut self, root: &[u8; 32]) {
        self.permanent = Some(NetworkSecret::permanent(root));
    }

    /// The secret that stays the same in all epochs.
    pub fn permanent(&self) -> Option<&NetworkSecret> {
        self.permanent.as_ref()
    }

    /// The permanent secret, if the attempt with this number should use it. Attempt 0 does not.
    pub fn permanent_for(&self, attempt: usize) -> Option<&NetworkSecret> {
        let is_due = (attempt + 1).is_multiple_of(PERMANENT_SECRET_INTERVAL);
        self.permanent().filter(|_| is_due)
    }

    /// The secret in use.
    #[must_use]
    pub fn current(&self) -> &NetworkSecret {
        &self.current
    }

    /// The secrets of earlier epochs that are still kept.
    pub fn earlier(&self) -> &[PreviousSecret] {
        &self.earlier
    }

    /// All secrets: the one in use, previous ones, and the permanent one.
    pub fn all(&self) -> impl Iterator<Item = &NetworkSecret> {
        let earlier = self.earlier.iter().map(|earlier| &earlier.secret);
        std::iter::once(&self.current)
            .chain(earlier)
            .chain(&self.permanent)
    }

    /// The secret for an attempt with this number, if attempts try all of them in turn. Attempt 0
    /// uses the current one.
    pub fn in_turn(&self, attempt: usize) -> &NetworkSecret {
        self.all()
            .nth(attempt % self.all().count())
            .unwrap_or(&self.current)
    }

    /// Starts to use a new secret. `unix_s` is the current time in seconds since 1970.
    pub fn replace(&mut self, secret: NetworkSecret, unix_s: u64) {
        self.earlier
            .retain(|earlier| earlier.secret.bytes() != secret.bytes());
        let last = std::mem::replace(&mut self.current, secret);
        self.earlier.insert(
            0,
            PreviousSecret {
                secret: last,
                until_s: unix_s,
            },
        );
        self.earlier.truncate(EARLIER_SECRETS_MAX);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn epochs(secrets: &Secrets) -> Vec<u32> {
        secrets.all().map(NetworkSecret::epoch).collect()
    }

    fn secret(epoch: u32) -> NetworkSecret {
        NetworkSecret::new(epoch, [epoch as u8; 32])
    }

    #[test]
    fn the_latest_are_kept_whatever_the_clock_shows() {
        let mut secrets = Secrets::new(secret(1));
        for epoch in 2..=40 {
            secrets.replace(secret(epoch), 1000);
        }
        let kept: Vec<u32> = (40 - EARLIER_SECRETS_MAX as u32..=40).rev().collect();
        assert_eq!(epochs(&secrets), kept);
        secrets.replace(secret(41), u64::MAX);
        assert_eq!(epochs(&secrets).len(), kept.len());
    }

    #[test]
    fn a_reused_secret_is_removed_from_the_earlier_secrets() {
        let mut secrets = Secrets::new(secret(1));
        secrets.replace(secret(2), 1);
        secrets.replace(secret(1), 2);
        assert_eq!(epochs(&secrets), [1, 2]);
    }
}
