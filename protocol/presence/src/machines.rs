//! Describes all nodes and guests to people, and reports this machine's system to the network.

use crate::{Presence, PresenceCommands, PresenceQueries};
use component::CommandError;
use naming::tags_or_owner;
use registry::ZoneGuest;
use std::collections::BTreeMap;
use std::net::Ipv6Addr;
use std::time::Instant;
use wire::record::{Content, Key, MachineReport};
use wire::{Claims, Kind, Name, NodeId, Revision};

/// A node or a guest.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MachineView {
    pub name: Name,
    /// Its IPv6 mesh address, which identifies it.
    pub ipv6: Ipv6Addr,
    pub tags: Vec<Name>,
    /// The user to whom it was given.
    pub user: Option<Name>,
    /// Whether it is blocked, because that user is suspended or removed.
    pub is_suspended: bool,
    /// Whether it is online.
    pub presence: Presence,
    pub details: MachineDetails,
}

/// The details that only nodes have, or only guests.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum MachineDetails {
    /// A member.
    Node {
        claims: Box<Claims>,
        /// The admin that has admitted it; `None` if the root key has.
        signer: Option<Name>,
        /// Its system and version. Public members do not report them.
        report: Option<MachineReport>,
        /// Whether it has proved that it holds the network's root key.
        has_root_key: bool,
        /// The highest protocol revision that it supports; `None` if unknown.
        revision: Option<Revision>,
        /// The guests that it hosts.
        guests: Vec<Name>,
    },
    /// A WireGuard client.
    Guest(ZoneGuest),
}

impl PresenceCommands<'_> {
    /// Sets the system and version that this machine reports to the network.
    pub fn handle_machine_report(&mut self, report: MachineReport) {
        self.sightings.machine_report = Some(report);
        self.report_machine();
    }

    /// Publishes our report if it has changed.
    pub fn report_machine(&mut self) {
        let node = self.view.membership.members().own_id();
        let is_invited = self
            .view
            .membership
            .members()
            .credentials(&node)
            .is_some_and(|claims| !claims.roles.is_public());
        if !is_invited {
            return;
        }
        let Some(report) = self.sightings.machine_report.clone() else {
            return;
        };

        let content = Content::MachineReport {
            node,
            report,
            has_root_key: self.view.membership.members().network().root.is_some(),
        };
        if self.queries().held_machine_report(node).as_ref() != Some(&content) {
            self.sightings
                .publish(content, Key::only(Kind::MachineReport, node));
        }
    }
}

impl PresenceQueries<'_> {
    /// All members, including this one and the suspended ones, and all guests, ordered by name.
    #[must_use]
    pub fn machines(self, now: Instant) -> Vec<MachineView> {
        let members = self.view.membership.members();
        let suspended = members.suspended().filter(|it| it.node != members.own_id());
        self.machines_among(members.iter().chain(suspended), now)
    }

    /// One machine; see [`PresenceQueries::select_machine`].
    ///
    /// # Errors
    /// [`CommandError`] if no machine matches, or several do.
    pub fn machine(
        self,
        selector: &str,
        now: Instant,
    ) -> Result<Option<MachineView>, CommandError> {
        let ipv6 = self.select_machine(selector)?;
        let claims = self.view.membership.select_even_suspended(selector);
        let mut views = self.machines_among(claims.iter(), now).into_iter();
        Ok(views.find(|view| view.ipv6 == ipv6))
    }

    /// These members and all guests, ordered by name.
    fn machines_among<'a>(
        self,
        members: impl Iterator<Item = &'a Claims>,
        now: Instant,
    ) -> Vec<MachineView> {
        let members: Vec<&Claims> = members.collect();
        let presence = self.presence_of(members.iter().map(|claims| claims.node), now);
        let presence_at = |ipv6| presence.get(&ipv6).copied().unwrap_or_default();
        let all = self.view.membership.members();

        let mut machines = vec![];
        let mut hosted = BTreeMap::<NodeId, Vec<Name>>::new();
        let files = self.view.access.policy().files.clone().unwrap_or_default();
        // Guests come first, because the view of each node lists those that it hosts.
        for guest in self.view.naming.guests() {
            hosted
                .entry(guest.host)
                .or_default()
                .push(guest.name.clone());
            let device = all.device_of_guest(&guest.host, guest.key);
            let ownership = device.and_then(|it| all.ledger().ownership(&it));
            machines.push(MachineView {
                name: guest.name.clone(),
                ipv6: guest.v6,
                tags: tags_or_owner(&guest, all, &files).0,
                user: ownership.map(|it| it.user.clone()),
                is_suspended: all.is_guest_suspended(&guest.host, guest.key),
                presence: presence_at(guest.v6),
                details: MachineDetails::Guest(guest),
            });
        }

        for claims in members {
            let guests = hosted.remove(&claims.node).unwrap_or_default();
            machines.push(MachineView {
                name: claims.name.clone(),
                ipv6: claims.ipv6(),
                tags: claims.tags.clone(),
                user: all.ownership_of(&claims.node).map(|it| it.user),
                is_suspended: all.is_suspended(&claims.node),
                presence: presence_at(claims.ipv6()),
                details: self.node_details(claims, guests, now),
            });
        }

        machines.sort_by(|a, b| a.name.cmp(&b.name));
        machines
    }

    /// The IPv6 mesh address of a node or guest; see `MembershipQueries::select` and
    /// `MembershipQueries::select_guest`.
    ///
    /// # Errors
    /// [`CommandError`] if no machine matches, or several do.
    pub fn select_machine(self, selector: &str) -> Result<Ipv6Addr, CommandError> {
        match self.view.membership.select_even_suspended(selector) {
            Err(CommandError::IsGuest(..)) => Ok(self.view.membership.select_guest(selector)?.v6),
            claims => Ok(claims?.ipv6()),
        }
    }

    /// The system and version that a member reports. Public members report none.
    #[must_use]
    pub fn machine_report_of(self, node: NodeId) -> Option<MachineReport> {
        if node == self.view.membership.members().own_id() {
            return self.sightings.machine_report.clone();
        }
        let Content::MachineReport { report, .. } = self.held_machine_report(node)? else {
            return None;
        };
        Some(report)
    }

    fn node_details(self, claims: &Claims, guests: Vec<Name>, now: Instant) -> MachineDetails {
        let node = claims.node;
        let signer = self.view.membership.members().admitter_of(&node);
        let revision = self.view.access.machine_policy(claims).revision;
        let mut claims = Box::new(claims.clone());
        claims
            .former_name
            .take_if(|former| self.view.membership.clock().system_s(now) >= former.until_s);
        MachineDetails::Node {
            claims,
            signer: signer.map(|admin| self.view.membership.name_of(&admin)),
            report: self.machine_report_of(node),
            has_root_key: self.view.membership.holds_root_key(&node),
            revision,
            guests,
        }
    }

    fn held_machine_report(self, node: NodeId) -> Option<Content> {
        self.view
            .membership
            .registry()
            .get(&Key::only(Kind::MachineReport, node))?
            .content(&self.view.membership.members().id())
            .ok()
    }
}
