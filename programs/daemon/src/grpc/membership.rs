//! The machines of the network: invites, names, addresses, approvals, and the root key.

use std::time::{Duration, Instant};

use hopmesh::engine::{Driver, Effect, Rotated};
use node::state::StateFile;
use node::{AdmissionView, CommandError, InviteRequest, Selected};
use platform::clock;
use tonic::{Request, Response, Status};
use wire::invite::InviteRole;
use wire::recovery::SHARES;
use wire::user::UserRequest;
use wire::{Invite, Name, RecoveryKey};
use zeroize::Zeroizing;

use super::convert::{
    invalid, notices, parse_address, parse_name_set, parse_names, parse_node, status, texts,
};
use super::users::parse_user;
use super::{Reply, invites};
use crate::control_thread::{ControlThread, ReplySender};

/// Maximum lifetime of an invite. An invite is a secret that people send in emails.
const INVITE_AGE_MAX: Duration = Duration::from_secs(30 * 24 * 3600);
/// Length of the whole ID of an entry, in characters.
const ENTRY_ID_LENGTH: usize = 52;

#[tonic::async_trait]
impl api::membership_server::Membership for ControlThread {
    async fn invite(&self, call: Request<api::InviteRequest>) -> Reply<api::InviteReply> {
        let request = parse_invite(call.into_inner())?;
        let (invite, user) = self.create_invite(request).await?;

        let reply = self.run(move |driver| Ok(invite_reply(driver, &invite, user.as_ref())));
        reply.await.map(Response::new)
    }

    async fn list_invites(
        &self,
        call: Request<api::ListInvitesRequest>,
    ) -> Reply<api::ListInvitesReply> {
        let all = call.into_inner().all;
        self.run(move |driver| Ok(invites::list(driver, all, clock::now())))
            .await
            .map(Response::new)
    }

    async fn cancel_invite(
        &self,
        call: Request<api::CancelInviteRequest>,
    ) -> Reply<api::CancelInviteReply> {
        let prefix = invites::parse_id(&Zeroizing::new(call.into_inner().invite))?;
        self.remove_invite(prefix).await.map(Response::new)
    }

    async fn provisional_admission(
        &self,
        call: Request<api::ProvisionalAdmissionRequest>,
    ) -> Reply<api::ProvisionalAdmissionReply> {
        let wanted = call.into_inner().is_allowed;
        self.set(wanted, |driver, is_allowed, now| {
            driver.access_mut().allow_provisional(is_allowed, now)
        })
        .await?;

        let is_allowed = self
            .run(|driver| driver.membership().allows_provisional().map_err(status))
            .await?;
        Ok(Response::new(api::ProvisionalAdmissionReply {
            is_allowed,
            ..<_>::default()
        }))
    }

    async fn broadcast(&self, call: Request<api::BroadcastRequest>) -> Reply<api::BroadcastReply> {
        let switch =
            |driver: &mut Driver, is_on, now| driver.access_mut().switch_broadcast(is_on, now);
        self.set(call.into_inner().is_on, switch).await?;

        let reply = self.run(move |driver| {
            let is_on = driver.access().is_broadcast_on();
            Ok(api::BroadcastReply {
                is_on,
                takes_part: driver.access().takes_part_in_broadcast(),
                is_partial: driver.access().is_broadcast_partial(),
                ..<_>::default()
            })
        });
        reply.await.map(Response::new)
    }

    async fn rename(&self, call: Request<api::RenameRequest>) -> Reply<api::RenameReply> {
        let api::RenameRequest { name, node } = call.into_inner();
        let node = node.map(parse_node).transpose()?;
        let name: Name = name.parse().map_err(invalid)?;
        let Some(machine) = node else {
            return self.rename_here(None, name).await.map(Response::new);
        };

        let renamed = async {
            match self
                .rename_by_request(machine.clone(), name.clone())
                .await?
            {
                Some(reply) => Ok(reply),
                None => self.rename_here(Some(machine.clone()), name.clone()).await,
            }
        };

        // A guest keeps no former name, so a repetition must find it by its new one.
        let reply = match self
            .remove_once(format!("name {machine} {name}"), renamed)
            .await?
        {
            Some(reply) => reply,
            None => self.rename_here(Some(name.to_string()), name).await?,
        };
        Ok(Response::new(reply))
    }

