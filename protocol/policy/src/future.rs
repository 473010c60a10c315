//! Machines that do not exist yet.
//!
//! Rules only allow, so a machine with more tags or groups never has less access. A *stand-in* has
//! nothing but what one selector needs. Whatever it may do, every machine of that selector may do,
//! and it gets whatever a rule gives to that selector.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use ipnet::IpNet;
use wire::packet::protocol::TCP;
use wire::user::Owner;
use wire::{Name, NodeId};

use crate::document::Section;
use crate::selector::{Destination, Selector};
use crate::ssh::Account;
use crate::{Document, Inventory, Machine, Party, ServicePort, Table, Traffic};

/// The names that a machine can get, although none may have them now.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Prospects {
    /// All users, with their groups.
    pub users: Vec<Owner>,
    /// The groups that single sign-on assigns.
    pub groups: BTreeSet<Name>,
    /// The tags of open invites and of workloads.
    pub tags: BTreeSet<Name>,
}

/// The selector for which each imaginary party stands.
pub(crate) type StandIns = BTreeMap<Party, Selector>;

impl Table {
    /// The same document, with stand-ins for [`Table::check`]. A name that nothing knows gets none.
    #[must_use]
    pub fn for_proof(&self, prospects: &Prospects) -> Self {
        let mut future = Future::new(self, prospects);
        if self.document.expectations().next().is_some() {
            let selectors = self.document.sections.iter().flat_map(Section::selectors);
            let users = future.distinct_users();
            for selector in selectors.chain(&users) {
                future.add_if_known(selector);
            }
            future.add_guests();
        }
        future.compile(self.document.clone(), &[])
    }

    /// Two tables for [`crate::compare`]. They have stand-ins for the names in new
    /// statements that would otherwise concern no pair of parties.
    #[must_use]
    pub fn for_preview(
        [before, after]: [Arc<Document>; 2],
        inventory: Inventory,
        prospects: &Prospects,
    ) -> [Self; 2] {
        let prefixes = Vec::from_iter(before.prefixes().chain(after.prefixes()));
        let present = Self::compile(after.clone(), inventory, &prefixes);

        let [old, new] =
            [&before, &after].map(|it| BTreeSet::from_iter(it.rules().flat_map(Section::pairs)));
        let mut future = Future::new(&present, prospects);
        for (from, to) in new.difference(&old) {
            let ends = [*from, &to.selector];
            let [sources, destinations] = ends.map(|it| present.matching(it));
            let is_alone = sources.len() == 1 && sources == destinations;
            for selector in ends
                .into_iter()
                .filter(|it| is_alone || present.matching(it).is_empty())
            {
                future.add_once(selector.without_account());
            }
        }
        [before.clone(), after].map(|document| future.compile(document, &prefixes))
    }

    /// The same document, with stand-ins for the ends of a question that has no pair of parties.
    #[must_use]
    pub fn for_question(self, ends: [&str; 2], prospects: &Prospects) -> Self {
        let mut future = Future::new(&self, prospects);
        let parties = ends.map(|end| {
            let found = self.find(end, None).unwrap_or_default();
            BTreeSet::from_iter(found.into_iter().map(|(_, party)| party))
        });
        let is_alone = parties[0].len() == 1 && parties[0] == parties[1];
        let lacking = ends
            .into_iter()
            .zip(&parties)
            .filter(|(_, it)| is_alone || it.is_empty());
        for (end, _) in lacking {
            if let Ok(destination) = Destination::of_question(end) {
                future.add_if_known(&destination.selector);
            }
        }
        if future.stand_ins.is_empty() {
            return self;
        }
        future.compile(self.document.clone(), &[])
    }

    /// The selector for which a party stands, if it is imaginary.
    pub(crate) fn stands_for(&self, party: usize) -> Option<&Selector> {
        self.stand_ins.get(&self.parties[party])
    }
}

/// An inventory that grows by stand-ins.
struct Future<'a> {
    present: &'a Table,
    prospects: &'a Prospects,
    users: BTreeMap<&'a Name, &'a Owner>,
    in_rules: BTreeSet<&'a Selector>,
    inventory: Inventory,
    stand_ins: StandIns,
    added: BTreeSet<Selector>,
}

