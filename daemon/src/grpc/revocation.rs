//! Revokes nodes and guests, and finds the invites with which they could return.

use std::time::Instant;

use overlay::{CommandError, InviteView, Node, Selected, ZoneGuest};
use platform::clock;
use problem::Warning;
use tonic::Status;

use super::convert::{invalid, notices, parse_node, status, texts};
use super::invites::summary;
use crate::control_thread::ControlThread;

/// A machine that has passed the checks for its revocation.
enum Target {
    Guest(ZoneGuest),
    /// A node, and the open invites with which it could return.
    Node(Selected, Vec<InviteView>),
}

impl ControlThread {
    /// Checks all machines, and then revokes them unless the request is a dry run.
    pub(super) async fn revoke_all(
        &self,
        request: api::RevokeMachinesRequest,
    ) -> Result<Vec<api::RevokeReply>, Status> {
        let selectors = request.machines.into_iter().map(parse_node);
        let selectors = selectors.collect::<Result<Vec<_>, _>>()?;
        if selectors.is_empty() {
            return Err(invalid("name at least one machine"));
        }

        if self
            .run(|driver| Ok(driver.node.users().needs_admin()))
            .await?
        {
            let (is_dry_run, cancels_invites) = (request.is_dry_run, request.cancel_invites);
            return self
                .revoke_own(selectors, is_dry_run, cancels_invites)
                .await;
        }

        let to_check = selectors.clone();
        let checked = self.run(move |driver| {
            let node = &driver.node;
            let targets = select(node, &to_check, clock::now()).map_err(status)?;
            let replies = targets.iter().map(|target| describe(node, target, &[]));
            Ok((replies.collect(), has_admin(node, &targets)))
        });
        let (preview, has_admin) = checked.await?;
        if request.is_dry_run {
            return Ok(preview);
        }

        if has_admin {
            self.catch_up().await?;
        }
        self.change(move |node, now| {
            // Entries may have arrived since the first check.
            let targets = select(node, &selectors, now)?;
            revoke(node, targets, request.cancel_invites, now)
        })
        .await
    }

    /// The same on a user's machine, which asks an admin for each of the user's devices.
    async fn revoke_own(
        &self,
        selectors: Vec<String>,
        is_dry_run: bool,
        cancels_invites: bool,
    ) -> Result<Vec<api::RevokeReply>, Status> {
        let checked = self.run(move |driver| {
            let node = &driver.node;
            let targets = select(node, &selectors, clock::now()).map_err(status)?;
            let with_reply = |target| (Target::selector(&target), describe(node, &target, &[]));
            Ok(Vec::from_iter(targets.into_iter().map(with_reply)))
        });
        let (selectors, mut replies): (Vec<_>, Vec<_>) = checked.await?.into_iter().unzip();
        if is_dry_run {
            return Ok(replies);
        }

        for selector in selectors {
            self.remove_own_device(selector).await?;
        }
        if !cancels_invites {
            return Ok(replies);
        }

        for reply in &mut replies {
            reply.cancelled_invites = std::mem::take(&mut reply.open_invites);
            for invite in &reply.cancelled_invites {
                self.remove_invite(invite.id.clone()).await?;
            }
        }
        Ok(replies)
    }

    /// Removes a device of this machine's user, or a guest of this machine.
    async fn remove_own_device(&self, selector: String) -> Result<(), Status> {
        let to_check = selector.clone();
        let prepared = self.run(move |driver| {
            let users = driver.node.users();
            users.request_for_removal(&to_check).map_err(status)
        });
        match prepared.await? {
            Some(request) => self.request(request).await.map(drop),
            None => {
                let removed = self.change(move |node, now| remove_guest(node, &selector, now));
                removed.await.map(drop)
            }
        }
    }
}

impl Target {
    /// A selector that refers to nothing else.
    fn selector(&self) -> String {
        match self {
            Self::Guest(guest) => guest.v6.to_string(),
            Self::Node(selected, _) => selected.node.to_string(),
        }
    }
}

