//! Explains missing and expiring certificates to people.

use super::store::intermediate_days;
use super::{Certificates, Context};
use crate::limits::{CERTIFICATE_LIFE_DAYS, CERTIFICATE_WARNING_DAYS};
use wire::Name;
use wire::certificate::Refusal;

/// Why this node does not get a certificate now. The text contains the solution.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum CertificateError {
    /// This node was revoked.
    #[error("this machine was revoked: run `hopmesh leave`, then join again with a new invite")]
    Revoked,
    /// No admin has invited this node.
    #[error("only machines that an admin has admitted get certificates: ask an admin for an invite")]
    NotAdmitted,
    /// The name is not one of this node's.
    #[error(
        "{0} is neither this machine's name nor one of its services: publish it first with `hopmesh publish`"
    )]
    NotOwn(Name),
    /// No admin is connected.
    #[error("no admin is online: start an admin's machine")]
    NoAdmin,
    /// The connected admins have an earlier protocol revision.
    #[error("the admins that are online are too old for HTTPS: upgrade Hopmesh there")]
    OldAdmins,
    /// The admins have another zone.
    #[error("the admins use another `dns.suffix` than this machine: set the same one on all machines")]
    OtherZone,
    /// The admins cannot sign for a full year, or at all.
    #[error(
        "the admins that are online need a new intermediate certificate: start the machine with the root key, \
         or run `hopmesh recovery use`"
    )]
    NoIntermediate,
    /// The admins do not agree that the name is this node's.
    #[error("no admin has confirmed yet that the name belongs to this machine: check `hopmesh services`")]
    Unconfirmed,
    /// No usable answer has arrived.
    #[error("no admin has sent a valid certificate yet: if this lasts, compare the machines' clocks")]
    Unanswered,
}

impl Certificates {
    /// Why the certificate of a name, or the CA if `name` is `None`, is missing or not renewed.
    pub(crate) fn why_missing(&self, name: Option<&Name>, context: &Context<'_>) -> CertificateError {
        if let Some(Err(error)) = name.map(|name| context.check_request(name)) {
            return error;
        }
        let is_admin_online = context.peers.connected().any(|peer| context.members.is_admin(&peer.node));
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

    /// One sentence for each certificate that is missing, expires soon, or was cut short.
    pub(crate) fn problems(&self, context: &Context<'_>) -> Vec<String> {
        let mut problems = vec![];
        for name in self.wanted_names(context) {
            let state = match self.store.leaf(&name).map(|leaf| leaf.days(&name)) {
                None => "has no certificate yet".to_owned(),
                Some(days) if !days.contains(&context.today) => "has no valid certificate".to_owned(),
                Some(days) if days.end - context.today <= CERTIFICATE_WARNING_DAYS => {
                    format!("loses its certificate in {} days", days.end - context.today)
                }
                Some(_) => continue,
            };
            let reason = self.why_missing(Some(&name), context);
            problems.push(format!("{name}.{} {state}, because {reason}.", self.store.zone));
        }
        let intermediate = self.store.saved.intermediate.filter(|_| self.has_cut_short && context.is_admin());
        let days_left = intermediate.map(|it| intermediate_days(&it).end.saturating_sub(context.today));
        if let Some(days) = days_left.filter(|days| *days < CERTIFICATE_LIFE_DAYS) {
            problems.push(format!(
                "The HTTPS certificates that this admin issues end in {days} days, with its intermediate: start the \
                 machine with the root key, or run `hopmesh recovery use`."
            ));
        }
        problems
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
            Err(CertificateError::NotOwn(name.clone()))
        } else {
            Ok(())
        }
    }
}
