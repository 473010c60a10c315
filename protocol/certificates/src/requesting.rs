//! Requests certificates in rounds. Each round lists what is missing or old, and asks this node
//! itself and then some peers. The pause between rounds grows while they fail.

use super::{Certificates, CertificatesOutput, Context};
use crate::limits::{
    CERTIFICATE_ISSUERS_MAX, CERTIFICATE_QUICK_ROUNDS, CERTIFICATE_REQUESTS_MAX, CERTIFICATE_RETRY,
    CERTIFICATE_RETRY_MAX,
};
use crate::store::Store;
use crate::x509::Key;
use std::collections::BTreeSet;
use std::time::Instant;
use wire::certificate::{CertificateMessage, Subject};
use wire::{Name, NodeId};

impl Certificates {
    /// Runs a round.
    pub fn handle_timeout(&mut self, context: &Context<'_>, now: Instant) {
        self.next_round = now + CERTIFICATE_RETRY_MAX;
        if context.is_revoked {
            return;
        }

        self.sign_own_issuers(context);
        self.store
            .forget_lost_names(|name| context.is_own_name(name), context.today);
        let wanted = self.wanted_names(context);
        self.wanted_since.retain(|name, _| wanted.contains(name));
        for name in wanted {
            self.wanted_since.entry(name.clone()).or_insert(now);
            self.store.saved.names.entry(name).or_default();
        }
        self.refusals.retain(|name, _| {
            name.as_ref()
                .is_none_or(|name| self.store.saved.names.contains_key(name))
        });

        // An admin can sign for itself. After that has helped, a round follows soon, which asks the
        // peers for what is still missing or short.
        if context.is_admin() {
            self.ask_self(context, now);
            if self.next_round <= now + CERTIFICATE_RETRY {
                return;
            }
        }
        let subjects = self.due_requests(context);
        if subjects.is_empty() {
            return;
        }
        self.ask_peers(&subjects, context);

        // An admin must attest a new name before it signs for it, so the backoff starts later while
        // a name has no certificate.
        let lacks_name = self.store.saved.names.values().any(Option::is_none);
        let quick_rounds = if lacks_name {
            CERTIFICATE_QUICK_ROUNDS
        } else {
            0
        };
        let factor = 2_u32.saturating_pow(self.failed_rounds.saturating_sub(quick_rounds));
        self.next_round = now + (CERTIFICATE_RETRY * factor).min(CERTIFICATE_RETRY_MAX);
        self.failed_rounds = self.failed_rounds.saturating_add(1);
    }

    /// The names that have a certificate or need one, and still belong to this node.
    pub(super) fn wanted_names(&self, context: &Context<'_>) -> BTreeSet<Name> {
        let served = context
            .naming
            .published_services()
            .filter(|service| service.is_https());
        let requested = self
            .store
            .saved
            .names
            .keys()
            .filter(|name| context.is_own_name(name));
        served
            .map(|service| &service.name)
            .chain(requested)
            .cloned()
            .collect()
    }

    /// The requests of one round.
    fn due_requests(&self, context: &Context<'_>) -> Vec<Subject> {
        let Store {
            zone, own, saved, ..
        } = &self.store;
        let mut subjects = vec![];
        if saved.authority.is_none()
            && (self.is_authority_wanted || !context.own().roles.is_public())
        {
            subjects.push(Subject::Authority);
        }
        if context.is_admin()
            && self
                .store
                .needs_intermediate(context.admin_days(), context.today)
        {
            subjects.push(Subject::Admin(Key::of_admin(own, zone).public()));
        }

        let is_due = |name: &Name| {
            self.store.needs_leaf(name, context.today) && context.check_request(name).is_ok()
        };
        let names: Vec<Name> = self
            .wanted_names(context)
            .into_iter()
            .filter(is_due)
            .collect();
        for name in self.round_robin(&names, CERTIFICATE_REQUESTS_MAX) {
            subjects.push(Subject::Name(
                name.clone(),
                Key::of_name(own, zone, name, context.today).public(),
            ));
        }

        subjects
    }

    fn ask_self(&mut self, context: &Context<'_>, now: Instant) {
        let own = context.own().node;
        let zone = self.store.zone.clone();
        for subject in self.due_requests(context) {
            if let Some(answer) = self.answer(own, &zone, &subject, context, now) {
                self.consume(own, answer, context, now);
            }
        }
    }

    fn ask_peers(&mut self, subjects: &[Subject], context: &Context<'_>) {
        self.round = self.round.wrapping_add(1);
        for subject in subjects {
            // Any peer can pass on the CA, but only admins sign.
            let issuers = if *subject == Subject::Authority {
                context.invited_peers()
            } else {
                context.connected_admins()
            };
            let request = CertificateMessage::Request {
                zone: self.store.zone.clone(),
                subject: subject.clone(),
            };
            for node in self.round_robin(&issuers, CERTIFICATE_ISSUERS_MAX) {
                self.outputs
                    .push_back(CertificatesOutput::Send(*node, Box::new(request.clone())));
            }
        }

        // Connect to admins for the next round. The CA alone justifies no session, unless a user
        // has asked for it.
        if self.is_authority_wanted || subjects != [Subject::Authority] {
            let is_absent = |node: &NodeId| {
                context
                    .peers
                    .get(node)
                    .is_some_and(|peer| !peer.is_connected())
            };
            let absent: Vec<NodeId> = context.members.admins().filter(is_absent).collect();
            for admin in self.round_robin(&absent, CERTIFICATE_ISSUERS_MAX) {
                self.outputs
                    .push_back(CertificatesOutput::NeedSession(*admin));
            }
        }
    }

    /// At most `count` items. Each round continues where the previous one has stopped.
    fn round_robin<'a, T>(
        &self,
        items: &'a [T],
        count: usize,
    ) -> impl Iterator<Item = &'a T> + use<'a, T> {
        let first = self.round.wrapping_mul(count) % items.len().max(1);
        items
            .iter()
            .cycle()
            .skip(first)
            .take(count.min(items.len()))
    }
}
