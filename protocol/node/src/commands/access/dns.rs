//! Admins' changes of DNS entries, which are files of the policy.

use crate::commands::access::{AccessCommands, AccessQueries};
use component::CommandError;
use policy::dns::{Change, DnsError, Server, Value};
use std::time::Instant;
use wire::Name;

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
}

impl AccessQueries<'_> {
    /// Checks that a server is in the mesh. A machine is stored by its name, which stays when its
    /// address or keys change.
    fn name_server(self, server: &Server) -> Result<Server, CommandError> {
        if let Server::Address(address) = server
            && !self.node.members().is_inside(*address)
        {
            let is_approved = self
                .node
                .members()
                .routers()
                .keys()
                .any(|subnet| subnet.contains(address));
            return if is_approved {
                Ok(server.clone())
            } else {
                Err(DnsError::OutsideMesh(*address).into())
            };
        }

        let claims = self
            .node
            .membership
            .select_claims(&server.to_string(), &self.node.naming)?;
        if claims.roles.is_public() {
            return Err(CommandError::Public(claims.name));
        }
        Ok(Server::Machine(claims.name))
    }
}
