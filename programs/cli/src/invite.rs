//! `invite`: creates, lists and cancels invites.

use std::io::Write;
use std::net::IpAddr;
use std::time::Duration;

use api::{InviteState, InviteSummary, Named};
use clap::{Args, Subcommand, ValueEnum};
use cmdline::{Context, Failure};
use platform::advice::privileged;

use super::text::{self, Line, Table, Tone};
use super::{client, doctor, root_key, value};

/// Characters of an id in the table: enough to tell the invites of a network apart.
const ID_SHOWN: usize = 8;
/// Names of machines in one cell of the table.
const MACHINES_SHOWN_MAX: usize = 5;

/// Print an invite that adds machines; list or remove invites
#[derive(Debug, Args)]
#[command(args_conflicts_with_subcommands = true)]
#[command(after_help = "Example:\n  \
        hopmesh invite --machine-name laptop --expires 10m\n  \
        hopmesh invite --uses 5 --tag server\n  \
        hopmesh invite --reusable --ephemeral --expires 30d\n  \
        hopmesh invite remove k3vq7dma\n\n\
        Keep the invite secret: the machines that use it first become members. It also works \
        while this machine is off.")]
pub(super) struct Invite {
    #[command(subcommand)]
    command: Option<Command>,
    /// Name of the new machine (default: it chooses one)
    #[arg(long = "machine-name", value_name = "NAME")]
    #[arg(value_parser = value::label, allow_hyphen_values = true)]
    node_name: Option<String>,
    /// IPv4 mesh address of the new machine (default: a free one)
    #[arg(long, value_name = "A")]
    address: Option<IpAddr>,
    /// Role of the new machine; an admin can invite, assign and revoke, and its invite needs the
    /// root key
    #[arg(long, value_enum, default_value_t = Role::Member)]
    role: Role,
    /// How long the invite is valid: 30s, 10m, 1h, 7d
    #[arg(long, value_name = "TIME", default_value = "1h", value_parser = value::expires)]
    expires: Duration,
    /// How many machines may join with the invite, up to 1000 (default: 1)
    #[arg(long, value_name = "COUNT", value_parser = clap::value_parser!(u32).range(1..=1000))]
    uses: Option<u32>,
    /// Let any number of machines join, until the invite expires or is cancelled
    #[arg(long, conflicts_with = "uses")]
    reusable: bool,
    /// Service name to reserve for the new machine; can be repeated
    #[arg(long, value_name = "NAME", value_parser = value::label)]
    service: Vec<String>,
    /// Tag of the new machine, for the access policy; can be repeated
    #[arg(long, value_name = "TAG", value_parser = value::tag)]
    tag: Vec<String>,
    /// Machine to replace: the new one gets its name, addresses and role, and the old keys are
    /// revoked
    #[arg(long, value_name = "MACHINE", value_parser = value::node, conflicts_with_all = ["node_name", "address", "role", "service", "tag"])]
    replace: Option<String>,
    /// Remove the new machine, with its name and address, some minutes after it was last seen
    #[arg(long, conflicts_with = "replace")]
    ephemeral: bool,
    /// User to whom the new machine belongs (default: none; on a user's machine that is no admin,
    /// that user)
    #[arg(long, value_name = "USER", value_parser = value::label, conflicts_with_all = ["tag", "ephemeral", "replace"])]
    user: Option<String>,
}