    async fn assign(&self, call: Request<api::AssignRequest>) -> Reply<api::AssignReply> {
        let api::AssignRequest { node, address } = call.into_inner();
        let machine = parse_node(node)?;
        let address = parse_address(&address)?;
        let Selected { name, node } = self
            .change(move |driver, now| driver.membership_mut().assign(&machine, address, now))
            .await?;
        let address = address.to_string();
        Ok(Response::new(api::AssignReply {
            node: name.to_string(),
            id: node.to_string(),
            address,
            ..<_>::default()
        }))
    }

    async fn delegate(&self, call: Request<api::DelegateRequest>) -> Reply<api::DelegateReply> {
        let api::DelegateRequest { node, services } = call.into_inner();
        let machine = parse_node(node)?;
        let names = parse_names(&services)?;
        let services = texts(&names);
        let Selected { name, node } = self
            .change(move |driver, now| driver.membership_mut().delegate(&machine, names, now))
            .await?;
        Ok(Response::new(api::DelegateReply {
            node: name.to_string(),
            id: node.to_string(),
            services,
            ..<_>::default()
        }))
    }

    async fn revoke(&self, call: Request<api::RevokeRequest>) -> Reply<api::RevokeReply> {
        let request = api::RevokeMachinesRequest {
            machines: vec![call.into_inner().node],
            ..<_>::default()
        };
        let revoked = self.revoke_all(request).await?.pop();
        Ok(Response::new(revoked.unwrap_or_default()))
    }

    async fn revoke_machines(
        &self,
        call: Request<api::RevokeMachinesRequest>,
    ) -> Reply<api::RevokeMachinesReply> {
        let machines = self.revoke_all(call.into_inner()).await?;
        Ok(Response::new(api::RevokeMachinesReply { machines }))
    }

    async fn approve(&self, call: Request<api::ApproveRequest>) -> Reply<api::ApproveReply> {
        let approved = self.approve_all(vec![call.into_inner().node]).await?.pop();
        Ok(Response::new(approved.unwrap_or_default()))
    }

    async fn approve_machines(
        &self,
        call: Request<api::ApproveMachinesRequest>,
    ) -> Reply<api::ApproveMachinesReply> {
        let machines = self.approve_all(call.into_inner().machines).await?;
        Ok(Response::new(api::ApproveMachinesReply { machines }))
    }

    async fn approve_entry(
        &self,
        call: Request<api::ApproveEntryRequest>,
    ) -> Reply<api::ApproveEntryReply> {
        let entry = parse_entry(&call.into_inner().entry)?;
        let description = format!("void {entry}");
        let approved =
            self.change(move |driver, now| driver.membership_mut().approve_entry(&entry, now));
        let approved = self.remove_once(description, approved).await?;
        let count = approved.unwrap_or_default();
        Ok(Response::new(api::ApproveEntryReply {
            count: count as u64,
            ..<_>::default()
        }))
    }

    async fn dismiss(&self, call: Request<api::DismissRequest>) -> Reply<api::DismissReply> {
        let entries = parse_dismissal(call.get_ref())?;
        let description = format!("setback {}", entries.join(" "));
        let dismissed =
            self.change(move |driver, now| driver.membership_mut().dismiss(&entries, now));
        let dismissal = self.remove_once(description, dismissed).await?;

        // A hold ends without an entry.
        let count = dismissal.map_or(0, |it| it.count);
        self.note_change(count > 0);
        Ok(Response::new(api::DismissReply {
            count: count as u64,
            is_only_here: dismissal.is_some_and(|it| it.is_only_here),
        }))
    }

    async fn admission(&self, call: Request<api::AdmissionRequest>) -> Reply<api::AdmissionReply> {
        let api::AdmissionRequest { is_open, limit } = call.into_inner();
        let wanted = (is_open.is_some() || limit.is_some()).then_some((is_open, limit));
        let admit = |driver: &mut Driver, (is_open, limit), now| {
            driver.access_mut().set_admission(is_open, limit, now)
        };
        self.set(wanted, admit).await?;

        let reply = self.run(move |driver| {
            let link = driver.membership_mut().link(clock::now()).map_err(status)?;
            Ok(api::AdmissionReply {
                link: link.to_string(),
                admission: admission_state(driver),
                ..<_>::default()
            })
        });
        reply.await.map(Response::new)
    }

