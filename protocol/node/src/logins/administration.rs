//! The commands that set single sign-on up, and the confirmation of a machine.

use std::time::Instant;

use policy::files;
use policy::sso::{self, PROVIDER_FILE, Provider, Workload};
use wire::Name;
use wire::user::{Confirmation, UserRefusal, UserRequest};

use super::LoginCommands;
use component::CommandError;

impl LoginCommands<'_> {
    /// Sets the identity provider, or removes it. Without one, no login ends any more.
    ///
    /// # Errors
    /// [`CommandError`]; the state is unchanged.
    pub fn set_provider(
        &mut self,
        provider: Option<&Provider>,
        now: Instant,
    ) -> Result<(), CommandError> {
        self.node.membership.must_be_admin()?;
        provider.map(Provider::check).transpose()?;
        if provider.is_some() && self.node.logins().settings().provider.is_none() {
            self.node.users().must_have_policy()?;
        }

        let text = provider.map(sso::text_of).unwrap_or_default();
        self.replace_file(PROVIDER_FILE, &text, now).map(drop)
    }

    /// Adds, replaces or removes a workload. The machines that have joined by its previous settings
    /// stay while they run, but cannot return.
    ///
    /// # Errors
    /// [`CommandError`]; the settings are unchanged.
    pub fn set_workload(
        &mut self,
        name: &Name,
        workload: Option<&Workload>,
        now: Instant,
    ) -> Result<(), CommandError> {
        self.node.membership.must_be_admin()?;
        if let Some(workload) = workload {
            workload.check()?;
            let tags = workload.tag_names();
            self.node.command(
                |membership, context| membership.check_workload_tags(name, tags, context),
                now,
            )?;
        }

        let text = workload.map(sso::text_of).unwrap_or_default();
        let is_changed = self.replace_file(&sso::workload_file(name), &text, now)?;
        if !is_changed && workload.is_some() {
            return Ok(());
        }

        // A repeated removal finds the invites that the first had not heard of.
        let has_cancelled = self.node.command(
            |membership, context| membership.cancel_workload_invites(name, context),
            now,
        )?;
        if is_changed || has_cancelled {
            Ok(())
        } else {
            Err(CommandError::NoSuchWorkload(name.clone()))
        }
    }

    /// Returns whether the file had another text.
    fn replace_file(&mut self, name: &str, text: &str, now: Instant) -> Result<bool, CommandError> {
        let change = |present: &_| files::with(present, name, text);
        self.node.access_mut().change_files(change, now)
    }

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
        let own_user = self.node.users().own().map(|owner| owner.user);
        if own_user.as_ref() != Some(&user) && !self.node.membership.is_admin() {
            return Err(UserRefusal::NotOwned.into());
        }
        let admin = self.node.select(admin)?.node;
        if !self.node.members().is_admin(&admin) {
            return Err(UserRefusal::NoSuchLogin.into());
        }

        let confirmation = Confirmation {
            user,
            admin,
            machine,
        };
        if admin != self.node.identity.node() {
            return Ok(Some(UserRequest::ConfirmLogin(confirmation)));
        }
        self.confirm_here(&confirmation)?;
        Ok(None)
    }
}
