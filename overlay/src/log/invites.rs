//! The events of invites. Admins write entries for their own actions. What members have done is taken from the records of
//! the invite, and lasts as long as those; the admin that confirms or refuses a machine adds a lasting entry.

use super::Verb;
use crate::members::{InvalidUse, KnownInvite, Objection};
use wire::invite::{InviteRole, Terms};
use wire::record::{Action, InviteFact, Key};
use wire::{InviteId, Name, NodeId};

/// Number of characters of an invite's id, as in `hopmesh invite list`.
const SHORT_ID_LENGTH: usize = 8;

/// An event that a record about an invite shows.
#[derive(Debug, Clone)]
pub(crate) struct InviteEvent {
    /// Seconds since 1970.
    pub(super) unix_s: u64,
    pub(super) actor: NodeId,
    pub(super) action: Action,
}

/// The action that makes an invite. Tags and services are left to the entry of the admission, which has room for them.
pub(crate) fn invited(terms: &Terms) -> Action {
    let mut action = Verb::Invited.of(&short(&terms.id));
    let details = [
        ("uses", terms.uses.map_or(Some("any".to_owned()), |uses| (uses > 1).then(|| uses.to_string()))),
        ("name", terms.name.as_ref().map(Name::to_string)),
        ("role", (terms.role == InviteRole::Admin).then(|| "admin".to_owned())),
        ("machines", terms.is_ephemeral.then(|| "ephemeral".to_owned())),
        ("replaces", terms.replaces.map(|node| node.short())),
    ];
    action.details.extend(details.into_iter().filter_map(|(name, value)| Some((name.to_owned(), value?))));
    action
}

pub(crate) fn cancelled(invite: &InviteId) -> Action {
    Verb::CancelledInvite.of(&short(invite))
}

/// An admin's decision about a machine that has used an invite: a confirmation, or a refusal with this reason.
pub(crate) fn decided(invite: &InviteId, node: NodeId, name: &Name, objection: Option<Objection>) -> Action {
    let action = |verb: Verb| verb.of_node(node, name.as_str()).with("invite", short(invite));
    objection
        .map_or(action(Verb::Confirmed), |objection| action(Verb::Refused).with("reason", reason(objection)))
}

/// The provisional admissions with an invite, or its counts of ephemeral machines.
pub(crate) fn invite_events(invite: &KnownInvite, date_s: impl Fn(&Key) -> u64) -> Vec<InviteEvent> {
    let id = short(&invite.terms().id);
    let event = |(key, fact): (&Key, &InviteFact)| {
        let action = match fact {
            InviteFact::Provisional(chain) => {
                let claims = chain.claims();
                let action = |verb: Verb| verb.of_node(claims.node, claims.name.as_str()).with("invite", &id);
                match invite.invalid_use(&claims.node) {
                    None => action(Verb::AdmittedProvisionally),
                    Some(invalid) => {
                        action(Verb::AdmittedInVain).with("reason", reason(Objection::Use(invalid)))
                    }
                }
            }
            InviteFact::Status(status) if status.count > 0 && invite.terms().is_only_counted() => {
                Verb::AdmittedEphemerals.of(&id).with("count", status.count)
            }
            InviteFact::Made(_) | InviteFact::MacKey(_) | InviteFact::Status(_) | InviteFact::Used { .. } => {
                return None;
            }
        };
        Some(InviteEvent { unix_s: date_s(key), actor: key.owner, action })
    };
    invite.facts().filter_map(event).collect()
}

fn reason(objection: Objection) -> &'static str {
    match objection {
        Objection::Use(InvalidUse::Surplus) => "other machines have used up the invite",
        Objection::Use(InvalidUse::Closed) => "the invite was cancelled or has expired",
        Objection::SwitchedOff => "provisional admission is off",
        Objection::Left => "it has left",
        Objection::Displaced | Objection::Unrecorded => "there is no name or address for it",
    }
}

fn short(invite: &InviteId) -> String {
    format!("{:.SHORT_ID_LENGTH$}", invite.to_string())
}
