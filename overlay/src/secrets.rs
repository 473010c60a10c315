//! The current network secret and previous ones.
//!
//! A member that was offline during a revocation returns with a previous secret. It can still
//! connect with that, within narrow limits, and then receives the latest one. Therefore a limited
//! number of previous secrets is kept. They do not expire, because a wrong clock would then lock
//! such a member out.

use crate::limits::EARLIER_SECRETS_MAX;
use wire::NetworkSecret;

/// A secret that was replaced.
#[derive(Debug, Clone)]
pub(crate) struct PreviousSecret {
    pub(crate) secret: NetworkSecret,
    /// When it was replaced, in seconds since 1970. Only older versions read this from the state
    /// file.
    pub(crate) until_s: u64,
}

/// The network secrets of a member.
#[derive(Debug, Clone)]
pub struct Secrets {
    current: NetworkSecret,
    /// The latest first, at most [`EARLIER_SECRETS_MAX`].
    earlier: Vec<PreviousSecret>,
}

impl Secrets {
    /// Starts with one secret and no previous ones.
    #[must_use]
    pub fn new(current: NetworkSecret) -> Self {
        Self {
            current,
            earlier: vec![],
        }
    }

    pub(crate) fn with_earlier(current: NetworkSecret, mut earlier: Vec<PreviousSecret>) -> Self {
        earlier.truncate(EARLIER_SECRETS_MAX);
        Self { current, earlier }
    }

    /// The secret in use.
    #[must_use]
    pub fn current(&self) -> &NetworkSecret {
        &self.current
    }

    pub(crate) fn earlier(&self) -> &[PreviousSecret] {
        &self.earlier
    }

    /// All secrets, the one in use first.
    pub fn all(&self) -> impl Iterator<Item = &NetworkSecret> {
        std::iter::once(&self.current).chain(self.earlier.iter().map(|earlier| &earlier.secret))
    }

    /// The secret for an attempt with this number, if attempts try all of them in turn. Attempt 0
    /// uses the current one.
    pub(crate) fn in_turn(&self, attempt: usize) -> &NetworkSecret {
        self.all()
            .nth(attempt % (self.earlier.len() + 1))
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
