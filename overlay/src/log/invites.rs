//! The events of invites. Admins write entries for their own actions. Members' actions are taken
//! from the records of the invite, and last as long as those; the admin that confirms or refuses a
//! machine adds a lasting entry.

use super::{EventSource, Statement, Verb};
use crate::members::{InvalidUse, KnownInvite, Members, Objection};
use wire::invite::{InviteRole, Terms};
use wire::record::{Action, Details, InviteFact, InviteStatus, Key};
use wire::{Claims, InviteId, Name, NodeId};

/// Number of characters of an invite's id, as in `hopmesh invite list`.
const SHORT_ID_LENGTH: usize = 8;
/// The name of the detail that identifies an invite.
pub(crate) const INVITE: &str = "invite";

/// The action that makes an invite. Tags and services are left to the entry of the admission, which
/// has room for them.
pub(crate) fn invited(terms: &Terms) -> Action {
    let mut action = Verb::Invited.of(&short(&terms.id));
    let details = [
        (
            "uses",
            terms.uses.map_or(Some("any".to_owned()), |uses| {
                (uses > 1).then(|| uses.to_string())
            }),
        ),
        ("name", terms.name.as_ref().map(Name::to_string)),
        (
            "role",
            (terms.role == InviteRole::Admin).then(|| "admin".to_owned()),
        ),
        (
            "machines",
            terms.is_ephemeral.then(|| "ephemeral".to_owned()),
        ),
        ("replaces", terms.replaces.map(|node| node.short())),
    ];

    action.details.extend(
        details
            .into_iter()
            .filter_map(|(name, value)| Some((name.to_owned(), value?))),
    );
    action
}

pub(crate) fn cancelled(invite: &InviteId) -> Action {
    Verb::CancelledInvite.of(&short(invite))
}

/// An admin's decision about a machine that has used an invite: a confirmation, or a refusal with
/// this reason.
pub(crate) fn decided(
    invite: &InviteId,
    node: NodeId,
    name: &Name,
    objection: Option<Objection>,
) -> Action {
    let action = |verb: Verb| {
        verb.of_node(node, name.as_str())
            .with(INVITE, short(invite))
    };
    objection.map_or(action(Verb::Confirmed), |objection| {
        action(Verb::Refused).with("reason", reason(objection))
    })
}

/// The actions that the records of an invite show. `date_s` returns the date of a record, in
/// seconds since 1970.
pub(crate) fn statements(invite: &KnownInvite, date_s: impl Fn(&Key) -> u64) -> Vec<Statement> {
    let terms = invite.terms();
    let mut statements = vec![];
    let mut used_s = 0;

    for (key, fact) in invite.facts() {
        let unix_s = date_s(key);
        let mut add = |action, source| {
            statements.push(Statement {
                unix_s,
                actor: Some(key.owner),
                action,
                source,
            })
        };
        match fact {
            InviteFact::Made(_) => add(invited(terms), EventSource::Unlogged),
            // An invite that was closed after its expiry or its last use was not cancelled.
            InviteFact::Status(InviteStatus {
                closed_s: Some(closed_s),
                ..
            }) if *closed_s < terms.expires_s && !invite.is_used_up() => {
                add(cancelled(&terms.id), EventSource::Unlogged);
            }
            // The machines of an ephemeral invite share one event, which is added below.
            InviteFact::Provisional(chain) if !terms.is_ephemeral => {
                add(
                    admitted_provisionally(invite, chain.claims()),
                    EventSource::Record,
                );
            }
            InviteFact::MacKey(_)
            | InviteFact::Status(_)
            | InviteFact::Provisional(_)
            | InviteFact::Used { .. } => {}
        }
        used_s = unix_s.max(used_s);
    }

    // That event has the date of the invite's latest record.
    let count = |action| Statement {
        unix_s: used_s,
        actor: None,
        action,
        source: EventSource::Record,
    };
    statements.extend(counted(invite).map(count));
    statements
}

fn admitted_provisionally(invite: &KnownInvite, claims: &Claims) -> Action {
    let action = |verb: Verb| {
        verb.of_node(claims.node, claims.name.as_str())
            .with(INVITE, short(&invite.terms().id))
    };
    match invite.invalid_use(&claims.node) {
        None => action(Verb::AdmittedProvisionally),
        Some(invalid) => {
            action(Verb::AdmittedInVain).with("reason", reason(Objection::Use(invalid)))
        }
    }
}

/// The one event for all machines of an ephemeral invite; `None` for other invites, and for unused
/// ones.
pub(crate) fn counted(invite: &KnownInvite) -> Option<Action> {
    let count = invite.use_count();
    let action = || {
        Verb::CountedEphemerals
            .of(&short(&invite.terms().id))
            .with("count", count)
    };
    (invite.terms().is_ephemeral && count > 0).then(action)
}

/// For the entry of an admission: the node's invite, and the member that had admitted it
/// provisionally.
pub(crate) fn origin(node: &NodeId, members: &Members) -> Details {
    let Some(invite) = members
        .invites()
        .find(|invite| invite.use_by(node).is_some())
    else {
        return Details::new();
    };
    let mut details = Details::from([(INVITE.to_owned(), short(&invite.terms().id))]);
    for (key, fact) in invite.facts() {
        if matches!(fact, InviteFact::Provisional(chain) if chain.claims().node == *node) {
            details.insert(
                "provisionally by".to_owned(),
                members.name_of(&key.owner).to_string(),
            );
        }
    }
    details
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

/// An invite's id as the log shows it.
fn short(invite: &InviteId) -> String {
    format!("{:.SHORT_ID_LENGTH$}", invite.to_string())
}
