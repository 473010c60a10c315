//! The evaluator. The filter, the HTTPS proxy, SSH, exits, explanations, expectations and previews
//! all get their rows from [`Table::evaluate`], so they cannot disagree. Nothing here allocates,
//! except for the functions that return sets.

use ipnet::IpNet;
use wire::{Name, NodeId};

use crate::table::Row;
use crate::{Party, Ports, Question, Relation, Table, Traffic};

impl Table {
    /// The rows that apply from one party to another, if the two are related in this way.
    ///
    /// `service` is the HTTPS service that the client names. Such services share a port, which a
    /// rule for any of them opens for packets. The proxy then ignores the rules for the others.
    pub(crate) fn evaluate<'a>(
        &'a self,
        (from, to): (usize, usize),
        relation: Relation,
        service: Option<&'a Name>,
    ) -> impl Iterator<Item = &'a Row> {
        let applies = move |row: &&Row| {
            let is_for_other = row.service().zip(service).is_some_and(|(a, b)| a != b);
            !is_for_other && (!row.needs_same_owner || relation == Relation::SameOwner)
        };
        let rows = self.as_source[from].intersection(&self.as_destination[to]);
        rows.map(|row| &self.rows[row]).filter(applies)
    }

    /// The rows for the packets and logins from one party to another.
    pub(crate) fn rows(&self, from: usize, to: usize) -> impl Iterator<Item = &Row> {
        self.evaluate((from, to), self.owners.relation(from, to), None)
    }

    /// The rows that bear on a question.
    pub(crate) fn rows_for<'a>(&'a self, question: &'a Question) -> impl Iterator<Item = &'a Row> {
        let Question { from, to, .. } = *question;
        let service = question.target.service.as_ref();
        self.evaluate((from, to), self.owners.relation(from, to), service)
    }

    /// Whether one party may send this traffic to another.
    #[must_use]
    pub fn allows(&self, from: usize, to: usize, traffic: Traffic) -> bool {
        self.rows(from, to).any(|row| row.ports.contains(traffic))
    }

    /// Like [`Table::allows`], without the traffic that no rule names, such as DNS at an exit.
    pub(crate) fn allows_explicitly(&self, from: usize, to: usize, traffic: Traffic) -> bool {
        self.rows(from, to)
            .any(|row| !row.is_implied && row.ports.contains(traffic))
    }

    /// Like [`Table::allows`], for a request to the HTTPS service with this name.
    pub(crate) fn allows_service(
        &self,
        from: usize,
        to: usize,
        traffic: Traffic,
        name: &Name,
    ) -> bool {
        self.evaluate((from, to), self.owners.relation(from, to), Some(name))
            .any(|row| row.ports.contains(traffic))
    }

    /// Whether a rule allows one party to send everything to another.
    #[must_use]
    pub fn allows_all(&self, from: usize, to: usize) -> bool {
        self.rows(from, to).any(|row| row.ports.is_all())
    }

    /// Whether a rule lets a node send anything to any part of a subnet.
    #[must_use]
    pub fn allows_subnet(&self, node: NodeId, subnet: &IpNet) -> bool {
        let is_part = |it: &Party| matches!(it, Party::Subnet(part) if subnet.contains(part));
        let mut parts = (0..self.parties.len()).filter(|it| is_part(&self.parties[*it]));
        let from = self.position_of(node);
        from.is_some_and(|from| parts.any(|to| self.rows(from, to).next().is_some()))
    }

    /// Whether a rule lets a node send anything to the internet behind an exit.
    #[must_use]
    pub fn allows_exit(&self, node: NodeId, exit: NodeId) -> bool {
        let pair = self.position_of(node).zip(self.internet_behind(exit));
        pair.is_some_and(|(from, to)| self.rows(from, to).next().is_some())
    }

    /// Whether the traffic in a question is allowed.
    #[must_use]
    pub fn is_allowed(&self, question: &Question) -> bool {
        let open = self.open_ports(question);
        let has_enough = match &question.target.ports {
            Some(asked) => asked.without(&open).is_empty(),
            None => !open.is_empty(),
        };
        has_enough || question.from == question.to
    }

    /// All traffic that is allowed between the parties of a question.
    pub(crate) fn open_ports(&self, question: &Question) -> Ports {
        let rows = self.rows_for(question);
        rows.map(|row| row.ports.clone()).collect()
    }
}
