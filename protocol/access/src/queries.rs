//! The public queries for the policy that applies.

use crate::enforcement::inventory;
use crate::{Access, PolicyView};
use component::CommandError;
use fastpath::VwireEnd;
use ipnet::IpNet;
use membership::MembershipQueries;
use naming::Naming;
use overlay::Peers;
use policy::{Inventory, Prospects, Table, Traffic, files};
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Instant;
use wire::user::Owner;
use wire::{Name, NodeId};

#[derive(Clone, Copy)]
pub struct AccessQueries<'a> {
    pub(crate) access: &'a Access,
    pub(crate) membership: MembershipQueries<'a>,
    pub(crate) naming: &'a Naming,
    pub(crate) peers: &'a Peers,
}

impl Access {
    #[must_use]
    pub fn queries<'a>(
        &'a self,
        membership: MembershipQueries<'a>,
        naming: &'a Naming,
        peers: &'a Peers,
    ) -> AccessQueries<'a> {
        AccessQueries {
            access: self,
            membership,
            naming,
            peers,
        }
    }
}

impl<'a> AccessQueries<'a> {
    /// The access policy.
    #[must_use]
    pub fn policy(self) -> &'a PolicyView {
        self.access.policy()
    }

    /// Whether the policy allows this machine nothing in an approved subnet.
    #[must_use]
    pub fn denies_subnet(self, subnet: &IpNet) -> bool {
        let table = self.access.table();
        table.is_some_and(|it| !it.allows_subnet(self.membership.members().own_id(), subnet))
    }

    /// Whether the policy is known to deny this machine some traffic to an address in the mesh.
    #[must_use]
    pub fn denies(self, address: IpAddr, traffic: Traffic) -> bool {
        let denies = |table: &Arc<Table>| {
            let from = table.position_of(self.membership.members().own_id())?;
            let to = table.party_at(address, None).filter(|to| *to != from)?;
            // Rego documents are evaluated only for machines with a session.
            let machine = table.inventory().machines.get(to);
            let is_pending = machine.is_some_and(|it| self.access.rego.is_pending(&it.node));
            Some(!is_pending && !table.allows(from, to, traffic))
        };
        self.access.table().and_then(denies) == Some(true)
    }

    /// The tags of a node or a guest.
    pub fn tags_of(self, selector: &str) -> Result<Vec<Name>, CommandError> {
        if !self.membership.is_guest(selector) {
            return Ok(self.membership.select_claims(selector)?.tags);
        }
        let guest = self.membership.select_guest(selector)?;
        let files = self.policy().signed.clone().unwrap_or_default();
        Ok(files::guest_tags(&files, &guest.name, &guest.addresses()))
    }

    /// The machines and subnets that rules can name; [`crate::add_service`] adds services.
    #[must_use]
    pub fn inventory(self) -> Inventory {
        let files = self.policy().files.clone().unwrap_or_default();
        inventory(
            self.membership.members(),
            self.naming,
            &files,
            self.membership.clock().last_set_s(),
        )
    }

    /// The names that machines can get later.
    #[must_use]
    pub fn prospects(self, now: Instant) -> Prospects {
        let users = self.membership.ledger().verdict().users.iter();
        let users = users.map(|(name, user)| Owner {
            user: name.clone(),
            groups: user.groups.iter().cloned().collect(),
            is_approved: user.is_approved,
        });

        let sso = policy::sso::Settings::read(&self.policy().files.clone().unwrap_or_default());
        let mapped = sso.provider.iter().flat_map(|provider| &provider.groups);
        let invites = self.membership.invites(now).into_iter();
        let invites = invites.filter(|invite| invite.state.may_admit());
        let of_workloads = sso.workloads.values().flat_map(|it| it.tag_names());
        Prospects {
            users: users.collect(),
            groups: mapped.filter_map(|(_, group)| group.parse().ok()).collect(),
            tags: invites
                .flat_map(|it| it.terms.tags)
                .chain(of_workloads)
                .collect(),
        }
    }

    /// The compiled policy, for [`Table::grants`]. It changes only with an
    /// `Output::Publish` or `Output::Zone`. In a network without a policy, each
    /// call before `AccessCommands::keep_policy_table` may compile a table with the default grants.
    #[must_use]
    pub fn policy_table(self) -> Arc<Table> {
        let compile = || {
            Arc::new(Table::compile(
                self.policy().document.clone(),
                self.inventory(),
                &[],
            ))
        };
        self.access.table().cloned().unwrap_or_else(compile)
    }

    /// Whether the policy grants this machine a login anywhere. `None` while the node lacks it.
    #[must_use]
    pub fn has_ssh_grant(self) -> Option<bool> {
        let own = self.membership.members().own_id();
        self.policy().files.as_ref()?;
        Some(self.policy().document.grants_logins() && self.policy_table().grants_login_to(own))
    }

    /// Whether the access policy allows a wire. `None` while the policy, the peer's credential or
    /// an answer of a Rego document is missing. The error is a sentence for the user.
    #[must_use]
    pub fn check_vwire(self, end: &VwireEnd, service: &str) -> Option<Result<(), String>> {
        let own = self.membership.members().own_id();
        let (client, endpoint) = if end.address.is_endpoint() {
            (end.peer, own)
        } else {
            (own, end.peer)
        };
        let mut verdict = Some(Ok(()));
        for (node, action) in [(client, "wire"), (endpoint, "offer")] {
            match self.is_granted(node, action, service) {
                Some(true) => {}
                Some(false) => {
                    let name = self.membership.name_of(&node);
                    return Some(Err(format!(
                        "the access policy does not grant {action}:{service} to {name}: add a \
                         rule with `hopmesh policy edit`"
                    )));
                }
                None => verdict = None,
            }
        }
        verdict
    }

    /// Whether any user of a node has a grant. The program that opens wires distinguishes the
    /// users.
    fn is_granted(self, node: NodeId, action: &str, service: &str) -> Option<bool> {
        let files = self.policy().files.as_ref()?;
        if self.policy().document.allows_all() {
            return Some(true);
        }
        self.membership.members().credentials(&node)?;
        let table = self.access.table()?;
        let Some(at) = table.position_of(node) else {
            return Some(false);
        };
        let is_granted = table
            .grants(at)
            .iter()
            .any(|grant| grant.allows(action, service, grant.uid));
        (is_granted || table.has_rego_grants(at) || !files::may_grant(files)).then_some(is_granted)
    }
}