impl<'a> Future<'a> {
    fn new(present: &'a Table, prospects: &'a Prospects) -> Self {
        let in_rules = present.document.rules().flat_map(Section::selectors);
        Self {
            present,
            prospects,
            users: prospects.users.iter().map(|it| (&it.user, it)).collect(),
            in_rules: in_rules.map(Selector::without_account).collect(),
            inventory: present.inventory.clone(),
            stand_ins: StandIns::new(),
            added: BTreeSet::new(),
        }
    }

    /// One user for each set of groups, and each user whose name is that of an account. Rules treat
    /// the others like one of these, unless they name them.
    fn distinct_users(&self) -> Vec<Selector> {
        let sections = self.present.document.sections.iter();
        let destinations = sections.flat_map(|section| &section.to);
        let accounts = BTreeSet::from_iter(destinations.filter_map(|to| to.account.as_ref()));

        let mut distinct = BTreeMap::new();
        for Owner { user, groups, .. } in &self.prospects.users {
            let is_account = accounts.contains(&Account::Named(user.to_string()));
            let key = (groups, is_account.then_some(user));
            distinct.entry(key).or_insert(user);
        }
        let selector = |user: &Name| Selector::User(Some(user.clone()));
        distinct.into_values().map(selector).collect()
    }

    fn add_if_known(&mut self, selector: &Selector) {
        let selector = selector.without_account();
        if !self.added.contains(selector) && self.is_known(selector) {
            self.add_once(selector);
        }
    }

    fn add_once(&mut self, selector: &Selector) {
        if self.added.insert(selector.clone()) {
            self.add(selector);
        }
    }

    /// Whether anything but an expectation uses the name in a selector.
    fn is_known(&self, selector: &Selector) -> bool {
        let is_used =
            |it: &Selector| self.in_rules.contains(it) || !self.present.matching(it).is_empty();
        is_used(selector)
            || match selector {
                Selector::Tag(tag) => self.prospects.tags.contains(tag),
                Selector::User(Some(user)) => self.users.contains_key(user),
                Selector::Group(group) => {
                    self.prospects.groups.contains(group)
                        || self.users.values().any(|it| it.groups.contains(group))
                }
                Selector::Exit(Some(node))
                | Selector::Guest {
                    name: None,
                    host: Some(node),
                } => is_used(&Selector::Node(Some(node.clone()))),
                Selector::Net(prefix) => self.in_rules.iter().any(|it| {
                    matches!(it, Selector::Net(other) if other.contains(prefix) || prefix.contains(other))
                }),
                Selector::Node(name) | Selector::Service(name) | Selector::Guest { name, .. } => {
                    name.is_none()
                }
                Selector::Everyone | Selector::User(None) | Selector::Exit(None) => true,
                Selector::Work(_)
                | Selector::SameOwner
                | Selector::Resource(_)
                | Selector::Account(..) => false,
            }
    }

    /// A selector that new machines can match always gets stand-ins: two, because rules also apply
    /// among them. A selector for one thing gets one only while that is missing.
    fn add(&mut self, selector: &Selector) {
        let is_missing = self.present.matching(selector).is_empty();
        match selector {
            Selector::Everyone | Selector::Node(None) => self.add_twice(selector, |_| {}),
            Selector::Tag(tag) => self.add_twice(selector, |it| it.tags = vec![tag.clone()]),
            Selector::User(Some(name)) => {
                let known = self.users.get(name).copied().cloned();
                let owner = known.unwrap_or_else(|| new_user(name.clone(), None));
                self.add_twice(selector, |it| it.owner = Some(owner.clone()));
            }
            Selector::User(None) => self.add_users(selector, None),
            Selector::Group(group) => self.add_users(selector, Some(group)),
            Selector::Guest { name: None, host } => self.add_twice(selector, |it| {
                it.host = Some(host.as_ref().unwrap_or(&it.name).clone());
            }),
            Selector::Work(_) => self.add_twice(selector, |it| it.host = Some(it.name.clone())),

            _ if !is_missing => {}
            Selector::Node(Some(name)) => self.add_machine(selector, |it| it.name = name.clone()),
            Selector::Guest {
                name: Some(name),
                host,
            } => self.add_machine(selector, |it| {
                it.name = name.clone();
                it.host.clone_from(host);
            }),
            Selector::Exit(_) => {
                let exit = Party::Internet(self.inventory.machines.len());
                self.stand_ins.insert(exit, selector.clone());
                self.add_machine(selector, |it| it.is_exit = true);
            }
            Selector::Service(name) => self.add_service(selector, name.as_ref()),
            Selector::Net(prefix) => {
                self.inventory.subnets.push(*prefix);
                self.stand_ins
                    .insert(Party::Subnet(*prefix), selector.clone());
            }
            Selector::SameOwner | Selector::Resource(_) | Selector::Account(..) => {}
        }
    }

