//! Finds missing and expiring certificates, and the reasons.

use super::store::intermediate_days;
use super::{Certificates, Context};
use crate::limits::ROOT_KEY_WARNING_DAYS;
use crate::limits::{CERTIFICATE_LIFE_DAYS, CERTIFICATE_WARNING_DAYS};
use problem::{CertificateError, Problem};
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
        let is_admin_online = context
            .peers
            .connected()
            .any(|peer| context.members.is_admin(&peer.node));
        let has_issuer = context.is_admin() || !context.capable_admins().is_empty();
        match self.refusals.get(&name.cloned()) {
            _ if !has_issuer && is_admin_online => CertificateError::OldAdmins,
            _ if !has_issuer => CertificateError::NoAdmin,
            Some(Refusal::OtherZone) => CertificateError::OtherZone,
            Some(Refusal::NotOwner) => CertificateError::Unconfirmed,
            Some(Refusal::NoIntermediate) => CertificateError::NoIntermediate,
            None => CertificateError::Unanswered,
        }
    }

    /// One problem for each certificate that is missing, expires soon, or was cut short.
    pub(crate) fn problems(&self, context: &Context<'_>) -> Vec<Problem> {
        let names = self.wanted_names(context).into_iter();
        let mut problems: Vec<Problem> = names
            .filter_map(|name| self.problem_of(&name, context))
            .collect();

        if self.has_cut_short
            && context.is_admin()
            && let Some(intermediate) = &self.store.saved.intermediate
        {
            let days = intermediate_days(intermediate)
                .end
                .saturating_sub(context.today);
            if days < CERTIFICATE_LIFE_DAYS {
                problems.push(Problem::IntermediateExpiresSoon { days });
            }
        }
        problems
    }

    /// The days until this admin needs the root key to issue certificates of the full length, if
    /// that is soon.
    pub(crate) fn days_until_root_key(&self, today: u32) -> Option<u32> {
        let intermediate = self.store.saved.intermediate.as_ref();
        let end = intermediate.map_or(0, |it| intermediate_days(it).end);
        let days = end.saturating_sub(today + CERTIFICATE_LIFE_DAYS);
        (days <= ROOT_KEY_WARNING_DAYS).then_some(days)
    }

    fn problem_of(&self, own_name: &Name, context: &Context<'_>) -> Option<Problem> {
        let name = format!("{own_name}.{}", self.store.zone);
        let cause = self.why_missing(Some(own_name), context);

        let Some(leaf) = self.store.leaf(own_name) else {
            return Some(Problem::CertificateMissing { name, cause });
        };
        let validity = leaf.days(own_name);
        if !validity.contains(&context.today) {
            return Some(Problem::CertificateInvalid { name, cause });
        }

        let days = validity.end - context.today;
        (days <= CERTIFICATE_WARNING_DAYS).then_some(Problem::CertificateExpiresSoon {
            name,
            days,
            cause,
        })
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
