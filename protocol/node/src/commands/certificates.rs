//! The public functions for HTTPS certificates.

use crate::Node;
use crate::limits::ADMIN_DAYS_MIN;
use certificates::{Certificates, SavedCertificates};
use component::CommandError;
use ledger::AuthorityTerms;
use membership::limits::{ADMIN_DAYS_DEFAULT, ADMIN_DAYS_MAX};
use problem::CertificateError;
use std::time::Instant;
use wire::Name;

/// The commands and inputs for HTTPS certificates, from [`Node::certificates_mut`].
pub struct CertificatesCommands<'a> {
    pub(crate) node: &'a mut Node,
}

impl CertificatesCommands<'_> {
    /// Starts to request and issue certificates for the zone `NETWORK.suffix`. Before this call,
    /// the Node ignores all messages about them.
    pub fn start_certificates(&mut self, suffix: &str, saved: SavedCertificates, now: Instant) {
        let zone = format!(
            "{}.{}",
            self.node.members().network().name,
            suffix.trim_end_matches('.')
        );
        let root = *self.node.members().credential().root();
        let own = self.node.identity.signing.clone();
        self.node.certificates = Some(Certificates::new(
            zone.to_ascii_lowercase(),
            saved,
            root,
            own,
            now,
        ));
    }

    /// Applies a changed suffix. The certificates for the former zone are dropped.
    pub fn handle_suffix(&mut self, suffix: &str, now: Instant) {
        if let Some(certificates) = &self.node.certificates {
            self.start_certificates(suffix, certificates.saved().clone(), now);
        }
    }

    /// Requests the certificate of this node's name or of one of its services, and renews it for as
    /// long as the node has that name. [`component::Event::Certified`] reports each new
    /// certificate. HTTPS services need no request.
    ///
    /// # Errors
    /// If this node cannot have a certificate for the name.
    pub fn request_certificate(
        &mut self,
        name: &Name,
        now: Instant,
    ) -> Result<(), CertificateError> {
        let requested = self
            .node
            .with_certificates(|it, context| it.request(name, context, now), now);
        requested.unwrap_or(Err(CertificateError::Unanswered))
    }

    /// Requests the CA's certificate, and connects to admins if necessary.
    pub fn request_authority(&mut self, now: Instant) {
        self.node
            .with_certificates(|certificates, _| certificates.request_authority(now), now);
    }

    /// Replaces the CA, which makes all certificates worthless to the clients that trust only the
    /// new one. Without `admin_days`, the network's earlier choice applies, or else the default.
    ///
    /// # Errors
    /// [`CommandError`] without the root key, or if the days are out of range.
    pub fn replace_authority(
        &mut self,
        admin_days: Option<u16>,
        now: Instant,
    ) -> Result<(), CommandError> {
        let chosen = self.node.members().ledger().verdict().authority;
        let earlier_days = chosen.map_or(ADMIN_DAYS_DEFAULT, |terms| terms.admin_days);
        let terms = AuthorityTerms {
            generation: chosen.map_or(0, |terms| terms.generation).saturating_add(1),
            admin_days: admin_days.unwrap_or(earlier_days),
        };
        self.decide(terms, ADMIN_DAYS_MIN, now)
    }

    /// Erases the root key from this machine, after it has renewed the certificates of admins.
    ///
    /// # Errors
    /// [`CommandError::NoRootKeyStored`], and [`CommandError::NoRootCopy`] unless a copy was printed.
    pub fn erase_root_key(&mut self, now: Instant) -> Result<(), CommandError> {
        self.node.renew_intermediates(now);
        self.node.membership_mut().command(
            |membership, context| membership.erase_root_key(context),
            now,
        )
    }

    /// Lets admins certify for longer under the present CA.
    ///
    /// # Errors
    /// [`CommandError`] without the root key, or if the days are out of range or fewer than before.
    pub fn extend_admin_days(&mut self, admin_days: u16, now: Instant) -> Result<(), CommandError> {
        let present = self.node.certificates().authority_terms();
        let terms = AuthorityTerms {
            admin_days,
            ..present
        };
        self.decide(terms, present.admin_days, now)
    }

    fn decide(
        &mut self,
        terms: AuthorityTerms,
        least: u16,
        now: Instant,
    ) -> Result<(), CommandError> {
        let most = ADMIN_DAYS_MAX;
        if !(least..=most).contains(&terms.admin_days) {
            return Err(CommandError::AdminDays { least, most });
        }
        self.node.membership().must_have_root_key()?;

        self.node.membership_mut().command(
            |membership, context| membership.set_authority(terms, context),
            now,
        )?;
        self.node.renew_intermediates(now);
        Ok(())
    }
}
