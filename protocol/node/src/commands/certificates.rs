//! The public functions for HTTPS certificates.

use crate::Node;
use crate::limits::{ADMIN_DAYS_DEFAULT, ADMIN_DAYS_MIN};
use certificates::limits::ADMIN_DAYS_MAX;
use certificates::{Certificate, Certificates, SavedCertificates};
use component::CommandError;
use ledger::{AuthorityTerms, Note};
use problem::{CertificateError, Problem};
use std::time::Instant;
use wire::Name;

/// The commands and inputs for HTTPS certificates, from [`Node::certificates_mut`].
pub struct CertificatesCommands<'a> {
    pub(crate) node: &'a mut Node,
}

/// The queries for HTTPS certificates, from [`Node::certificates`].
#[derive(Clone, Copy)]
pub struct CertificatesQueries<'a> {
    pub(crate) node: &'a Node,
}

impl CertificatesCommands<'_> {
    /// Starts to request and issue certificates for the zone `NETWORK.suffix`. Before this call,
    /// the Node ignores all messages about them.
    pub fn start_certificates(&mut self, suffix: &str, saved: SavedCertificates, now: Instant) {
        let zone = format!(
            "{}.{}",
            self.node.members().network.name,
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
            self.start_certificates(suffix, certificates.store.saved.clone(), now);
        }
    }

    /// Requests the certificate of this node's name or of one of its services, and renews it for as
    /// long as the node has that name. [`component::Event::Certified`] reports each new certificate.
    /// HTTPS services need no request.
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
        let chosen = self.node.members().ledger.verdict().authority;
        let earlier_days = chosen.map_or(ADMIN_DAYS_DEFAULT, |terms| terms.admin_days);
        let terms = AuthorityTerms {
            generation: chosen.map_or(0, |terms| terms.generation).saturating_add(1),
            admin_days: admin_days.unwrap_or(earlier_days),
        };
        self.decide(terms, ADMIN_DAYS_MIN, now)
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
        self.node.must_have_root_key()?;

        self.node.command(
            |membership, context| membership.set_authority(terms, context),
            now,
        )?;
        self.node.renew_intermediates(now);
        Ok(())
    }
}

impl<'a> CertificatesQueries<'a> {
    /// The generation of the CA, and how long admins may certify.
    #[must_use]
    pub fn authority_terms(self) -> AuthorityTerms {
        let ledger = &self.node.members().ledger;
        let admin_days = if ledger.has_inheritance() {
            ADMIN_DAYS_MAX
        } else {
            ADMIN_DAYS_DEFAULT
        };
        ledger.verdict().authority.unwrap_or(AuthorityTerms {
            generation: 0,
            admin_days,
        })
    }

    /// The zone of the certificates, such as `home.internal`; empty before
    /// [`crate::commands::certificates::CertificatesCommands::start_certificates`].
    #[must_use]
    pub fn certificate_zone(self) -> &'a str {
        self.node
            .certificates
            .as_ref()
            .map_or("", |certificates| &certificates.store.zone)
    }

    /// Checks whether admins issue certificates to this node at all.
    ///
    /// # Errors
    /// [`CertificateError::NotAdmitted`].
    pub fn may_have_certificates(self) -> Result<(), CertificateError> {
        if self.node.claims().roles.is_public() {
            Err(CertificateError::NotAdmitted)
        } else {
            Ok(())
        }
    }

    /// The latest certificate of a name. It may have expired, or this machine's clock may be wrong.
    #[must_use]
    pub fn latest_certificate(self, name: &Name) -> Option<Certificate> {
        self.node.certificates.as_ref()?.store.certificate(name)
    }

    /// The certificate of a name, if it is valid.
    ///
    /// # Errors
    /// The reason why there is none.
    pub fn certificate(self, name: &Name, now: Instant) -> Result<Certificate, CertificateError> {
        let certificates = self
            .node
            .certificates
            .as_ref()
            .ok_or(CertificateError::Unanswered)?;
        let store = &certificates.store;
        if let Some(certificate) = store.certificate(name)
            && store.is_valid(name, self.node.today(now))
        {
            return Ok(certificate);
        }

        Err(self
            .node
            .read_context(|context| certificates.why_missing(Some(name), context), now))
    }

    /// The CA's certificate in DER. The root key has signed it, and it permits only
    /// [`crate::commands::certificates::CertificatesQueries::certificate_zone`].
    ///
    /// # Errors
    /// The reason why this node does not have it.
    pub fn authority(self, now: Instant) -> Result<Vec<u8>, CertificateError> {
        let certificates = self
            .node
            .certificates
            .as_ref()
            .ok_or(CertificateError::Unanswered)?;
        let reason = || {
            self.node
                .read_context(|context| certificates.why_missing(None, context), now)
        };
        certificates.store.authority().ok_or_else(reason)
    }

    /// One problem for each certificate that is missing or expires soon.
    #[must_use]
    pub fn certificate_problems(self, now: Instant) -> Vec<Problem> {
        let Some(certificates) = &self.node.certificates else {
            return vec![];
        };
        let mut problems = self
            .node
            .read_context(|context| certificates.problems(context, now), now);

        let days = self
            .node
            .read_context(|context| certificates.days_until_root_key(context), now);
        let days = days.filter(|_| self.node.membership.is_admin() && self.needs_paper_key());
        problems.extend(days.map(|days| Problem::RootKeyNeeded { days }));
        problems
    }

    /// Whether the network uses HTTPS, and no machine stores the root key.
    fn needs_paper_key(self) -> bool {
        let ledger = &self.node.members().ledger;
        let is_certified = |(_, note)| matches!(note, Note::Certified { .. });
        self.node.root_key_holder().is_none() && ledger.notes().any(is_certified)
    }
}