/// Role of the invited machine.
#[derive(Debug, Clone, Copy, ValueEnum)]
enum Role {
    Member,
    Admin,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// List the open invites of all admins
    #[command(after_help = "Example:\n  hopmesh invite list --all")]
    List {
        /// Include used, cancelled and expired invites
        #[arg(long)]
        all: bool,
    },
    /// Remove an invite; machines that have joined with it stay
    #[command(after_help = "Example:\n  hopmesh invite remove k3vq7dma")]
    Remove {
        /// ID from `hopmesh invite list`, or the invite itself
        #[arg(value_name = "ID")]
        invite: String,
    },
    /// Show or set whether members admit machines while no admin is online
    #[command(after_help = "Example:\n  hopmesh invite provisional off\n\n\
        Such a machine is a provisional member until an admin is online and confirms it.")]
    Provisional {
        /// The new setting, for the whole network (admins only)
        #[arg(value_enum)]
        setting: Option<Setting>,
    },
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(super) enum Setting {
    On,
    Off,
}

impl Invite {
    pub(super) fn run(self, context: &mut Context<'_>, err: &mut dyn Write) -> Result<(), Failure> {
        match self.command {
            None => self.create(context, err),
            Some(Command::List { all }) => list(all, context),
            Some(Command::Remove { invite }) => cancel(invite, context),
            Some(Command::Provisional { setting }) => provisional(setting, context),
        }
    }