    fn add_users(&mut self, selector: &Selector, group: Option<&Name>) {
        for _ in 0..2 {
            let owner = new_user(self.unused_name(), group);
            self.add_twice(selector, |it| it.owner = Some(owner.clone()));
        }
    }

    /// A guest can have a user or a tag too, and rules for `guest:*` then match it.
    fn add_guests(&mut self) {
        let traits = |(party, selector): (&Party, &Selector)| {
            let Party::Machine(at) = party else {
                return None;
            };
            let Machine { owner, tags, .. } = &self.inventory.machines[*at];
            (owner.is_some() || !tags.is_empty())
                .then(|| (selector.clone(), owner.clone(), tags.clone()))
        };
        for (selector, owner, tags) in BTreeSet::from_iter(self.stand_ins.iter().filter_map(traits))
        {
            self.add_machine(&selector, |it| {
                it.host = Some(it.name.clone());
                it.owner = owner;
                it.tags = tags;
            });
        }
    }

    /// The service gets the ports that the document gives it, or else one that no list includes.
    fn add_service(&mut self, selector: &Selector, name: Option<&Name>) {
        let sections = self.present.document.sections.iter();
        let named = sections.flat_map(|section| &section.to);
        let named = named.filter(|to| to.selector == *selector);
        let mut ports = BTreeSet::from_iter(named.filter_map(|to| to.ports.as_ref()?.first()));
        if ports.is_empty() {
            ports.insert(Traffic::new(TCP, 0));
        }

        let name = name.cloned().unwrap_or_else(|| self.unused_name());
        let node = self.unused_id();
        self.add_machine(selector, |_| {});
        let instance = |traffic| ServicePort {
            node,
            guest: None,
            name: name.clone(),
            traffic,
            is_https: false,
        };
        let instances = ports.into_iter().map(instance);
        self.inventory.services.extend(instances);
    }

    fn add_twice(&mut self, selector: &Selector, describe: impl Fn(&mut Machine)) {
        self.add_machine(selector, &describe);
        self.add_machine(selector, &describe);
    }

    fn add_machine(&mut self, selector: &Selector, describe: impl FnOnce(&mut Machine)) {
        let mut machine = Machine {
            name: self.unused_name(),
            host: None,
            node: self.unused_id(),
            former_name: None,
            tags: vec![],
            owner: None,
            addresses: vec![],
            is_exit: false,
            is_admin: false,
            is_provisional: false,
        };
        describe(&mut machine);

        let party = Party::Machine(self.inventory.machines.len());
        self.stand_ins.insert(party, selector.clone());
        self.inventory.machines.push(machine);
    }

    fn unused_name(&self) -> Name {
        let name = format!("hopmesh-stand-in-x{}", self.inventory.machines.len());
        name.parse().expect("letters, digits and hyphens are valid")
    }

    fn unused_id(&self) -> NodeId {
        let mut id = [0; 32];
        id[..8].copy_from_slice(&(self.inventory.machines.len() as u64).to_be_bytes());
        NodeId(id)
    }

    fn compile(&self, document: Arc<Document>, prefixes: &[IpNet]) -> Table {
        // Other prefixes divide an imaginary subnet, and those parts are imaginary too.
        let mut stand_ins = self.stand_ins.clone();
        let all = document.prefixes().chain(prefixes.iter().copied());
        for party in self.inventory.parties(all) {
            if let Party::Subnet(prefix) = party
                && self.present.parties.binary_search(&party).is_err()
            {
                stand_ins.insert(party, Selector::Net(prefix));
            }
        }
        Table::compile_with(document, self.inventory.clone(), prefixes, stand_ins)
    }
}

fn new_user(user: Name, group: Option<&Name>) -> Owner {
    Owner {
        user,
        groups: group.into_iter().cloned().collect(),
        is_approved: true,
    }
}
