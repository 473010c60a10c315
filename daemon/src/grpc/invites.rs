//! The list of invites, and their cancellation, in the terms of the API.

use std::time::Instant;

use overlay::{CommandError, InviteState, InviteView, Node, PeerState};
use tonic::Status;
use wire::invite::InviteRole;
use wire::{Invite, InviteError};

use super::convert::{invalid, notices, texts};

/// Length of a printed id of an invite, in characters.
const ID_LENGTH: usize = 26;

/// The open invites, or `all` that the node remembers.
pub(super) fn list(node: &Node, all: bool, now: Instant) -> api::ListInvitesReply {
    let views = node
        .invites(now)
        .into_iter()
        .filter(|view| all || view.state == InviteState::Open);
    api::ListInvitesReply {
        invites: views.map(summary).collect(),
    }
}

pub(super) fn cancel(
    node: &mut Node,
    prefix: &str,
    now: Instant,
) -> Result<api::CancelInviteReply, CommandError> {
    let invite = Some(summary(node.cancel_invite(prefix, now)?));
    let peers = node.status().view(now).peers;
    let has = |state| peers.iter().any(|peer| peer.state == state);
    let has_others = peers.iter().any(|peer| peer.state != PeerState::Revoked);

    let warnings = node.upgrade_warnings();
    Ok(api::CancelInviteReply {
        invite,
        is_only_here: has_others && !has(PeerState::Connected),
        warnings: texts(&warnings),
        warning_details: notices(&warnings),
    })
}

/// The id of an invite, or the beginning of one. An error never repeats the text, which may be most
/// of a secret.
pub(super) fn parse_id(text: &str) -> Result<String, Status> {
    if text.len() <= ID_LENGTH && text.chars().all(|c| c.is_ascii_alphanumeric()) {
        return Ok(text.to_owned());
    }
    match text.parse::<Invite>() {
        Ok(invite) if invite.role == InviteRole::Public => Err(invalid(
            "a public link cannot be cancelled: use `hopmesh network close`",
        )),
        Ok(invite) => Ok(invite.id.to_string()),
        Err(InviteError::NotAnInvite) => Err(invalid(
            "give an ID from `hopmesh invite list`, or the invite itself",
        )),
        Err(error @ (InviteError::Damaged | InviteError::Version)) => Err(invalid(error)),
    }
}

pub(super) fn summary(view: InviteView) -> api::InviteSummary {
    let InviteView {
        terms,
        maker,
        replaces,
        state,
        left_s,
        use_count,
        machines,
    } = view;
    let state = match state {
        InviteState::Open => api::InviteState::Open,
        InviteState::UsedUp => api::InviteState::Used,
        InviteState::Cancelled => api::InviteState::Cancelled,
        InviteState::Expired => api::InviteState::Expired,
    };
    api::InviteSummary {
        id: terms.id.to_string(),
        state: state.into(),
        created_by: maker.to_string(),
        expires_unix: terms.expires_s,
        left_s,
        used: use_count,
        uses: terms.uses,
        machines: texts(&machines),
        is_admin: terms.role == InviteRole::Admin,
        is_ephemeral: terms.is_ephemeral,
        node_name: terms.name.as_ref().map(ToString::to_string),
        address: terms.address().map(|address| address.to_string()),
        tags: texts(&terms.tags),
        services: texts(&terms.services),
        replaces: replaces.map(|name| name.to_string()),
    }
}
