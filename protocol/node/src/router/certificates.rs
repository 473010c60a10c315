//! Connects certificates with the other components: provides its context, and carries out its
//! outputs.

use crate::{Node, Output};
use certificates::x509::DAY_S;
use certificates::{Certificates, CertificatesOutput, Context};
use component::Event;
use component::state::StateFile;
use fastpath::DropReason;
use std::time::Instant;
use wire::certificate::CertificateMessage;
use wire::control::Message;
use wire::{NodeId, ShardKey};

impl Node {
    /// Starts a round of requests, because an admin has connected, or this node's services or
    /// credential have changed.
    pub(crate) fn review_certificates(&mut self, now: Instant) {
        if let Some(certificates) = &mut self.certificates {
            certificates.restart(now);
        }
    }

    /// Renews our intermediate while we have the root key, and lets the connected members ask for
    /// their certificates.
    pub(crate) fn renew_intermediates(&mut self, now: Instant) {
        self.with_certificates(Certificates::offer_intermediates, now);
        self.review_certificates(now);
    }

    pub(crate) fn run_certificates(&mut self, now: Instant) {
        if self
            .certificates
            .as_ref()
            .is_some_and(|certificates| now >= certificates.next_round)
        {
            self.with_certificates(
                |certificates, context| certificates.handle_timeout(context, now),
                now,
            );
        }
    }

    pub(crate) fn consume_certificate(
        &mut self,
        node: NodeId,
        message: CertificateMessage,
        now: Instant,
    ) {
        let is_accepted = self.with_certificates(
            |it, context| it.handle_message(node, message, context, now),
            now,
        );
        if is_accepted == Some(false) {
            self.drops.count(DropReason::Control);
        }
    }

    /// Passes an input to certificates, and carries out its outputs.
    pub(crate) fn with_certificates<T>(
        &mut self,
        input: impl FnOnce(&mut Certificates, &Context<'_>) -> T,
        now: Instant,
    ) -> Option<T> {
        let mut certificates = self.certificates.take()?;
        let generation = self.certificates().authority_terms().generation;
        if certificates.store.discard_before(generation) {
            self.files.write_by(StateFile::Certificates, now);
        }

        let result = self.read_context(|context| input(&mut certificates, context), now);
        self.certificates = Some(certificates);
        self.route(now);
        Some(result)
    }

    pub(crate) fn read_context<T>(&self, read: impl FnOnce(&Context<'_>) -> T, now: Instant) -> T {
        read(&Context {
            members: self.members(),
            is_revoked: self.membership.is_revoked(),
            root: self.membership.root_key_for_duties(now),
            naming: &self.naming,
            peers: &self.transport.peers,
            known: self.directory.known_shard(),
            was_asked: &|name| self.directory.was_asked(name, now),
            terms: self.certificates().authority_terms(),
            today: self.today(now),
        })
    }

    pub(super) fn route_certificates(&mut self, output: CertificatesOutput, now: Instant) {
        match output {
            CertificatesOutput::Send(to, message) => {
                self.send(&to, &Message::Certificate(message), now)
            }
            CertificatesOutput::NeedSession(node) => self.need_session(node, now),
            CertificatesOutput::Signed(node, name) => self.with_membership(
                |membership, context| membership.note_certificate(node, name, context),
                now,
            ),
            CertificatesOutput::LookUp(name) => {
                if !self
                    .directory
                    .known_shard()
                    .covers(ShardKey::of_name(name.as_str()))
                {
                    self.directory_mut().find(&name, now);
                }
            }
            CertificatesOutput::Write => self.files.write_by(StateFile::Certificates, now),
            CertificatesOutput::Certified(name) => self
                .outputs
                .push_back(Output::Event(Event::Certified(name))),
        }
    }

    /// This machine's own clock, in days since 1970.
    pub(crate) fn today(&self, now: Instant) -> u32 {
        // No certificate begins after day 65535, so later days need not be told apart.
        u16::try_from(self.clock.system_s(now) / DAY_S)
            .unwrap_or(u16::MAX)
            .into()
    }
}
