//! Reads the values of the polled slots: the answers to our calls, and the calls that we answer.
//!
//! Anyone may have written a value. Only a peer or the holder of an open invite gets an answer,
//! which contains our addresses.

use super::{Calls, Situation, key_with, writer};
use crate::Context;
use crate::io::Io;
use crate::limits::{CALL_AGE_MAX_S, CALL_KEYS_MAX};
use crate::punching::Puncher;
use call::Slot;
use call::limits::{CALL_HURRY, CALL_REPEAT};
use directory::limits::ANSWER_RATE;
use std::time::Instant;
use wire::address_record::SealKey;
use wire::call::Call;
use wire::{NodeId, open};

impl Calls {
    /// Handles a value from the DHT, which may be of any slot.
    pub(crate) fn handle_value(
        &mut self,
        slot: Slot,
        value: &[u8],
        situation: Situation<'_>,
        puncher: &mut Puncher,
        context: &mut Context<'_>,
        now: Instant,
    ) {
        let ours = situation.reachability.side_for_calls(context, now);
        for caller in self.callers.values_mut() {
            if let Some(answer) = caller.handle_value(&slot, value, &mut writer(context), now) {
                return self
                    .meetings
                    .begin(slot, &answer, ours, puncher, context, now);
            }
        }

        let Some(&(owner, since)) = self.listening.get(&slot) else {
            return;
        };
        let Some((call, key)) = open_call(owner, value, situation, context) else {
            return;
        };
        let has_waited =
            now < since + CALL_REPEAT && call.unix_s.abs_diff(context.network_s) > CALL_AGE_MAX_S;
        if has_waited || !self.answers.take(ANSWER_RATE, 1, now) {
            return;
        }

        let mut writer = writer(context);
        let answer = writer.create(&ours, Some(call.id));
        let request = writer.write(slot, &answer, [&key]);
        context.transport.emit(Io::Dht(request));
        self.meetings
            .begin(slot, &call, ours, puncher, context, now);
        // A caller that this one has overwritten tries again soon.
        self.hurry_until = Some(now + CALL_HURRY);
    }
}

/// The call in the slot of `owner`, and its key, if we may answer it.
fn open_call(
    owner: NodeId,
    value: &[u8],
    situation: Situation<'_>,
    context: &Context<'_>,
) -> Option<(Call, SealKey)> {
    let network = context.members.id();
    let open = |(key, sender): (SealKey, Option<NodeId>)| {
        let call = Call::open(&key, &network, value)?;
        let is_wanted = call.answers.is_none()
            && call.node != context.own
            && sender.is_none_or(|sender| sender == call.node);
        is_wanted.then_some((call, key))
    };

    // Only the issuer knows an invite's secret. A member that stands in for it has the MAC key.
    let membership = context.membership;
    if owner != context.own {
        let invites = membership
            .stand_ins()
            .filter(|(issuer, _)| *issuer == owner);
        let keys = invites.map(|(_, mac_key)| (wire::call::key(&mac_key), None));
        return keys.take(CALL_KEYS_MAX).find_map(open);
    }

    let invites = membership.open_invites(context.system_s);
    let secrets = invites.filter_map(|id| Some(*membership.issued(&id)?.secret));
    let link = situation.awaits_link.then(|| open::link_secret(&network));
    let of_joiners = secrets
        .chain(link)
        .map(|secret| (wire::call::key(&secret), None));

    // A peer that seems connected may have moved a moment ago.
    let peers = &context.transport.peers;
    let others = peers.values().filter(|peer| !peer.is_missing());
    let members = peers.missing().chain(others).filter(|peer| {
        context.members.claims_of(&peer.node).is_some() && !context.members.is_former(&peer.node)
    });
    let of_members = members.map(|peer| (key_with(peer, context), Some(peer.node)));
    of_joiners
        .chain(of_members)
        .take(CALL_KEYS_MAX)
        .find_map(open)
}
