//! Explains channels that never open. The usual cause is `mode: 'direct'`, which passes a
//! `MessagePort` and therefore cannot cross a WebSocket. The package does not fail in that case: it
//! waits for another edge.
//!
//! | the program with the direct channel | the hub sees |
//! |---|---|
//! | also has an edge to a worker or a tab | the request, with the channel's name |
//! | has a peer that uses `proxy` | an invitation that stays unanswered |
//! | neither | no packet at all, so it can name only the program |

use std::collections::BTreeSet;
use std::time::Instant;

use crate::Switch;
use crate::limits::{INVITATIONS_MAX, STALL_TIMEOUT};
use crate::link::Address;
use crate::ports::Ports;

const ADVICE: &str = "mode 'direct' cannot cross a WebSocket, so use mode 'proxy' at both ends";

/// The signs that one program's channels do not open.
pub(crate) struct Stalls {
    /// The channels that the program was invited to and has not answered.
    invitations: BTreeSet<Address>,
    has_channel: bool,
    pub(crate) check_at: Option<Instant>,
}

impl Stalls {
    pub(crate) fn new(now: Instant) -> Self {
        Self {
            invitations: BTreeSet::new(),
            has_channel: false,
            check_at: Some(now + STALL_TIMEOUT),
        }
    }

    pub(crate) fn handle_invitation(&mut self, address: &Address, now: Instant) {
        if self.invitations.len() < INVITATIONS_MAX && self.invitations.insert(address.clone()) {
            self.check_at = Some(now + STALL_TIMEOUT);
        }
    }

    pub(crate) fn handle_packet(&mut self, address: &Address) {
        self.has_channel = true;
        self.invitations.remove(address);
    }
}

impl Switch {
    /// A sentence for each connected program that has not used any channel.
    #[must_use]
    pub fn hints(&self) -> Vec<String> {
        let idle = self
            .ports
            .programs
            .iter()
            .filter(|(_, program)| !program.stalls.has_channel);
        idle.map(|(name, _)| hint(name)).collect()
    }

    /// Reports the stalls that have lasted long enough.
    pub(crate) fn report_stalls(&mut self, now: Instant) {
        for name in self.ports.programs.keys().cloned().collect::<Vec<_>>() {
            let Some(stalls) = self
                .ports
                .programs
                .get_mut(&name)
                .map(|program| &mut program.stalls)
            else {
                continue;
            };
            if stalls.check_at.take_if(|at| *at <= now).is_none() {
                continue;
            }
            let invitations = std::mem::take(&mut stalls.invitations);
            if invitations.is_empty() && !stalls.has_channel {
                self.ports.report(hint(&name), String::new(), false);
            }
            for Address {
                local,
                remote,
                name,
            } in invitations
            {
                let text = format!(
                    "{local:?} has not created the channel {name:?} that {remote:?} waits for: \
                     {ADVICE}"
                );
                self.ports.report(text, String::new(), true);
            }
        }
    }
}

/// Reports a program's request for a direct channel.
pub(crate) fn refuse_direct(address: &Address, ports: &mut Ports) {
    let Address {
        local,
        remote,
        name,
    } = address;
    ports.count("refused_direct");
    ports.report(
        format!("the channel {name:?} from {local:?} to {remote:?} cannot open: {ADVICE}"),
        String::new(),
        true,
    );
}

fn hint(program: &str) -> String {
    format!(
        "{program:?} is connected but has opened no channel; if it hangs in makeChannel: {ADVICE}"
    )
}
