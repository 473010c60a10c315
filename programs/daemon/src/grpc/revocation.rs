//! Revokes nodes and guests, and cancels the invites with which they could return.

use std::collections::BTreeSet;
use std::time::Instant;

use hopmesh::engine::{CallError, Driver};
use node::{CommandError, Dependants, InviteView, Selected, ZoneGuest};
use platform::clock;
use problem::Warning;
use tonic::Status;

use super::convert::{invalid, notices, parse_node, status, texts};
use super::invites::summary;
use crate::control_thread::ControlThread;

/// A machine that has passed the checks for its revocation.
enum Target {
    Guest(ZoneGuest),
    /// A node, the open invites with which it could return, and its dependants that are no targets.
    Node(Selected, Vec<InviteView>, Dependants),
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

        let with_added = request.with_added;
        let checked = self.run(move |driver| {
            let (gone, selectors) = split_gone(driver, selectors);
            let targets = select(driver, &selectors, with_added, clock::now()).map_err(status)?;
            let replies = Vec::from_iter(targets.iter().map(|it| describe(driver, it, &[])));
            let has_admin = has_admin(driver, &targets);
            let needs_admin = driver.membership().needs_admin();
            Ok((gone, selectors, targets, replies, has_admin, needs_admin))
        });
        let (gone, selectors, targets, preview, has_admin, needs_admin) = checked.await?;
        if request.is_dry_run {
            return Ok([preview, gone].concat());
        }

        self.note_change(false);
        if has_admin {
            self.catch_up().await?;
        }
        let keeps_invites = request.keep_invites;
        let revoked = if needs_admin {
            self.revoke_own(targets, preview, keeps_invites).await?
        } else {
            let revoked = self.run(move |driver| {
                revoke_here(driver, &selectors, with_added, keeps_invites).map_err(status)
            });
            revoked.await?
        };
        Ok([revoked, gone].concat())
    }

    /// The same on a user's machine, which asks an admin for each of the user's devices.
    async fn revoke_own(
        &self,
        targets: Vec<Target>,
        mut replies: Vec<api::RevokeReply>,
        keeps_invites: bool,
    ) -> Result<Vec<api::RevokeReply>, Status> {
        for target in targets {
            self.remove_own_device(target.selector()).await?;
        }
        if keeps_invites {
            return Ok(replies);
        }

        for id in mark_cancelled(&mut replies) {
            self.remove_invite(id).await?;
        }
        Ok(replies)
    }

    /// Removes a device of this machine's user, or a guest of this machine.
    async fn remove_own_device(&self, selector: String) -> Result<(), Status> {
        let to_check = selector.clone();
        let prepared = self.run(move |driver| {
            let users = driver.users();
            users.request_for_removal(&to_check).map_err(status)
        });
        match prepared.await? {
            Some(request) => self.request(request).await.map(drop),
            None => {
                let removed =
                    self.run(move |driver| remove_own_guest(driver, &selector).map_err(status));
                removed.await
            }
        }
    }
}

/// Describes the machines that were removed before, and returns the other selectors.
fn split_gone(driver: &Driver, selectors: Vec<String>) -> (Vec<api::RevokeReply>, Vec<String>) {
    let (mut gone, mut others) = (vec![], vec![]);
    for selector in selectors {
        let is_unknown = matches!(
            driver.membership().select(&selector),
            Err(CommandError::NoSuchNode(_))
        ) && select_node(driver, &selector, clock::now()).is_err();
        let former = is_unknown
            .then(|| driver.membership().select_gone(&selector))
            .flatten();
        let (name, id) = match former {
            Some(former) => (former.name.to_string(), former.node.to_string()),
            None if is_unknown && is_removed_guest(driver, &selector) => (selector, String::new()),
            None => {
                others.push(selector);
                continue;
            }
        };
        gone.push(api::RevokeReply {
            node: name,
            id,
            keeps_key: true,
            was_removed: true,
            ..<_>::default()
        });
    }
    (gone, others)
}

