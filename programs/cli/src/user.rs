//! `user`: adds, lists, suspends and removes people, and gives them devices.

use std::io::Write;
use std::time::Duration;

use clap::{Args, Subcommand};
use cmdline::{Context, Failure};
use serde_json::json;

use super::client::{self, Daemon};
use super::root_key::Lender;
use super::text::{self, Table, Tone};
use super::{doctor, invite, policy, question, value};

/// Add, list, suspend or remove people, who manage their own devices
#[derive(Debug, Subcommand)]
#[command(after_help = "Example:\n  \
    hopmesh user add ana --group ops\n  \
    hopmesh user list\n  \
    hopmesh user suspend ana\n\n\
    On a user's machine, `hopmesh invite`, `hopmesh guest add`, `hopmesh rename` and `hopmesh revoke` \
    manage that user's devices. An admin's machine must be online for that.")]
pub(super) enum User {
    /// Add a user, and print the invite for their first machine
    #[command(
        after_help = "Example:\n  hopmesh user add ana --group ops --expires 7d\n\n\
        The first user needs an access policy. The name of a removed user cannot be used again."
    )]
    Add(Add),
    /// Let a user from single sign-on have the SSH accounts of that name
    #[command(after_help = "Example:\n  hopmesh user approve ana\n\n\
        A login takes its user's name from the address. `ssh:{user}` applies only after you have \
        approved that name, because an account such as `deploy` may be somebody else's.")]
    Approve(Named),
    /// List the users with their groups and devices
    #[command(after_help = "Example:\n  hopmesh user list")]
    List,
    /// Block all devices and invites of a user at once
    #[command(after_help = "Example:\n  hopmesh user suspend ana")]
    Suspend(Named),
    /// Let a suspended user back in
    #[command(after_help = "Example:\n  hopmesh user resume ana")]
    Resume(Named),
    /// Remove a user for good, with all devices and invites
    #[command(after_help = "Example:\n  hopmesh user remove ana\n\n\
        To keep one of the machines, run `hopmesh user unassign MACHINE` first.")]
    Remove {
        #[command(flatten)]
        user: Named,
        /// Do not ask first
        #[arg(long, short = 'y')]
        yes: bool,
    },
    /// Set how many devices a user may have without asking an admin
    #[command(after_help = "Example:\n  hopmesh user limit ana 3")]
    Limit {
        #[command(flatten)]
        user: Named,
        /// Number of machines, guests and open invites, up to 1000
        #[arg(value_name = "COUNT", value_parser = clap::value_parser!(u32).range(0..=1000))]
        count: u32,
    },
    /// Let the account with this address log in as an existing user
    #[command(after_help = "Example:\n  hopmesh user link ana ana@example.org\n\n\
        The account gets all devices and access of the user, and its login unblocks them. So for \
        another person, run `hopmesh user add` first.")]
    Link {
        #[command(flatten)]
        user: Named,
        /// E-mail address at the identity provider
        #[arg(value_name = "ADDRESS")]
        address: String,
    },
    /// Forget a user's account; the devices then work without a login
    #[command(after_help = "Example:\n  hopmesh user unlink ana")]
    Unlink(Named),
    /// Give an existing machine or guest to a user
    #[command(after_help = "Example:\n  hopmesh user assign ana laptop")]
    Assign {
        #[command(flatten)]
        user: Named,
        /// Name, mesh address or ID prefix of a machine or guest without tags
        #[arg(value_name = "MACHINE|GUEST", value_parser = value::node)]
        machine: String,
    },
    /// Take a machine or guest from its user; it stays in the network
    #[command(after_help = "Example:\n  hopmesh user unassign laptop")]
    Unassign {
        /// Name, mesh address or ID prefix of a machine or guest
        #[arg(value_name = "MACHINE|GUEST", value_parser = value::node)]
        machine: String,
    },
}

#[derive(Debug, Args)]
pub(super) struct Named {
    /// Name of the user
    #[arg(value_name = "USER", value_parser = value::label)]
    name: String,
}

#[derive(Debug, Args)]
pub(super) struct Add {
    #[command(flatten)]
    user: Named,
    /// Group of the user, for the access policy; can be repeated
    #[arg(long, value_name = "GROUP", value_parser = value::label)]
    group: Vec<String>,
    /// How many devices the user may have without asking an admin (default: 10)
    #[arg(long, value_name = "COUNT", value_parser = clap::value_parser!(u32).range(0..=1000))]
    limit: Option<u32>,
    /// How long the invite is valid: 30s, 10m, 1h, 7d
    #[arg(long, value_name = "TIME", default_value = "1d", value_parser = value::expires)]
    expires: Duration,
    /// Print no invite, for a user whose machines are members already
    #[arg(long, conflicts_with = "expires")]
    no_invite: bool,
}