/// Finds each machine once. Guests come first, because they disappear with their hosts.
fn select(node: &Node, selectors: &[String], now: Instant) -> Result<Vec<Target>, CommandError> {
    let mut guests: Vec<ZoneGuest> = vec![];
    let mut nodes: Vec<Selected> = vec![];
    for selector in selectors {
        if node.naming().is_guest(selector) {
            let guest = select_guest(node, selector)?;
            guests.retain(|other| other.v6 != guest.v6);
            guests.push(guest);
        } else {
            let selected = match node.users().request_for_removal(selector)? {
                Some(_) => node.select(selector)?,
                None => node.select_revocable(selector)?,
            };
            nodes.retain(|other| other.node != selected.node);
            nodes.push(selected);
        }
    }

    let guests = guests.into_iter().map(Target::Guest);
    let nodes = nodes.into_iter().map(|selected| {
        let invites = node.invites_of(&selected.node, now);
        Target::Node(selected, invites)
    });
    Ok(guests.chain(nodes).collect())
}

/// Finds a guest that this node may remove.
fn select_guest(node: &Node, selector: &str) -> Result<ZoneGuest, CommandError> {
    let guest = node.naming().select_guest(selector)?;
    let own = node.claims();
    let may_ask = node.users().request_for_removal(selector)?.is_some();
    if guest.host != own.node && !own.roles.admin && !may_ask {
        return Err(CommandError::NoSuchGuest(guest.name, Some(guest.host_name)));
    }
    Ok(guest)
}

fn has_admin(node: &Node, targets: &[Target]) -> bool {
    targets.iter().any(|target| match target {
        Target::Node(selected, _) => node.is_admin(&selected.node),
        Target::Guest(_) => false,
    })
}

fn revoke(
    node: &mut Node,
    targets: Vec<Target>,
    cancels_invites: bool,
    now: Instant,
) -> Result<Vec<api::RevokeReply>, CommandError> {
    let mut revoked = vec![];
    for target in targets {
        let (kept_members, warnings) = match &target {
            Target::Guest(guest) => (vec![], remove_guest(node, &guest.v6.to_string(), now)?.1),
            Target::Node(selected, _) => {
                let change = node.revoke(&selected.node.to_string(), now)?;
                (change.kept_members, change.warnings)
            }
        };
        revoked.push(api::RevokeReply {
            kept_members: texts(kept_members),
            ..describe(node, &target, &warnings)
        });
    }

    for reply in &mut revoked {
        // The end of an admin, or an earlier turn of this loop, may have cancelled an invite.
        let open = open_invites(node, now);
        reply
            .open_invites
            .retain(|invite| open.contains(&invite.id));

        if cancels_invites {
            reply.cancelled_invites = std::mem::take(&mut reply.open_invites);
            for invite in &reply.cancelled_invites {
                node.cancel_invite(&invite.id, now)?;
            }
        }
    }
    Ok(revoked)
}

/// Removes a guest of any node. Returns it with the warnings about machines that would ignore that.
fn remove_guest(
    node: &mut Node,
    selector: &str,
    now: Instant,
) -> Result<(ZoneGuest, Vec<Warning>), CommandError> {
    let guest = node.naming_mut().revoke_guest(selector, now)?.guest;
    // A host closes the tunnel of its own guest, so no other machine has to enforce that.
    let warnings = if guest.host == node.claims().node {
        vec![]
    } else {
        node.upgrade_warnings()
    };
    Ok((guest, warnings))
}

/// The IDs of the invites that are open.
fn open_invites(node: &Node, now: Instant) -> Vec<String> {
    let invites = node.invites(now).into_iter();
    let open = invites.filter(|invite| invite.state.may_admit());
    texts(open.map(|invite| invite.terms.id))
}

fn describe(node: &Node, target: &Target, warnings: &[Warning]) -> api::RevokeReply {
    let common = api::RevokeReply {
        warnings: texts(warnings),
        warning_details: notices(warnings),
        ..<_>::default()
    };
    match target {
        Target::Guest(guest) => api::RevokeReply {
            node: guest.name.to_string(),
            keeps_key: true,
            host: guest.host_name.to_string(),
            ..common
        },
        Target::Node(selected, invites) => api::RevokeReply {
            node: selected.name.to_string(),
            id: selected.node.to_string(),
            keeps_key: !rotates_key(node),
            open_invites: invites.iter().cloned().map(summary).collect(),
            ..common
        },
    }
}

/// Whether a revocation makes this node rotate the network key.
fn rotates_key(node: &Node) -> bool {
    node.claims().roles.admission == wire::Admission::Private && node.old_machines().is_empty()
}
