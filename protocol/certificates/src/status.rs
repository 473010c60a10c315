//! Finds missing and expiring certificates, and the reasons.

use super::{Certificates, Context};
use crate::limits::{CERTIFICATE_PATIENCE, CERTIFICATE_WARNING_DAYS, ROOT_KEY_WARNING_DAYS};
use problem::{CertificateError, Problem};
use std::time::Instant;
use wire::Name;
use wire::certificate::Refusal;

impl Certificates {
    /// Why the certificate of a name, or the CA if `name` is `None`, is missing or not renewed.
    pub(crate) fn why_missing(
        &self,
        name: Option<&Name>,
        context: &Context<'_>,
    ) -> CertificateError {
        if let Some(Err(error)) = name.map(|name| context.check_request(name)) {
            return error;
        }
        let has_issuer = context.is_admin() || !context.connected_admins().is_empty();
        match self.refusals.get(&name.cloned()) {
            _ if !has_issuer => CertificateError::NoAdmin,
            Some(Refusal::OtherZone) => CertificateError::OtherZone,
            Some(Refusal::NotOwner) => CertificateError::Unconfirmed,
            Some(Refusal::NoIntermediate) => CertificateError::NoIntermediate,
            None => CertificateError::Unanswered,
        }
    }

    /// One problem for each certificate that is missing, expires soon, or was cut short.
    pub fn problems(&self, context: &Context<'_>, now: Instant) -> Vec<Problem> {
        let names = self.wanted_names(context).into_iter();
        let mut problems: Vec<Problem> = names
            .filter_map(|name| self.problem_of(&name, context, now))
            .collect();

        let days = self.store.intermediate_end().saturating_sub(context.today);
        if self.has_signed && context.is_admin() && days < context.admin_days() / 2 {
            problems.push(Problem::IntermediateExpiresSoon { days });
        }
        problems
    }

    /// The days until half of this admin's intermediate has passed, if that is soon.
    pub(crate) fn days_until_root_key(&self, context: &Context<'_>) -> Option<u32> {
        let end = self.store.intermediate_end();
        let days = end.saturating_sub(context.today + context.admin_days() / 2);
        (days <= ROOT_KEY_WARNING_DAYS.min(context.admin_days() / 4)).then_some(days)
    }

    fn problem_of(&self, own_name: &Name, context: &Context<'_>, now: Instant) -> Option<Problem> {
        let name = format!("{own_name}.{}", self.store.zone);
        let cause = self.why_missing(Some(own_name), context);

        let Some(leaf) = self.store.leaf(own_name) else {
            let since = self.wanted_since.get(own_name);
            let is_under_way = since.is_none_or(|since| now < *since + CERTIFICATE_PATIENCE)
                && matches!(
                    cause,
                    CertificateError::Unanswered | CertificateError::Unconfirmed
                );
            return (!is_under_way).then_some(Problem::CertificateMissing { name, cause });
        };
        let validity = leaf.days(own_name);
        if !validity.contains(&context.today) {
            return Some(Problem::CertificateInvalid { name, cause });
        }

        // An admin's certificate is short from the start.
        let warning_days = if leaf.is_cut_short(own_name) {
            CERTIFICATE_WARNING_DAYS.min(context.admin_days() / 2)
        } else {
            CERTIFICATE_WARNING_DAYS
        };
        let days = validity.end - context.today;
        (days <= warning_days).then_some(Problem::CertificateExpiresSoon { name, days, cause })
    }
}

impl Context<'_> {
    /// Checks whether this node may request the certificate of a name.
    pub(super) fn check_request(&self, name: &Name) -> Result<(), CertificateError> {
        if self.is_revoked {
            Err(CertificateError::Revoked)
        } else if self.own().roles.is_public() {
            Err(CertificateError::NotAdmitted)
        } else if !self.is_own_name(name) {
            Err(CertificateError::NotOwn(name.to_string()))
        } else {
            Ok(())
        }
    }
}
