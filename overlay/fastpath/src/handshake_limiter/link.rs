//! Limits enrolments with the public link, whose MAC anyone can compute.
//!
//! A few per second pass as they are. Beyond that, the worker replies with a challenge, and stores
//! nothing. A solution proves the sender's address and some work, and gives access to a larger
//! budget, of which each prefix has a share.

use super::{HandshakeLimiter, Verdict, address_of};
use crate::drops::DropReason;
use crate::limits::{
    CHALLENGE_LIFE_S, COOKIE_REPLIES_MAX, LINK_PER_PREFIX, LINK_PER_PROOF, LINK_PER_WIDE_PREFIX,
    LINK_REPLY_GROUPS, LINK_WITH_WORK, LINK_WITHOUT_WORK,
};
use crate::prefix::Prefix;
use nat::Remote;
use std::net::IpAddr;
use wire::InviteId;
use wire::address::BlockSize;
use wire::datagram::{Enrolment, write_enrolment};
use wire::mac::{self, Cookie};
use wire::open::{FIRST_BODY_LENGTH, LINK_ID, is_solution};

impl HandshakeLimiter {
    /// Applies the limits to a datagram with the public link. `keys` are those of all invites that
    /// this node accepts.
    pub(crate) fn admit_link(
        &self,
        message: &Enrolment<'_>,
        keys: &[(InviteId, [u8; 32])],
        remote: Remote,
    ) -> Verdict {
        let Some((_, key)) = keys
            .iter()
            .find(|(id, key)| *id == LINK_ID && message.passes(key))
        else {
            return Verdict::Refuse(DropReason::BadMac1);
        };

        let seen = &self.counts.link;
        let prefix = Prefix::of_remote(remote);
        let verdict = |may| {
            if may {
                Verdict::Admit
            } else {
                Verdict::Refuse(DropReason::HandshakeFlood)
            }
        };

        match (message.stage, message.body.len()) {
            (1, FIRST_BODY_LENGTH) | (3, FIRST_BODY_LENGTH..) => {}
            // A reply to our own renewal. Its source is unproved, so it must not use the budget of
            // a prefix.
            (2 | 4, _) => {
                let hash = mac::mac(
                    &self.secrets[0],
                    &[b"reply group", &prefix.wide().to_le_bytes()],
                );
                let group = ("link replies", u32::from(hash[0]) % LINK_REPLY_GROUPS);
                return verdict(self.take_share(group, LINK_WITH_WORK / LINK_REPLY_GROUPS));
            }
            _ => return Verdict::Refuse(DropReason::Enrolment),
        }

        // The previous challenge also counts, because the period may have ended during the work.
        let period = self.second() / CHALLENGE_LIFE_S;
        let challenges =
            [period, period.wrapping_sub(1)].map(|it| self.challenge(message, remote, it));
        let nonce = message.body.last_chunk().copied().unwrap_or_default();
        if let Some(solved) = challenges
            .iter()
            .find(|challenge| is_solution(challenge, &nonce))
        {
            return verdict(
                self.take_share(solved, LINK_PER_PROOF)
                    && self.take_share(("link", prefix), LINK_PER_PREFIX)
                    && self.take_share(("wide link", prefix.wide()), LINK_PER_WIDE_PREFIX)
                    && self.take(&seen.with_cookie, LINK_WITH_WORK),
            );
        }

        if self.take(&seen.without_cookie, LINK_WITHOUT_WORK) {
            Verdict::Admit
        } else if self.take(&seen.replies, COOKIE_REPLIES_MAX) {
            Verdict::Reply(write_enrolment(
                2,
                &LINK_ID,
                message.conversation,
                &challenges[0],
                key,
            ))
        } else {
            Verdict::Refuse(DropReason::HandshakeFlood)
        }
    }

    fn challenge(&self, message: &Enrolment<'_>, remote: Remote, period: u32) -> Cookie {
        let address = match BlockSize::HOST.block_of(address_of(remote).ip()) {
            IpAddr::V4(ip) => u128::from(ip.to_bits()),
            IpAddr::V6(ip) => ip.to_bits(),
        };
        mac::mac(
            &self.secrets[0],
            &[
                b"challenge",
                &address.to_le_bytes(),
                &message.conversation.to_le_bytes(),
                &period.to_le_bytes(),
            ],
        )
    }
}