impl User {
    pub(super) fn run(self, context: &mut Context<'_>, err: &mut dyn Write) -> Result<(), Failure> {
        match self {
            Self::Add(add) => add.run(context, err),
            Self::List => {
                let reply = list(context)?;
                if reply.users.is_empty() {
                    let add = context.command_line("user add USER");
                    return context.print(&reply, [format!("No users yet: `{add}` adds one.")]);
                }
                context.print(&reply, table(&reply.users).render(context.screen))
            }
            Self::Approve(Named { name }) => approve(name, context),
            Self::Suspend(Named { name }) => suspend(name, context),
            Self::Resume(Named { name }) => resume(name, context),
            Self::Remove { user, yes } => remove(user.name, yes, context, err),
            Self::Limit { user, count } => set_limit(user.name, count, context),
            Self::Link { user, address } => link(user.name, Some(address), context),
            Self::Unlink(Named { name }) => link(name, None, context),
            Self::Assign { user, machine } => assign(machine, Some(user.name), context),
            Self::Unassign { machine } => assign(machine, None, context),
        }
    }
}

impl Add {
    fn run(self, context: &mut Context<'_>, err: &mut dyn Write) -> Result<(), Failure> {
        let name = self.user.name;
        let daemon = Daemon::reach(context)?;
        let request = api::AddUserRequest {
            name: name.clone(),
            groups: self.group,
            limit: self.limit,
            invite_expires_s: (!self.no_invite).then_some(self.expires.as_secs()),
        };
        let added = policy::first::call(context, || {
            daemon.call(async |client| client.users().add(request.clone()).await)
        })?;

        let result = if added.is_changed {
            format!("Added the user {name}.")
        } else {
            let invite = context.command_line(&format!("invite --user {name}"));
            format!("The user {name} exists already. `{invite}` prints an invite.")
        };
        let Some(mut invited) = added.invite.clone() else {
            return context.print(&added, text::with_warnings(result, &added.warnings));
        };
        doctor::apply_legacy_rules(&mut invited.outside, context);

        if context.json() {
            let mut both = json!(invited);
            both["added"] = json!(added.user);
            return context.print_json(&both);
        }
        if context.screen.is_terminal {
            context.print_lines([result])?;
        }
        invite::print(&invited, "one machine", self.expires, context, err)
    }
}

pub(super) fn list(context: &Context<'_>) -> Result<api::ListUsersReply, Failure> {
    client::call(context, async |client| {
        client.users().list(api::ListUsersRequest {}).await
    })
}

fn table(users: &[api::User]) -> Table<6> {
    let headings = ["USER", "STATE", "GROUPS", "DEVICES", "INVITES", "LIMIT"];
    let mut table = Table::with_headings(headings).abbreviating(&["GROUPS", "DEVICES"]);

    let cell = |names: &[String]| text::cell((!names.is_empty()).then(|| names.join(" ")));
    for user in users {
        let (state, tone) = state(user);
        table.row([
            user.name.clone(),
            state,
            cell(&user.groups),
            cell(&devices(user)),
            user.invited.to_string(),
            user.limit.to_string(),
        ]);
        table.colour("STATE", tone);
    }
    table
}

fn state(user: &api::User) -> (String, Tone) {
    use api::LoginState::{Disputed, Ended, Expected, Unlinked, Unspecified, Valid};

    let (state, tone) = match (user.login(), user.login_left_s) {
        _ if user.is_suspended => ("suspended", Tone::Warning),
        (Ended, _) => ("logged out", Tone::Warning),
        (Disputed, _) => ("disputed", Tone::Warning),
        (Expected, _) => ("awaits login", Tone::Good),
        (Valid, Some(0)) => ("login overdue", Tone::Warning),
        (Valid, Some(left_s)) => {
            return (
                format!("expires in {}", wire::rough_time(left_s)),
                Tone::Good,
            );
        }
        (Valid | Unlinked | Unspecified, _) => ("active", Tone::Good),
    };
    (state.to_owned(), tone)
}

/// Whether a user's devices are blocked.
fn is_blocked(user: &api::User) -> bool {
    user.is_suspended
        || matches!(
            user.login(),
            api::LoginState::Ended | api::LoginState::Disputed
        )
}

fn devices(user: &api::User) -> Vec<String> {
    [&user.machines[..], &user.guests].concat()
}

