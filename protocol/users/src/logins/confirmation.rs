//! The confirmation of a machine that has logged in with a code.

use wire::Name;
use wire::user::{Confirmation, UserRefusal, UserRequest};

use crate::UserCommands;
use component::CommandError;

impl UserCommands<'_> {
    /// Confirms the machine that shows these values. Returns the request to send, unless this node
    /// serves that login itself.
    ///
    /// # Errors
    /// [`CommandError`] if this machine is no admin and does not belong to the user, or if there is
    /// no such login.
    pub fn confirm(
        &mut self,
        user: Name,
        admin: &str,
        machine: String,
    ) -> Result<Option<UserRequest>, CommandError> {
        let own_user = self.queries().own().map(|owner| owner.user);
        if own_user.as_ref() != Some(&user) && !self.membership.queries().is_admin() {
            return Err(UserRefusal::NotOwned.into());
        }
        let admin = self.membership.queries().select(admin)?.node;
        if !self.membership.members().is_admin(&admin) {
            return Err(UserRefusal::NoSuchLogin.into());
        }

        let confirmation = Confirmation {
            user,
            admin,
            machine,
        };
        if admin != self.membership.members().own_id() {
            return Ok(Some(UserRequest::ConfirmLogin(confirmation)));
        }
        self.confirm_here(&confirmation)?;
        Ok(None)
    }
}