    async fn create_recovery_key(
        &self,
        call: Request<api::CreateRecoveryKeyRequest>,
    ) -> Reply<api::CreateRecoveryKeyReply> {
        let holders = parse_holders(&call.into_inner().holders)?;
        let keys = self
            .change_root_key(move |driver, now| driver.membership_mut().recovery_keys(holders, now))
            .await?;
        let key = |key: &RecoveryKey| api::RecoveryKey {
            line: key.to_line().to_string(),
            holder: key.holder().map(ToString::to_string),
        };
        Ok(Response::new(api::CreateRecoveryKeyReply {
            keys: keys.iter().map(key).collect(),
        }))
    }

    async fn use_recovery_key(
        &self,
        call: Request<api::UseRecoveryKeyRequest>,
    ) -> Reply<api::UseRecoveryKeyReply> {
        let keys = parse_keys(call.into_inner().lines)?;
        let (warnings, own) = self
            .change_root_key(move |driver, now| {
                Ok((
                    driver.peering().recovery_warnings(),
                    driver.membership_mut().recover(&keys, now)?,
                ))
            })
            .await?;
        tracing::info!("this machine now holds the network's root key");
        Ok(Response::new(api::UseRecoveryKeyReply {
            node: own.name.to_string(),
            id: own.node.to_string(),
            warnings: texts(&warnings),
            warning_details: notices(&warnings),
        }))
    }

    async fn renew_intermediates(
        &self,
        _: Request<api::RenewIntermediatesRequest>,
    ) -> Reply<api::RenewIntermediatesReply> {
        // A stored key renews them by itself, and a lent one after every change.
        self.change(|driver, _| driver.membership().must_have_root_key())
            .await?;
        Ok(Response::new(api::RenewIntermediatesReply {}))
    }

    async fn erase_root_key(
        &self,
        _: Request<api::EraseRootKeyRequest>,
    ) -> Reply<api::EraseRootKeyReply> {
        let erased = self.change_root_key(|driver, now| {
            match driver.certificates_mut().erase_root_key(now) {
                Err(CommandError::NoRootKeyStored) if driver.membership().has_erased_root_key() => {
                    Ok(false)
                }
                erased => erased.map(|()| true),
            }
        });
        if erased.await? {
            tracing::info!("erased the network's root key from this machine");
        }
        Ok(Response::new(api::EraseRootKeyReply {}))
    }

    async fn rotate_key(&self, call: Request<api::RotateKeyRequest>) -> Reply<api::RotateKeyReply> {
        let invite = call
            .into_inner()
            .invite
            .map(|line| line.parse::<Invite>().map_err(invalid))
            .transpose()?;
        if invite
            .as_ref()
            .is_some_and(|invite| invite.role == InviteRole::Public)
        {
            return Err(invalid(
                "a public link cannot replace keys: use `hopmesh invite --replace`",
            ));
        }

        let has_root_key = self
            .run(|driver| Ok(driver.status(clock::now()).has_root_key))
            .await?;
        let rotated = |id: wire::NodeId, has_root_key| api::RotateKeyReply {
            id: id.to_string(),
            has_root_key,
            needs_invite: false,
        };
        let reply = match self.wait(move |driver| driver.rotate_key(invite)).await? {
            Rotated::ByRootKey(id) => rotated(id, has_root_key),
            Rotated::ByAdmin(id) => rotated(id, false),
            Rotated::NeedsInvite => api::RotateKeyReply {
                needs_invite: true,
                ..<_>::default()
            },
        };
        self.note_change(!reply.needs_invite);
        Ok(Response::new(reply))
    }
}

impl ControlThread {
    async fn approve_all(&self, machines: Vec<String>) -> Result<Vec<api::ApproveReply>, Status> {
        let machines = machines.into_iter().map(parse_node);
        let machines = machines.collect::<Result<Vec<_>, _>>()?;
        let approved = self.change(move |driver, now| {
            let approved = machines
                .iter()
                .map(|machine| driver.membership_mut().approve(machine, now));
            approved.collect::<Result<Vec<_>, _>>()
        });

        let approved = approved.await?;
        let reply = |Selected { name, node }| api::ApproveReply {
            node: name.to_string(),
            id: node.to_string(),
            ..<_>::default()
        };
        Ok(approved.into_iter().map(reply).collect())
    }

