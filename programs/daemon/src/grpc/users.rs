//! Users and groups.

use std::time::Instant;

use hopmesh::engine::Driver;
use node::{CommandError, Granted, Sso, UserCommands, UserOutcome, UserView};
use platform::clock;
use tonic::{Request, Response, Status};
use wire::Name;
use wire::user::UserRequest;

use super::Reply;
use super::convert::{invalid, notices, parse_name_set, parse_node, status, texts};
use super::membership::{invite_reply, parse_invite};
use crate::control_thread::ControlThread;

/// The highest limit for the devices of a user. Each device may have an invite on an admin.
const LIMIT_MAX: u16 = 1000;

#[tonic::async_trait]
impl api::users_server::Users for ControlThread {
    async fn list(&self, _: Request<api::ListUsersRequest>) -> Reply<api::ListUsersReply> {
        let views = self.run(|driver| Ok(driver.users().list(clock::now())));
        let users = views.await?.into_iter().map(user).collect();
        Ok(Response::new(api::ListUsersReply { users }))
    }

    async fn add(&self, call: Request<api::AddUserRequest>) -> Reply<api::UserReply> {
        let request = call.into_inner();
        let groups = parse_name_set(&request.groups)?;
        let limit = request.limit.map(parse_limit).transpose()?;
        let name: Name = request.name.parse().map_err(invalid)?;
        let terms = request.invite_expires_s.map(|expires_s| {
            parse_invite(api::InviteRequest {
                expires_s,
                user: Some(request.name),
                ..<_>::default()
            })
        });
        let terms = terms.transpose()?;

        let added = self.run(move |driver| {
            let is_new = driver.membership().ledger().user(&name).is_none();
            let add =
                |driver: &mut Driver| driver.users_mut().add(&name, groups, limit, clock::now());
            let Some(terms) = terms.filter(|_| is_new) else {
                let added = driver.transact(|driver| Ok(add(driver)?));
                return added.map(user_reply).map_err(status);
            };

            let (outcome, invite) = driver.invite_after(&terms, add).map_err(status)?;
            Ok(api::UserReply {
                invite: Some(invite_reply(driver, &invite, Some(&name))),
                ..user_reply(outcome)
            })
        });
        added.await.map(Response::new)
    }

    async fn edit(&self, call: Request<api::EditUserRequest>) -> Reply<api::UserReply> {
        let request = call.into_inner();
        let add = parse_name_set(&request.add_groups)?;
        let remove = parse_name_set(&request.remove_groups)?;
        let limit = request.limit.map(parse_limit).transpose()?;
        if let Some(group) = add.iter().find(|group| remove.contains(group)) {
            return Err(invalid(format!("{group} cannot be both added and removed")));
        }
        self.change_user(&request.name, move |users, name, now| {
            users.edit(name, &add, &remove, limit, now)
        })
        .await
    }

    async fn approve(&self, call: Request<api::UserRequest>) -> Reply<api::UserReply> {
        self.change_user(&call.get_ref().name, |users, name, now| {
            users.approve(name, now)
        })
        .await
    }

    async fn suspend(&self, call: Request<api::UserRequest>) -> Reply<api::UserReply> {
        self.change_user(&call.get_ref().name, |users, name, now| {
            users.suspend(name, now)
        })
        .await
    }

    async fn resume(&self, call: Request<api::UserRequest>) -> Reply<api::UserReply> {
        self.change_user(&call.get_ref().name, |users, name, now| {
            users.resume(name, now)
        })
        .await
    }

    async fn remove(&self, call: Request<api::RemoveUserRequest>) -> Reply<api::UserReply> {
        let request = call.into_inner();
        let name: Name = request.name.parse().map_err(invalid)?;
        let checked = self.run(move |driver| {
            let ledger = driver.membership().ledger();
            if ledger.user(&name).is_none() && ledger.has_had_user(&name) {
                return Ok(None);
            }
            let view = driver.users().view_removable(&name, clock::now());
            let view = view.map_err(status)?;
            let has_admin = view
                .machines
                .iter()
                .any(|it| driver.membership().members().is_admin(&it.node));
            Ok(Some((view, has_admin)))
        });
        let Some((view, has_admin)) = checked.await? else {
            self.note_change(false);
            return Ok(Response::new(api::UserReply::default()));
        };
        if request.is_dry_run {
            return Ok(Response::new(api::UserReply {
                user: Some(user(view)),
                ..<_>::default()
            }));
        }

        if has_admin {
            self.catch_up().await?;
        }
        self.change_user(&request.name, |users, name, now| users.remove(name, now))
            .await
    }

    async fn set_limit(&self, call: Request<api::SetUserLimitRequest>) -> Reply<api::UserReply> {
        let request = call.into_inner();
        let limit = parse_limit(request.limit)?;
        self.change_user(&request.name, move |users, name, now| {
            users.set_limit(name, limit, now)
        })
        .await
    }

