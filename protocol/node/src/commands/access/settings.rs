//! The commands for the network's settings, which are files of the policy.

use super::AccessCommands;
use component::CommandError;
use membership::PROVISIONAL_OFF;
use membership::open::Settings;
use policy::dns::{Change, Value};
use policy::files::{self, BROADCAST_FILE};
use policy::sso::{self, PROVIDER_FILE, Provider, Workload};
use std::time::Instant;
use wire::Name;
use wire::policy::PolicyFiles;

impl AccessCommands<'_> {
    /// Signs and publishes a version of the policy with this change, unless it changes nothing.
    ///
    /// # Errors
    /// [`CommandError`]; the entries are unchanged.
    pub fn change_dns(&mut self, mut change: Change, now: Instant) -> Result<(), CommandError> {
        let files = self.node.access().files_to_change()?;
        let dns = self.node.access().policy().dns.clone();

        match &mut change {
            Change::Add(name, _) | Change::Replace(name, _) => {
                let is_new = |name: &Name| dns.reserved_names().all(|reserved| reserved != *name);
                if let Some(name) = name.reserved_name().filter(is_new) {
                    self.node.naming.must_be_free(&name, self.node.members())?;
                }
            }
            Change::Remove(..) => {}
            Change::Forward(_, servers) => {
                *servers = servers
                    .iter()
                    .map(|server| self.node.access().name_server(server))
                    .collect::<Result<_, _>>()?;
            }
        }

        let changed = change.apply(&files)?;
        if let Change::Add(_, Value::Cname(target)) | Change::Replace(_, Value::Cname(target)) =
            &change
        {
            self.confirm_owners(target.reserved_name().into_iter().collect(), now)?;
        }
        self.change_files(|_| changed, now).map(drop)
    }

    /// Switches broadcast on or off, for the whole network.
    ///
    /// # Errors
    /// [`CommandError`]; the setting is unchanged.
    pub fn switch_broadcast(&mut self, is_on: bool, now: Instant) -> Result<(), CommandError> {
        let text = if is_on { "on\n" } else { "" };
        self.change_files(|current| files::with(current, BROADCAST_FILE, text), now)
            .map(drop)
    }

    /// Switches provisional admission on or off, for the whole network.
    ///
    /// # Errors
    /// [`CommandError`]; the state is unchanged.
    pub fn allow_provisional(
        &mut self,
        is_allowed: bool,
        now: Instant,
    ) -> Result<(), CommandError> {
        self.node.membership.must_be_admin()?;
        if self.node.membership().allows_provisional()? == is_allowed {
            return Ok(());
        }
        let text = if is_allowed { "" } else { "yes\n" };
        let change = |current: &_| files::with(current, PROVISIONAL_OFF, text);
        self.change_files(change, now).map(drop)
    }

    /// Opens or closes an open network, or limits its public members. `None` leaves a setting as it
    /// is.
    ///
    /// # Errors
    /// [`CommandError`]; the state is unchanged.
    pub fn set_admission(
        &mut self,
        is_open: Option<bool>,
        limit: Option<u32>,
        now: Instant,
    ) -> Result<(), CommandError> {
        let current = self.node.membership().admission()?;
        self.node.membership.must_be_admin()?;
        let is_open = is_open.unwrap_or(current.is_open);
        let limit = limit.unwrap_or(current.limit);
        self.publish_settings(
            &Settings {
                is_open,
                limit,
                ..self.node.membership.settings().clone()
            },
            now,
        )
    }

    pub(crate) fn publish_settings(
        &mut self,
        settings: &Settings,
        now: Instant,
    ) -> Result<(), CommandError> {
        if settings == self.node.membership.settings() {
            return Ok(());
        }
        let change = |current: &PolicyFiles| {
            let mut files = current.clone();
            settings.write(&mut files);
            files
        };
        self.change_files(change, now).map(drop)
    }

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
        if provider.is_some() && self.node.users().login_settings().provider.is_none() {
            self.node.access.policy().must_have_rules()?;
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
            self.node.membership_mut().command(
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
        let has_cancelled = self.node.membership_mut().command(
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
        self.change_files(change, now)
    }
}