    /// Like [`ControlThread::change`], for a command that also changes the file with the root key.
    async fn change_root_key<T: Send + 'static>(
        &self,
        command: impl FnOnce(&mut Driver, Instant) -> Result<T, CommandError> + Send + 'static,
    ) -> Result<T, Status> {
        let checked = self.run(|driver| driver.must_have_room(StateFile::Network).map_err(status));
        checked.await?;
        self.change(command).await
    }

    async fn rename_here(
        &self,
        machine: Option<String>,
        name: Name,
    ) -> Result<api::RenameReply, Status> {
        self.ask(move |daemon, driver, answer| {
            daemon
                .renaming
                .start(driver, machine.as_deref(), name, answer)
        })
        .await
    }

    /// Asks an admin or a host to rename a user's device. `None` if that is up to this node.
    async fn rename_by_request(
        &self,
        machine: String,
        name: Name,
    ) -> Result<Option<api::RenameReply>, Status> {
        let node = name.to_string();
        let prepared = self.run(move |driver| {
            let users = driver.users();
            users.request_for_rename(&machine, name).map_err(status)
        });
        let Some((request, former_name)) = prepared.await? else {
            return Ok(None);
        };

        let id = if let UserRequest::Rename(node, _) = &request {
            node.to_string()
        } else {
            String::new()
        };
        self.request(request).await?;
        Ok(Some(api::RenameReply {
            node,
            id,
            former_name: former_name.to_string(),
            ..<_>::default()
        }))
    }

    /// Changes a setting of the network, if the request has a value for it.
    async fn set<T: Send + 'static>(
        &self,
        wanted: Option<T>,
        command: impl FnOnce(&mut Driver, T, Instant) -> Result<(), CommandError> + Send + 'static,
    ) -> Result<(), Status> {
        let Some(value) = wanted else {
            return Ok(());
        };
        self.change(|driver, now| command(driver, value, now)).await
    }
}

pub(super) fn invite_reply(
    driver: &Driver,
    invite: &Invite,
    user: Option<&Name>,
) -> api::InviteReply {
    // A user's invite has the addresses of the admin, whose verdict is unknown here.
    let is_ours = invite.issuer == driver.membership().claims().node;
    api::InviteReply {
        invite: invite.to_string(),
        expires_unix: invite.expires_s,
        older_machines: vec![],
        id: invite.id.to_string(),
        outside: is_ours.then(|| (&driver.outside().access).into()),
        user: user.map(Name::to_string),
    }
}

pub(super) fn parse_invite(request: api::InviteRequest) -> Result<InviteRequest, Status> {
    let role = match request.role() {
        api::Role::Unspecified | api::Role::Member => InviteRole::Member,
        api::Role::Admin => InviteRole::Admin,
    };
    let name = request
        .node_name
        .map(|name| name.parse().map_err(invalid))
        .transpose()?;
    let address = request
        .address
        .map(|address| parse_address(&address))
        .transpose()?;

    let life = Duration::from_secs(request.expires_s);
    if life.is_zero() || life > INVITE_AGE_MAX {
        return Err(invalid("an invite can be valid for one second to 30 days"));
    }

    let services = parse_names(&request.services)?;
    let tags = parse_name_set(&request.tags)?;
    let replaces = request.replaces.map(parse_node).transpose()?;

    if replaces.is_some()
        && (name.is_some() || address.is_some() || !services.is_empty() || !tags.is_empty())
    {
        return Err(invalid(
            "a replacement gets the old machine's name, address, services and tags: leave these \
             options out",
        ));
    }
    let is_ephemeral = request.is_ephemeral;
    if replaces.is_some() && is_ephemeral {
        return Err(invalid(
            "a replacement is ephemeral only if the old machine is: leave out --ephemeral",
        ));
    }

    let uses = match (request.uses, request.is_reusable) {
        (Some(_), true) => {
            return Err(invalid(
                "a reusable invite has no number of uses: choose one of the two",
            ));
        }
        (None, true) => None,
        (uses, false) => Some(uses.unwrap_or(1)),
    };

    Ok(InviteRequest {
        name,
        address,
        role,
        life,
        services,
        tags,
        replaces,
        is_ephemeral,
        uses,
        owner: parse_user(request.user.as_deref())?,
        workload: None,
    })
}

/// The ID of an entry of the ledger, or its beginning.
fn parse_entry(text: &str) -> Result<String, Status> {
    let is_id = (1..=ENTRY_ID_LENGTH).contains(&text.len())
        && text.bytes().all(|byte| byte.is_ascii_alphanumeric());
    if !is_id {
        return Err(invalid(
            "expected the ID of an entry, as `hopmesh log` prints it",
        ));
    }
    Ok(text.to_ascii_lowercase())
}

