//! The replacement of a machine's own keys.
//!
//! ```text
//! with the root key   signs the entries for its successor ─▶ restarts as the successor, which stores them
//! without             an admin's invite names it ─▶ joins with new keys ─▶ the admin revokes the old ones
//! ```
//!
//! The old keys alone are not enough to obtain new ones, because a thief has them too.

use ledger::{Admission, Decision, Keys, Statement};

use super::{Context, Membership};
use crate::roles::appointment;
use crate::state::Network;
use component::CommandError;
use keys::Identity;

impl Membership {
    /// This machine's membership under new keys, with the entries that replace the old ones.
    pub fn successor(
        &mut self,
        next: &Identity,
        context: &mut Context<'_>,
    ) -> Result<Network, CommandError> {
        self.must_be_admin()?;
        let root = self.root_key()?;
        let own = self.members.own_id();
        let machine = self
            .members
            .ledger
            .machine_of(&own)
            .ok_or(CommandError::LedgerMissing)?;

        let successor = ledger::Machine {
            keys: Keys {
                node: next.node(),
                noise_key: next.noise_key(),
                binding: next.binding(&self.members.id()),
            },
            ..machine
        };
        let mut claims = self.claims_for(&successor, context);
        claims.roles.admin = true;
        let chain = self.sign_claims(claims, successor.keys.binding, context)?;
        let admission = Admission {
            successor_of: Some(machine.id),
            ..Admission::of(chain.claims(), chain.binding())
        };

        let mut decisions = self.end_of(own);
        decisions.push(Decision::Revoke {
            machine: machine.id,
            node: own,
        });
        decisions.extend(appointment(admission, &chain));

        // They take effect only when the successor starts.
        let mut ledger = self.members.ledger.clone();
        for decision in decisions {
            let statement = Statement {
                decision,
                cause: self.command(),
                through: Some(own),
            };
            let written = ledger.write(&statement, root, context.system_s);
            written.map_err(|_| CommandError::TooLong)?;
        }
        Ok(Network {
            chain,
            entries: ledger.handle_saved(ledger.len()),
            ..self.members.network.clone()
        })
    }
}