    fn create(self, context: &mut Context<'_>, err: &mut dyn Write) -> Result<(), Failure> {
        let role = match self.role {
            Role::Member => api::Role::Member,
            Role::Admin => api::Role::Admin,
        };

        let request = api::InviteRequest {
            node_name: self.node_name,
            address: self.address.map(|address| address.to_string()),
            role: role.into(),
            expires_s: self.expires.as_secs(),
            services: self.service,
            tags: self.tag,
            replaces: self.replace,
            is_ephemeral: self.ephemeral,
            uses: self.uses,
            is_reusable: self.reusable,
            user: self.user,
        };
        let mut reply = root_key::call(context, err, async |client| {
            client.membership().invite(request.clone()).await
        })?;
        doctor::apply_legacy_rules(&mut reply.outside, context);

        let uses = match (&request.replaces, self.uses) {
            (Some(replaced), _) => format!("one machine in place of {replaced}"),
            _ if self.reusable => "any number of machines".to_owned(),
            (None, None | Some(1)) => "one machine".to_owned(),
            (None, Some(uses)) => format!("{uses} machines"),
        };
        print(&reply, &uses, self.expires, context, err)
    }
}

/// Prints a new invite, which adds `uses`. A pipe gets only the invite, so that scripts can capture
/// it.
pub(super) fn print(
    reply: &api::InviteReply,
    uses: &str,
    life: Duration,
    context: &mut Context<'_>,
    err: &mut dyn Write,
) -> Result<(), Failure> {
    let outside = text::outside(
        reply.outside.as_ref(),
        api::OutsideAccess::text_for_machines,
        &context.program(),
        context.screen,
    );
    if !context.screen.is_terminal {
        if !context.json() {
            for line in outside {
                let _closed = writeln!(err, "{line}");
            }
        }
        return context.print(reply, [&reply.invite]);
    }

    let owner = text::optional(" of ", &reply.user);
    let terms = format!(
        "This invite is secret. It adds {uses}{owner} within {}:",
        text::duration(life)
    );
    let cancel = context.command_line(&format!("invite remove {}", short_id(&reply.id)));
    let join = &format!(
        "On the new machine, run {} and paste it.",
        privileged("hopmesh join")
    );

    let cancel = format!("To remove it, run `{cancel}`.");
    let lines = [&terms, "", &reply.invite, "", join, &cancel, ""].map(Line::from);
    context.print(reply, lines.into_iter().chain(outside))
}

fn list(all: bool, context: &mut Context<'_>) -> Result<(), Failure> {
    let request = api::ListInvitesRequest { all };
    let reply = client::call(context, async |client| {
        client.membership().list_invites(request).await
    })?;

    if reply.invites.is_empty() {
        let kind = if all { "invites" } else { "open invites" };
        let command = context.command_line("invite");
        return context.print(&reply, [format!("No {kind}: `{command}` prints one.")]);
    }

    let headings = [
        "ID",
        "STATE",
        "USED",
        "EXPIRES IN",
        "BY",
        "TERMS",
        "MACHINES",
    ];
    let mut table = Table::with_headings(headings)
        .abbreviating(&["TERMS"])
        .wide_only(&["MACHINES"]);

    for invite in &reply.invites {
        let is_open = invite.state() == InviteState::Open;
        let used = invite.used;
        table.row([
            short_id(&invite.id),
            invite.state().name().to_owned(),
            invite
                .uses
                .map_or_else(|| used.to_string(), |uses| format!("{used} of {uses}")),
            text::cell(is_open.then(|| text::duration(Duration::from_secs(invite.left_s)))),
            invite.created_by.clone(),
            terms(invite),
            text::abridged(invite.machines.iter().cloned(), MACHINES_SHOWN_MAX),
        ]);
        table.colour("STATE", if is_open { Tone::Good } else { Tone::Faint });
    }

    context.print(&reply, table.render(context.screen))
}

/// The beginning of an invite's ID, as people see it.
pub(super) fn short_id(id: &str) -> String {
    id.chars().take(ID_SHOWN).collect()
}

/// The terms of an invite, the most important first.
fn terms(invite: &InviteSummary) -> String {
    let flags = [
        (invite.is_admin, "admin"),
        (invite.uses.is_none(), "reusable"),
        (invite.is_ephemeral, "ephemeral"),
    ];
    let mut words: Vec<String> = flags
        .iter()
        .filter(|(is_set, _)| *is_set)
        .map(|(_, word)| word.to_string())
        .collect();
    words.extend(
        invite
            .replaces
            .iter()
            .map(|node| format!("replaces:{node}")),
    );
    words.extend(invite.user.iter().map(|user| format!("user:{user}")));
    words.extend(invite.node_name.iter().map(|name| format!("node:{name}")));
    words.extend(invite.address.clone());
    words.extend(invite.tags.iter().map(|tag| format!("tag:{tag}")));
    words.extend(invite.services.iter().map(|name| format!("service:{name}")));
    text::cell((!words.is_empty()).then(|| words.join(" ")))
}

fn cancel(invite: String, context: &mut Context<'_>) -> Result<(), Failure> {
    let request = api::CancelInviteRequest { invite };
    let reply = client::call(context, async |client| {
        client.membership().cancel_invite(request).await
    })?;

    let invite = reply.invite.clone().unwrap_or_default();
    let id = short_id(&invite.id);
    let mut lines = vec![match invite.state() {
        InviteState::Open | InviteState::Suspended | InviteState::Unspecified => {
            format!("Cancelled invite {id}.")
        }
        InviteState::Used => format!("Invite {id} was already used."),
        InviteState::Cancelled => format!("Invite {id} was already cancelled."),
        InviteState::Expired => format!("Invite {id} had already expired."),
    }];

    if !invite.machines.is_empty() {
        let machines = text::abridged(invite.machines.into_iter(), MACHINES_SHOWN_MAX);
        lines.push(format!(
            "Joined with it: {machines}; `{}` removes one.",
            context.command_line("revoke MACHINE")
        ));
    }
    if reply.is_only_here {
        lines.push(
            "No other machine is connected: the others accept it until this one reaches them."
                .to_owned(),
        );
    }
    lines.extend(text::warnings(&reply.warnings));

    context.print_ok(&reply, &lines)
}

fn provisional(setting: Option<Setting>, context: &mut Context<'_>) -> Result<(), Failure> {
    let request = api::ProvisionalAdmissionRequest {
        is_allowed: setting.map(|setting| setting == Setting::On),
    };
    let reply = client::call(context, async |client| {
        client.membership().provisional_admission(request).await
    })?;
    let line = if reply.is_allowed {
        "Provisional admission is on: members admit machines while no admin is online."
    } else {
        "Provisional admission is off: an invite works only while an admin is online."
    };
    context.print(
        &reply,
        text::with_warnings(line.to_owned(), &reply.warnings),
    )
}