/// The entries to dismiss. An empty list stands for all, so the caller must ask for that.
fn parse_dismissal(request: &api::DismissRequest) -> Result<Vec<String>, Status> {
    if request.all != request.entries.is_empty() {
        return Err(invalid("name the entries to dismiss, or choose all"));
    }
    request.entries.iter().map(|id| parse_entry(id)).collect()
}

fn parse_keys(lines: Vec<String>) -> Result<Vec<RecoveryKey>, Status> {
    let lines = Zeroizing::new(lines);
    let keys = lines.iter().map(|line| line.parse().map_err(invalid));
    keys.collect()
}

fn parse_holders(texts: &[String]) -> Result<Option<[Name; SHARES]>, Status> {
    let holders = parse_names(texts)?;
    if holders.is_empty() {
        return Ok(None);
    }
    let is_distinct = |[first, second, third]: &[Name; SHARES]| {
        first != second && second != third && first != third
    };
    let holders = holders.try_into().ok().filter(is_distinct);
    holders
        .map(Some)
        .ok_or_else(|| invalid("shares need three different holders, such as anna,ben,cleo"))
}

pub(super) fn admission_state(driver: &Driver) -> Option<api::AdmissionState> {
    let AdmissionView {
        is_open,
        limit,
        places,
        places_taken,
    } = driver.membership().admission().ok()?;
    Some(api::AdmissionState {
        is_open,
        limit,
        places,
        places_taken,
    })
}

/// The call that waits for this machine's new name, if there is one. Unless this node may sign the
/// name itself, an admin must do so.
#[derive(Default)]
pub(crate) struct Renaming(Option<Waiting>);

struct Waiting {
    selected: Selected,
    name: Name,
    reply: ReplySender<api::RenameReply>,
}

impl Renaming {
    /// Renames the machine that `machine` selects, or this one.
    fn start(
        &mut self,
        driver: &mut Driver,
        machine: Option<&str>,
        name: Name,
        reply: ReplySender<api::RenameReply>,
    ) {
        if let Some(guest) = machine.filter(|machine| driver.membership().is_guest(machine)) {
            let _gone = reply.send(rename_guest(driver, guest, name));
            return;
        }

        let renamed = driver.transact(|it| {
            Ok(it
                .membership_mut()
                .rename(machine, name.clone(), clock::now())?)
        });
        let answer = match renamed {
            Ok(selected) if driver.membership().wants_name() => {
                driver.note_effect(Effect::Changed);
                if let Some(earlier) = self.0.replace(Waiting {
                    selected,
                    name,
                    reply,
                }) {
                    let message = "a later request to rename this machine has replaced this one";
                    let _gone = earlier
                        .reply
                        .send(Err(Status::failed_precondition(message)));
                }
                return;
            }
            renamed => renamed.map(|selected| renamed_to(&selected, &name)),
        };
        let _gone = reply.send(answer.map_err(status));
    }

    /// Answers the waiting call when this machine has its new name, or when no admin has assigned
    /// it in time.
    pub(crate) fn review(&mut self, driver: &Driver) {
        let Some(Waiting {
            selected,
            name,
            reply,
        }) = self.0.take_if(|_| !driver.membership().wants_name())
        else {
            return;
        };
        let answer = if *driver.membership().name() == name {
            Ok(renamed_to(&selected, &name))
        } else {
            let message = "an admin must sign the new name, but none has answered: start an \
                admin's machine, and try again; if this machine is an admin, start the one with \
                the root key, or give the printed key with --root-key FILE";
            Err(Status::deadline_exceeded(message))
        };
        let _gone = reply.send(answer);
    }
}

fn rename_guest(driver: &mut Driver, guest: &str, name: Name) -> Result<api::RenameReply, Status> {
    let node = name.to_string();
    let renamed = driver.transact(|driver| {
        driver.must_have_room(StateFile::Guests)?;
        let mut naming = driver.naming_mut();
        Ok(naming.rename_guest(guest, name, clock::now())?)
    });
    let former_name = renamed.map_err(status)?.to_string();
    Ok(api::RenameReply {
        node,
        former_name,
        ..<_>::default()
    })
}

