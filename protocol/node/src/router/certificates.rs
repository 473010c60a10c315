//! Passes inputs to certificates, and carries out their outputs.

use crate::{Node, Output};
use certificates::{Certificates, CertificatesOutput};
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
            .is_some_and(|certificates| now >= certificates.deadline())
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
}