    async fn link(&self, call: Request<api::LinkUserRequest>) -> Reply<api::UserReply> {
        let api::LinkUserRequest { name, address } = call.into_inner();
        self.change_user(&name, move |users, name, now| {
            users.link(name, address.as_deref(), now)
        })
        .await
    }

    async fn assign(&self, call: Request<api::AssignUserRequest>) -> Reply<api::AssignUserReply> {
        let request = call.into_inner();
        let machine = parse_node(request.machine)?;
        let owner = parse_user(request.user.as_deref())?;
        let user = owner.as_ref().map(Name::to_string);

        let name = self
            .change(move |driver, now| driver.users_mut().assign(&machine, owner, now))
            .await?;
        Ok(Response::new(api::AssignUserReply {
            machine: name.to_string(),
            user,
            ..<_>::default()
        }))
    }

    async fn change_group(
        &self,
        call: Request<api::ChangeGroupRequest>,
    ) -> Reply<api::ChangeGroupReply> {
        let request = call.into_inner();
        let group: Name = request.group.parse().map_err(invalid)?;
        let (add, remove) = (
            parse_name_set(&request.add)?,
            parse_name_set(&request.remove)?,
        );
        if let Some(user) = add.iter().find(|user| remove.contains(user)) {
            return Err(invalid(format!("{user} cannot be both added and removed")));
        }

        if add.is_empty() {
            let wanted = group.clone();
            let exists = move |driver: &Driver| {
                let mut users = driver.membership().ledger().verdict().users.keys();
                users.any(|it| {
                    driver
                        .membership()
                        .ledger()
                        .user(it)
                        .is_some_and(|it| it.groups.contains(&wanted))
                })
            };
            self.must_have_existed(format!("group {group}"), exists)
                .await?;
        }

        let name = group.to_string();
        let changed = self.change(move |driver, now| {
            driver
                .users_mut()
                .change_group(&group, &add, &remove, now)?;
            let mut users = driver.users().list(now);
            users.retain(|user| user.groups.contains(&group));
            Ok(users)
        });
        let users = changed.await?;
        Ok(Response::new(api::ChangeGroupReply {
            group: name,
            users: texts(users.iter().map(|user| &user.name)),
            ..<_>::default()
        }))
    }
}

impl ControlThread {
    async fn change_user(
        &self,
        name: &str,
        command: impl FnOnce(&mut UserCommands<'_>, &Name, Instant) -> Result<UserOutcome, CommandError>
        + Send
        + 'static,
    ) -> Reply<api::UserReply> {
        let name: Name = name.parse().map_err(invalid)?;
        let outcome = self
            .change(move |driver, now| command(&mut driver.users_mut(), &name, now))
            .await?;
        Ok(Response::new(user_reply(outcome)))
    }

    /// Sends a user's request to an admin or a host, and waits for the answer.
    pub(super) async fn request(&self, request: UserRequest) -> Result<Granted, Status> {
        let granted = self.wait(|driver| driver.ask(request)).await?;
        self.note_change(true);
        Ok(granted)
    }
}

fn user_reply(outcome: UserOutcome) -> api::UserReply {
    api::UserReply {
        user: Some(user(outcome.user)),
        is_changed: outcome.is_changed,
        warnings: texts(&outcome.warnings),
        warning_details: notices(&outcome.warnings),
        invite: None,
    }
}

/// The error for an answer that does not fit its request.
pub(super) fn unexpected_answer() -> Status {
    Status::internal("the other machine has sent an unexpected answer")
}

pub(super) fn parse_user(text: Option<&str>) -> Result<Option<Name>, Status> {
    text.map(|name| name.parse().map_err(invalid)).transpose()
}

fn parse_limit(limit: u32) -> Result<u16, Status> {
    let limit = u16::try_from(limit).ok().filter(|it| *it <= LIMIT_MAX);
    limit.ok_or_else(|| invalid(format!("a user can have at most {LIMIT_MAX} devices")))
}

fn user(view: UserView) -> api::User {
    let login = match &view.sso {
        Sso::Disputed => api::LoginState::Disputed,
        sso if sso.blocks() => api::LoginState::Ended,
        Sso::Unlinked => api::LoginState::Unlinked,
        Sso::Expected { .. } => api::LoginState::Expected,
        Sso::Linked(_) => api::LoginState::Valid,
    };
    api::User {
        login: login.into(),
        address: view.sso.address().map(str::to_owned),
        login_left_s: view
            .login_left_s
            .filter(|_| login == api::LoginState::Valid),
        name: view.name.to_string(),
        is_approved: view.is_approved,
        is_suspended: view.is_suspended,
        groups: texts(&view.groups),
        limit: view.limit.into(),
        machines: texts(view.machines.iter().map(|machine| &machine.name)),
        guests: texts(view.guests.iter().map(|guest| &guest.name)),
        invited: u32::try_from(view.invited).unwrap_or(u32::MAX),
    }
}
