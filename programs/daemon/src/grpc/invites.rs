//! Creates, lists and cancels invites. A user's machine asks an admin for each change.

use std::time::Instant;

use hopmesh::engine::Driver;
use node::{CommandError, Granted, InviteRequest, InviteState, InviteView, PeerState};
use platform::clock;
use tonic::Status;
use wire::invite::InviteRole;
use wire::{Invite, InviteError, Name};

use super::convert::{invalid, status, texts};
use super::users::unexpected_answer;
use crate::control_thread::ControlThread;

/// Length of a printed id of an invite, in characters.
const ID_LENGTH: usize = 26;

impl ControlThread {
    /// Returns a new invite, and its user.
    pub(super) async fn create_invite(
        &self,
        terms: InviteRequest,
    ) -> Result<(Invite, Option<Name>), Status> {
        let to_check = terms.clone();
        let prepared = self.run(move |driver| {
            let users = driver.users();
            let request = users.request_for_invite(&to_check).map_err(status)?;
            Ok((request, users.own()))
        });
        let (Some(request), own) = prepared.await? else {
            let user = terms.owner.clone();
            let invite = self.run(move |driver| driver.invite(&terms).map_err(status));
            return Ok((invite.await?, user));
        };

        let Granted::Invite(invite) = self.request(request).await? else {
            return Err(unexpected_answer());
        };
        Ok((*invite, own.map(|owner| owner.user)))
    }

    /// Cancels the invite whose ID begins with `prefix`.
    pub(super) async fn remove_invite(
        &self,
        prefix: String,
    ) -> Result<api::CancelInviteReply, Status> {
        let to_check = prefix.clone();
        let prepared = self.run(move |driver| {
            let users = driver.users();
            users
                .request_for_cancellation(&to_check, clock::now())
                .map_err(status)
        });
        let Some((request, invite)) = prepared.await? else {
            return self
                .change(move |driver, now| cancel(driver, &prefix, now))
                .await;
        };

        self.request(request).await?;
        Ok(api::CancelInviteReply {
            invite: Some(summary(invite)),
            ..<_>::default()
        })
    }
}

/// The open invites, or `all` that the node remembers.
pub(super) fn list(driver: &Driver, all: bool, now: Instant) -> api::ListInvitesReply {
    let views = driver
        .membership()
        .invites(now)
        .into_iter()
        .filter(|view| all || view.state.may_admit());
    api::ListInvitesReply {
        invites: views.map(summary).collect(),
    }
}

fn cancel(
    driver: &mut Driver,
    prefix: &str,
    now: Instant,
) -> Result<api::CancelInviteReply, CommandError> {
    let invite = Some(summary(driver.membership_mut().cancel_invite(prefix, now)?));
    let peers = driver.status(now).peers;
    let has = |state| peers.iter().any(|peer| peer.state == state);
    let has_others = peers.iter().any(|peer| peer.state != PeerState::Revoked);

    Ok(api::CancelInviteReply {
        invite,
        is_only_here: has_others && !has(PeerState::Connected),
        ..<_>::default()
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
        InviteState::Suspended => api::InviteState::Suspended,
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
        user: terms.owner.as_ref().map(ToString::to_string),
    }
}