/// Example: `ana, with laptop, phone and all invites`.
fn with_devices(reply: &api::UserReply) -> String {
    let user = reply.user.clone().unwrap_or_default();
    match devices(&user).join(", ") {
        names if names.is_empty() => format!("{}, with all invites", user.name),
        names => format!("{}, with {names} and all invites", user.name),
    }
}

fn approve(name: String, context: &mut Context<'_>) -> Result<(), Failure> {
    let request = api::UserRequest { name };
    let reply = client::call(context, async |client| {
        client.users().approve(request).await
    })?;

    let api::User { name, address, .. } = reply.user.clone().unwrap_or_default();
    let address = address.map(|it| format!(" ({it})")).unwrap_or_default();
    let line = if reply.is_changed {
        format!("Approved {name}{address}: `ssh:{{user}}` now grants the accounts of that name.")
    } else {
        format!("{name}{address} is already approved.")
    };
    context.print_ok(&reply, &text::with_warnings(line, &reply.warnings))
}

fn suspend(name: String, context: &mut Context<'_>) -> Result<(), Failure> {
    let request = api::UserRequest { name: name.clone() };
    let reply = client::call(context, async |client| {
        client.users().suspend(request).await
    })?;

    let line = if reply.is_changed {
        format!("Suspended {}.", with_devices(&reply))
    } else {
        format!("{name} is already suspended.")
    };
    context.print_ok(&reply, &text::with_warnings(line, &reply.warnings))
}

fn resume(name: String, context: &mut Context<'_>) -> Result<(), Failure> {
    let request = api::UserRequest { name: name.clone() };
    let reply = client::call(context, async |client| client.users().resume(request).await)?;

    let line = if reply.user.as_ref().is_some_and(|user| user.is_suspended) {
        let status = context.command_line("status");
        format!("{name} stays blocked by a void removal: `{status}` says what to do.")
    } else if reply.user.as_ref().is_some_and(is_blocked) {
        format!("{name} is not suspended, but stays blocked until `hopmesh login` succeeds.")
    } else if reply.is_changed {
        format!("Resumed {}.", with_devices(&reply))
    } else {
        format!("{name} is not suspended.")
    };
    context.print_ok(&reply, &text::with_warnings(line, &reply.warnings))
}

fn remove(
    name: String,
    is_confirmed: bool,
    context: &mut Context<'_>,
    err: &mut dyn Write,
) -> Result<(), Failure> {
    let mut lender = Lender::reach(context)?;
    let mut call = |is_dry_run, err: &mut dyn Write| {
        lender.call(err, async |client| {
            let name = name.clone();
            client
                .users()
                .remove(api::RemoveUserRequest { name, is_dry_run })
                .await
        })
    };

    if !is_confirmed && question::can_ask() {
        let preview = call(true, err)?;
        let question = format!("Remove {}?", with_devices(&preview));
        if preview.user.is_some() && !question::confirm(&question, err)? {
            return Err(Failure::Failed("nothing was changed".to_owned()));
        }
    }

    let reply = call(false, err)?;
    let line = match reply.user {
        Some(_) => format!("Removed {}.", with_devices(&reply)),
        None => format!("The user {name} is already removed."),
    };
    context.print_ok(&reply, &text::with_warnings(line, &reply.warnings))
}

fn set_limit(name: String, limit: u32, context: &mut Context<'_>) -> Result<(), Failure> {
    let line = format!("The limit for the devices of {name} is now {limit}.");
    let request = api::SetUserLimitRequest { name, limit };
    let reply = client::call(context, async |client| {
        client.users().set_limit(request).await
    })?;
    context.print_ok(&reply, &[line])
}

fn link(name: String, address: Option<String>, context: &mut Context<'_>) -> Result<(), Failure> {
    let line = match &address {
        Some(address) => format!("The next account that logs in as {address} belongs to {name}."),
        None => format!("The devices of {name} now work without a login."),
    };
    let request = api::LinkUserRequest { name, address };
    let reply = client::call(context, async |client| client.users().link(request).await)?;
    context.print_ok(&reply, &text::with_warnings(line, &reply.warnings))
}

fn assign(machine: String, user: Option<String>, context: &mut Context<'_>) -> Result<(), Failure> {
    let request = api::AssignUserRequest { machine, user };
    let reply = client::call(context, async |client| client.users().assign(request).await)?;

    let user = reply.user.as_deref().unwrap_or("no user");
    let line = format!("{} now belongs to {user}.", reply.machine);
    context.print_ok(&reply, &text::with_warnings(line, &reply.warnings))
}