fn renamed_to(selected: &Selected, name: &Name) -> api::RenameReply {
    api::RenameReply {
        node: name.to_string(),
        id: selected.node.to_string(),
        former_name: selected.name.to_string(),
        ..<_>::default()
    }
}

#[cfg(test)]
mod tests {
    use std::net::IpAddr;

    use super::*;

    #[test]
    fn a_request_for_an_invite_is_parsed() {
        let request = api::InviteRequest {
            node_name: Some("Web-1".to_owned()),
            address: Some("10.7.0.9".to_owned()),
            role: api::Role::Admin.into(),
            expires_s: 60,
            services: vec!["Web".to_owned()],
            tags: ["b", "a", "B"].map(str::to_owned).to_vec(),
            replaces: None,
            is_ephemeral: true,
            uses: None,
            is_reusable: false,
            user: Some("Ana".to_owned()),
        };
        let InviteRequest {
            name,
            address,
            role,
            life,
            services,
            tags,
            replaces,
            is_ephemeral,
            uses,
            owner,
            workload,
        } = parse_invite(request).unwrap();
        assert_eq!(workload, None);
        assert_eq!(owner, "ana".parse().ok());
        assert!(is_ephemeral && uses == Some(1));
        assert_eq!(
            (name, address),
            ("web-1".parse().ok(), Some(IpAddr::from([10, 7, 0, 9])))
        );
        assert_eq!(tags, ["a", "b"].map(|tag| tag.parse().unwrap()));
        assert!(matches!(role, InviteRole::Admin));
        assert_eq!(
            (life, services, replaces),
            (Duration::from_mins(1), vec!["web".parse().unwrap()], None)
        );
        let replacing = api::InviteRequest {
            expires_s: 60,
            replaces: Some("b".to_owned()),
            ..api::InviteRequest::default()
        };
        let replacing = parse_invite(replacing).unwrap();
        assert!(matches!(replacing.role, InviteRole::Member));
        assert_eq!(replacing.replaces.as_deref(), Some("b"));
    }

    #[test]
    fn malformed_requests_for_an_invite_are_refused() {
        let good = api::InviteRequest {
            expires_s: 60,
            ..api::InviteRequest::default()
        };
        assert!(parse_invite(good.clone()).is_ok());
        for request in [
            api::InviteRequest {
                expires_s: 0,
                ..good.clone()
            },
            api::InviteRequest {
                uses: Some(2),
                is_reusable: true,
                ..good.clone()
            },
            api::InviteRequest {
                expires_s: u64::MAX,
                ..good.clone()
            },
            api::InviteRequest {
                node_name: Some("no.label".to_owned()),
                ..good.clone()
            },
            api::InviteRequest {
                services: vec!["a.b".to_owned()],
                ..good.clone()
            },
            api::InviteRequest {
                address: Some("10.0.0".to_owned()),
                ..good.clone()
            },
            api::InviteRequest {
                node_name: Some("a".to_owned()),
                replaces: Some("b".to_owned()),
                ..good.clone()
            },
        ] {
            assert_eq!(
                parse_invite(request.clone()).unwrap_err().code(),
                tonic::Code::InvalidArgument,
                "{request:?}"
            );
        }
    }

    #[test]
    fn an_empty_dismissal_does_not_mean_all() {
        let parse = |entries: &[&str], all| {
            let entries = texts(entries);
            parse_dismissal(&api::DismissRequest { entries, all }).ok()
        };

        assert_eq!(parse(&["K3vq"], false), Some(texts(["k3vq"])));
        assert_eq!(parse(&[], true), Some(vec![]));
        assert_eq!(parse(&[], false), None);
        assert_eq!(parse(&[""], false), None);
        assert_eq!(parse(&["k3vq"], true), None);
    }

    #[test]
    fn a_recovery_key_has_no_holder_or_three() {
        let holders = |names: &[&str]| {
            parse_holders(&names.iter().map(ToString::to_string).collect::<Vec<_>>())
        };
        assert_eq!(holders(&[]).unwrap(), None);
        let three = ["anna", "ben", "cleo"].map(|name| name.parse().unwrap());
        assert_eq!(holders(&["Anna", "ben", "cleo"]).unwrap(), Some(three));
        for wrong in [
            &["anna"][..],
            &["anna", "ben", "anna"],
            &["anna", "ben", "cleo", "dora"],
            &["a.b", "c", "d"],
        ] {
            assert!(holders(wrong).is_err(), "{wrong:?}");
        }
    }
}
