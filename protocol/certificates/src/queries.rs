//! The public queries for HTTPS certificates.

use crate::store::Certificate;
use crate::{Certificates, View};
use ledger::{AuthorityTerms, Note};
use problem::{CertificateError, Problem};
use std::time::Instant;
use wire::Name;

#[derive(Clone, Copy)]
pub struct CertificatesQueries<'a> {
    certificates: Option<&'a Certificates>,
    view: View<'a>,
}

impl<'a> CertificatesQueries<'a> {
    /// The queries of a node, which may not have started its certificates.
    #[must_use]
    pub fn new(certificates: Option<&'a Certificates>, view: View<'a>) -> Self {
        Self { certificates, view }
    }

    /// The generation of the CA, and how long admins may certify.
    #[must_use]
    pub fn authority_terms(self) -> AuthorityTerms {
        self.view.membership.members().authority_terms()
    }

    /// The zone of the certificates, such as `home.internal`; empty before
    /// `CertificatesCommands::start_certificates`.
    #[must_use]
    pub fn certificate_zone(self) -> &'a str {
        self.certificates
            .map_or("", |certificates| &certificates.store.zone)
    }

    /// Checks whether admins issue certificates to this node at all.
    ///
    /// # Errors
    /// [`CertificateError::NotAdmitted`].
    pub fn may_have_certificates(self) -> Result<(), CertificateError> {
        if self.view.membership.claims().roles.is_public() {
            Err(CertificateError::NotAdmitted)
        } else {
            Ok(())
        }
    }

    /// The latest certificate of a name. It may have expired, or this machine's clock may be wrong.
    #[must_use]
    pub fn latest_certificate(self, name: &Name) -> Option<Certificate> {
        self.certificates?.store.certificate(name)
    }

    /// The certificate of a name, if it is valid.
    ///
    /// # Errors
    /// The reason why there is none.
    pub fn certificate(self, name: &Name, now: Instant) -> Result<Certificate, CertificateError> {
        let certificates = self.certificates.ok_or(CertificateError::Unanswered)?;
        let store = &certificates.store;
        if let Some(certificate) = store.certificate(name)
            && store.is_valid(name, self.view.context(now).today)
        {
            return Ok(certificate);
        }

        Err(certificates.why_missing(Some(name), &self.view.context(now)))
    }

    /// The CA's certificate in DER. The root key has signed it, and it permits only
    /// [`crate::CertificatesQueries::certificate_zone`].
    ///
    /// # Errors
    /// The reason why this node does not have it.
    pub fn authority(self, now: Instant) -> Result<Vec<u8>, CertificateError> {
        let certificates = self.certificates.ok_or(CertificateError::Unanswered)?;
        let reason = || certificates.why_missing(None, &self.view.context(now));
        certificates.store.authority().ok_or_else(reason)
    }

    /// The days until this admin can no longer certify.
    #[must_use]
    pub fn intermediate_days_left(self, now: Instant) -> u32 {
        let end = self
            .certificates
            .map_or(0, |it| it.store.intermediate_end());
        end.saturating_sub(self.view.context(now).today)
    }

    /// One problem for each certificate that is missing or expires soon.
    #[must_use]
    pub fn certificate_problems(self, now: Instant) -> Vec<Problem> {
        let Some(certificates) = self.certificates else {
            return vec![];
        };
        let mut problems = certificates.problems(&self.view.context(now), now);

        let days = certificates.days_until_root_key(&self.view.context(now));
        let days = days.filter(|_| self.view.membership.is_admin() && self.needs_paper_key());
        problems.extend(days.map(|days| Problem::RootKeyNeeded { days }));
        problems
    }

    /// Whether the network uses HTTPS, and no machine stores the root key.
    fn needs_paper_key(self) -> bool {
        let ledger = self.view.membership.members().ledger();
        let is_certified = |(_, note)| matches!(note, Note::Certified { .. });
        self.view.membership.root_key_holder().is_none() && ledger.notes().any(is_certified)
    }
}
