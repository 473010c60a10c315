//! The public functions for HTTPS certificates. Connects `certificates` with the other components.

use super::certificates::{
    Certificate, CertificateError, Certificates, CertificatesOutput, Context, SavedCertificates,
};
use super::{Event, Node, Output};
use crate::drops::DropReason;
use crate::state::StateFile;
use crate::x509::DAY_S;
use std::time::Instant;
use wire::certificate::CertificateMessage;
use wire::control::Message;
use wire::{Name, NodeId, ShardKey};

impl Node {
    /// Starts to request and issue certificates for the zone `NETWORK.suffix`. Before this call, the Node ignores all
    /// messages about them.
    pub fn start_certificates(&mut self, suffix: &str, saved: SavedCertificates, now: Instant) {
        let zone = format!("{}.{}", self.members().network.name, suffix.trim_end_matches('.'));
        let root = *self.members().own().root();
        let own = self.identity.signing.clone();
        self.certificates = Some(Certificates::new(zone.to_ascii_lowercase(), saved, root, own, now));
    }

    /// Applies a changed suffix. The certificates for the former zone are dropped.
    pub fn handle_suffix(&mut self, suffix: &str, now: Instant) {
        if let Some(certificates) = &self.certificates {
            self.start_certificates(suffix, certificates.store.saved.clone(), now);
        }
    }

    /// The zone of the certificates, such as `home.internal`; empty before [`Node::start_certificates`].
    #[must_use]
    pub fn certificate_zone(&self) -> &str {
        self.certificates.as_ref().map_or("", |certificates| &certificates.store.zone)
    }

    /// Checks whether admins issue certificates to this node at all.
    ///
    /// # Errors
    /// [`CertificateError::NotAdmitted`].
    pub fn may_have_certificates(&self) -> Result<(), CertificateError> {
        if self.claims().roles.is_public() { Err(CertificateError::NotAdmitted) } else { Ok(()) }
    }

    /// Requests the certificate of this node's name or of one of its services, and renews it for as long as the node
    /// has that name. [`Event::Certified`] reports each new certificate. HTTPS services need no request.
    ///
    /// # Errors
    /// If this node cannot have a certificate for the name.
    pub fn request_certificate(&mut self, name: &Name, now: Instant) -> Result<(), CertificateError> {
        let requested = self.with_certificates(|it, context| it.request(name, context, now), now);
        requested.unwrap_or(Err(CertificateError::Unanswered))
    }

    /// Requests the CA's certificate, and connects to admins if necessary.
    pub fn request_authority(&mut self, now: Instant) {
        self.with_certificates(|certificates, _| certificates.request_authority(now), now);
    }

    /// The latest certificate of a name. It may have expired, or this machine's clock may be wrong.
    #[must_use]
    pub fn latest_certificate(&self, name: &Name) -> Option<Certificate> {
        self.certificates.as_ref()?.store.certificate(name)
    }

    /// The certificate of a name, if it is valid.
    ///
    /// # Errors
    /// The reason why there is none.
    pub fn certificate(&self, name: &Name, now: Instant) -> Result<Certificate, CertificateError> {
        let certificates = self.certificates.as_ref().ok_or(CertificateError::Unanswered)?;
        let store = &certificates.store;
        let valid = store.certificate(name).filter(|_| store.is_valid(name, self.today(now)));
        valid.ok_or_else(|| self.read_context(|context| certificates.why_missing(Some(name), context), now))
    }

    /// The CA's certificate in DER. The root key has signed it, and it permits only [`Node::certificate_zone`].
    ///
    /// # Errors
    /// The reason why this node does not have it.
    pub fn authority(&self, now: Instant) -> Result<Vec<u8>, CertificateError> {
        let certificates = self.certificates.as_ref().ok_or(CertificateError::Unanswered)?;
        let reason = || self.read_context(|context| certificates.why_missing(None, context), now);
        certificates.store.authority().ok_or_else(reason)
    }

    /// One sentence for each certificate that is missing or expires soon.
    #[must_use]
    pub fn certificate_problems(&self, now: Instant) -> Vec<String> {
        let Some(certificates) = &self.certificates else { return vec![] };
        self.read_context(|context| certificates.problems(context), now)
    }

    /// Starts a round of requests, because an admin has connected, or this node's services or credential have changed.
    pub(super) fn review_certificates(&mut self, now: Instant) {
        if let Some(certificates) = &mut self.certificates {
            certificates.restart(now);
        }
    }

    pub(super) fn run_certificates(&mut self, now: Instant) {
        if self.certificates.as_ref().is_some_and(|certificates| now >= certificates.next_round) {
            self.with_certificates(|certificates, context| certificates.handle_timeout(context, now), now);
        }
    }

    pub(super) fn consume_certificate(&mut self, node: NodeId, message: CertificateMessage, now: Instant) {
        let is_accepted =
            self.with_certificates(|it, context| it.handle_message(node, message, context, now), now);
        if is_accepted == Some(false) {
            self.drops.count(DropReason::Control);
        }
    }

    /// Passes an input to certificates, and carries out its outputs.
    fn with_certificates<T>(
        &mut self,
        input: impl FnOnce(&mut Certificates, &Context<'_>) -> T,
        now: Instant,
    ) -> Option<T> {
        let mut certificates = self.certificates.take()?;
        let result = self.read_context(|context| input(&mut certificates, context), now);
        let outputs = std::mem::take(&mut certificates.outputs);
        self.certificates = Some(certificates);
        for output in outputs {
            self.route_certificates(output, now);
        }
        Some(result)
    }

    fn read_context<T>(&self, read: impl FnOnce(&Context<'_>) -> T, now: Instant) -> T {
        read(&Context {
            members: self.members(),
            is_revoked: self.membership.is_revoked(),
            naming: &self.naming,
            peers: &self.transport.peers,
            known: self.directory.known_part(),
            was_asked: &|name| self.directory.was_asked(name, now),
            today: self.today(now),
        })
    }

    fn route_certificates(&mut self, output: CertificatesOutput, now: Instant) {
        match output {
            CertificatesOutput::Send(to, message) => self.send(&to, &Message::Certificate(message), now),
            CertificatesOutput::NeedSession(node) => self.transport.peers.need_session(&node, now),
            CertificatesOutput::Signed(node, name) => self.log_certificate(node, &name, now),
            CertificatesOutput::LookUp(name) => {
                if !self.directory.known_part().covers(ShardKey::of_name(name.as_str())) {
                    self.find(&name, now);
                }
            }
            CertificatesOutput::Write => self.files.write_by(StateFile::Certificates, now),
            CertificatesOutput::Certified(name) => {
                self.outputs.push_back(Output::Event(Event::Certified(name)))
            }
        }
    }

    /// The network time, in days since 1970.
    fn today(&self, now: Instant) -> u32 {
        // No certificate begins after day 65535, so later days need not be told apart.
        u16::try_from(self.unix_s(now) / DAY_S).unwrap_or(u16::MAX).into()
    }
}