/// Whether this machine or an admin has removed a guest with the name in this selector.
pub(super) fn is_removed_guest(driver: &Driver, selector: &str) -> bool {
    let selector = selector.to_ascii_lowercase();
    let (name, place) = selector.split_once(['.', '@']).unwrap_or((&selector, ""));
    let zone = driver
        .settings()
        .dns
        .zone(driver.naming().zone().network.as_str());
    let is_place = ["", &zone].contains(&place) || driver.membership().select(place).is_ok();

    let mut by_admins = driver.membership().ledger().removed_guests();
    is_place
        && (by_admins.any(|it| it.name.as_str() == name)
            || driver.has_completed(&format!("guest {name}")))
}

/// Revokes machines with this node's own authority. Its own guests go last, because that cannot fail,
/// and cannot be taken back either.
fn revoke_here(
    driver: &mut Driver,
    selectors: &[String],
    with_added: bool,
    keeps_invites: bool,
) -> Result<Vec<api::RevokeReply>, CallError> {
    // Entries may have arrived since the first check.
    let now = clock::now();
    let own = driver.membership().claims().node;
    let (own_guests, others): (Vec<_>, Vec<_>) = select(driver, selectors, with_added, now)?
        .into_iter()
        .partition(|target| matches!(target, Target::Guest(guest) if guest.host == own));

    let revoked = driver.transact(|driver| {
        let revoked = revoke(driver, others, keeps_invites, now)?;
        driver.use_lent_root_key(now);
        Ok(revoked)
    })?;

    let mut removed = vec![];
    for guest in own_guests {
        remove_own_guest(driver, &guest.selector())?;
        removed.push(describe(driver, &guest, &[]));
    }
    Ok([removed, revoked].concat())
}

/// A host closes the tunnel of its own guest, even if it cannot save an admin's entry about that.
fn remove_own_guest(driver: &mut Driver, selector: &str) -> Result<(), CallError> {
    let (name, now) = (
        driver.membership().select_guest(selector)?.name,
        clock::now(),
    );
    let revoked = driver.transact(|it| Ok(it.naming_mut().revoke_guest(selector, now)?));
    if revoked.is_err() {
        driver.transact(|it| Ok(it.naming_mut().remove_guest(&name, now)?))?;
    }
    driver.note_completed(format!("guest {name}"));
    Ok(())
}

impl Target {
    /// A selector that refers to nothing else.
    fn selector(&self) -> String {
        match self {
            Self::Guest(guest) => guest.v6.to_string(),
            Self::Node(selected, ..) => selected.node.to_string(),
        }
    }
}

/// Finds each machine once. Guests come first, because they disappear with their hosts.
fn select(
    driver: &Driver,
    selectors: &[String],
    with_added: bool,
    now: Instant,
) -> Result<Vec<Target>, CommandError> {
    let mut guests: Vec<ZoneGuest> = vec![];
    let mut nodes: Vec<Selected> = vec![];
    for selector in selectors {
        if driver.membership().is_guest(selector) {
            guests.push(select_guest(driver, selector)?);
        } else {
            nodes.push(select_node(driver, selector, now)?);
        }
    }

    let dependants_of = |nodes: &[Selected]| match nodes {
        [] => vec![],
        _ => driver
            .membership()
            .dependants_of(&Vec::from_iter(nodes.iter().map(|it| it.node))),
    };
    if with_added {
        for dependants in dependants_of(&nodes) {
            for guest in dependants.added_guests {
                guests.push(select_guest(driver, &guest.v6.to_string())?);
            }
            for added in dependants.added_machines {
                nodes.push(select_node(driver, &added.node.to_string(), now)?);
            }
        }
    }

    let mut addresses = BTreeSet::new();
    guests.retain(|guest| addresses.insert(guest.v6));
    let mut ids = BTreeSet::new();
    nodes.retain(|selected| ids.insert(selected.node));

    let dependants = dependants_of(&nodes);
    let nodes = nodes
        .into_iter()
        .zip(dependants)
        .map(|(selected, mut others)| {
            others.added_machines.retain(|it| !ids.contains(&it.node));
            others.added_guests.retain(|it| !addresses.contains(&it.v6));
            let invites = driver.membership().invites_of(&selected.node, now);
            Target::Node(selected, invites, others)
        });
    Ok(guests.into_iter().map(Target::Guest).chain(nodes).collect())
}

