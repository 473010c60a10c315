//! Recovery of the network's root key: copies for printing, and their import on another machine if the original is
//! lost.

use super::{Context, Membership, MembershipOutput};
use crate::node::{CommandError, Selected};
use crate::random::Random;
use crate::state::StateFile;
use wire::credential::{Claims, Roles};
use wire::recovery::SHARES;
use wire::{Name, RecoveryKey};

impl Membership {
    /// Copies of the root key for printing: one complete key, or one share for each of three holders. The network's
    /// state file must be written afterwards.
    pub(in crate::node) fn recovery_keys(
        &mut self,
        holders: Option<[Name; SHARES]>,
        random: &mut Random,
    ) -> Result<Vec<RecoveryKey>, CommandError> {
        let network = &mut self.members.network;
        let root = network.root.as_ref().ok_or(CommandError::NotRoot)?;
        let keys = match holders {
            None => vec![RecoveryKey::whole(root)],
            Some(holders) => {
                let slope = zeroize::Zeroizing::new(random.bytes());
                RecoveryKey::shares(root, holders, &slope, random.bytes()).into()
            }
        };
        network.has_root_copy = true;
        Ok(keys)
    }

    /// Restores the root key from its copies. This node then becomes an admin and can do everything that requires the
    /// root key.
    pub(in crate::node) fn recover(
        &mut self,
        keys: &[RecoveryKey],
        context: &mut Context<'_>,
    ) -> Result<Selected, CommandError> {
        if self.is_revoked {
            return Err(CommandError::Revoked);
        }
        let root = RecoveryKey::recover(keys, &self.members.id())?;
        let own = self.members.own().claims().clone();
        let selected = Selected { node: own.node, name: own.name.clone() };
        let before = self.members.network.root.replace(root);
        if !own.roles.admin {
            let admin = Claims { roles: Roles { admin: true, ..own.roles }, ..own };
            if let Err(error) = self.reissue(&admin, admin.name.clone(), admin.ipv4.addr(), context) {
                self.members.network.root = before;
                return Err(error);
            }
        }
        self.members.network.has_root_copy = true;
        // The key and the credentials are in one file, so after a crash there are either both or neither.
        self.push(MembershipOutput::Write(StateFile::Network));
        Ok(selected)
    }
}