/// Finds a node that this node may revoke, or ask an admin to revoke.
fn select_node(driver: &Driver, selector: &str, now: Instant) -> Result<Selected, CommandError> {
    match driver.users().request_for_removal(selector)? {
        Some(_) => driver.membership().select(selector),
        None => driver.membership().select_revocable(selector, now),
    }
}

/// Finds a guest that this node may remove.
fn select_guest(driver: &Driver, selector: &str) -> Result<ZoneGuest, CommandError> {
    let guest = driver.membership().select_guest(selector)?;
    let own = driver.membership().claims();
    let may_ask = driver.users().request_for_removal(selector)?.is_some();
    if guest.host != own.node && !own.roles.admin && !may_ask {
        return Err(CommandError::NoSuchGuest(guest.name, Some(guest.host_name)));
    }
    Ok(guest)
}

fn has_admin(driver: &Driver, targets: &[Target]) -> bool {
    targets.iter().any(|target| match target {
        Target::Node(selected, ..) => driver.membership().members().is_admin(&selected.node),
        Target::Guest(_) => false,
    })
}

fn revoke(
    driver: &mut Driver,
    targets: Vec<Target>,
    keeps_invites: bool,
    now: Instant,
) -> Result<Vec<api::RevokeReply>, CommandError> {
    // The invites end last, because a provisional member disappears with its invite.
    let mut revoked = vec![];
    for target in targets {
        let selector = target.selector();
        let is_gone =
            matches!(&target, Target::Node(it, ..) if driver.membership().is_gone(&it.node));
        let warnings = match &target {
            Target::Guest(_) => {
                driver.naming_mut().revoke_guest(&selector, now)?;
                vec![]
            }
            Target::Node(..) if is_gone => vec![],
            Target::Node(..) => {
                driver
                    .membership_mut()
                    .revoke_keeping_invites(&selector, now)?
                    .warnings
            }
        };

        let mut reply = describe(driver, &target, &warnings);
        reply.keeps_key |= is_gone;
        revoked.push(reply);
    }

    if keeps_invites {
        // The end of an admin cancels its invites all the same.
        let open = open_invites(driver, now);
        for reply in &mut revoked {
            reply.open_invites.retain(|it| open.contains(&it.id));
        }
    } else {
        for id in mark_cancelled(&mut revoked) {
            driver.membership_mut().cancel_invite(&id, now)?;
        }
    }
    Ok(revoked)
}

/// Lists the open invites of these replies as cancelled. Returns their IDs.
fn mark_cancelled(replies: &mut [api::RevokeReply]) -> BTreeSet<String> {
    let mut ids = BTreeSet::new();
    for reply in replies {
        reply.cancelled_invites = std::mem::take(&mut reply.open_invites);
        ids.extend(reply.cancelled_invites.iter().map(|it| it.id.clone()));
    }
    ids
}

/// The IDs of the invites that are open.
fn open_invites(driver: &Driver, now: Instant) -> Vec<String> {
    let invites = driver.membership().invites(now).into_iter();
    let open = invites.filter(|invite| invite.state.may_admit());
    texts(open.map(|invite| invite.terms.id))
}

fn describe(driver: &Driver, target: &Target, warnings: &[Warning]) -> api::RevokeReply {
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
        Target::Node(selected, invites, dependants) => api::RevokeReply {
            node: selected.name.to_string(),
            id: selected.node.to_string(),
            keeps_key: !rotates_key(driver),
            open_invites: invites.iter().cloned().map(summary).collect(),
            guests: texts(dependants.guests.iter().map(|guest| &guest.name)),
            kept_members: names_of_added(dependants),
            ..common
        },
    }
}

fn names_of_added(dependants: &Dependants) -> Vec<String> {
    let machines = dependants.added_machines.iter();
    let guests = dependants.added_guests.iter();
    let guests = guests.map(|it| format!("{}@{}", it.name, it.host_name));
    machines
        .map(|it| it.name.to_string())
        .chain(guests)
        .collect()
}

/// Whether a revocation makes this node rotate the network key.
fn rotates_key(driver: &Driver) -> bool {
    driver.membership().claims().roles.admission == wire::Admission::Private
}
