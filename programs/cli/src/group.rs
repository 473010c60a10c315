//! `group`: puts users into the groups that the access policy names.

use std::collections::BTreeMap;

use clap::{Args, Subcommand};
use cmdline::{Context, Failure};
use serde_json::json;

use super::text::{self, Table};
use super::{client, user, value};

/// Add users to groups, which the access policy can name; list or remove them
#[derive(Debug, Subcommand)]
#[command(after_help = "Example:\n  \
    hopmesh group add ops ana bob\n  \
    hopmesh group list\n\n\
    A group exists while it has users.")]
pub(super) enum Group {
    /// Add users to a group
    #[command(after_help = "Example:\n  hopmesh group add ops ana bob")]
    Add(Members),
    /// List the groups with their users
    #[command(after_help = "Example:\n  hopmesh group list")]
    List,
    /// Remove users from a group
    #[command(after_help = "Example:\n  hopmesh group remove ops bob")]
    Remove(Members),
}

#[derive(Debug, Args)]
pub(super) struct Members {
    /// Name of the group
    #[arg(value_name = "GROUP", value_parser = value::label)]
    group: String,
    /// Names of the users
    #[arg(value_name = "USER", value_parser = value::label, required = true)]
    users: Vec<String>,
}

impl Group {
    pub(super) fn run(self, context: &mut Context<'_>) -> Result<(), Failure> {
        let (group, add, remove) = match self {
            Self::List => return list(context),
            Self::Add(Members { group, users }) => (group, users, vec![]),
            Self::Remove(Members { group, users }) => (group, vec![], users),
        };

        let request = api::ChangeGroupRequest { group, add, remove };
        let reply = client::call(context, async |client| {
            client.users().change_group(request).await
        })?;

        let line = match &reply.users[..] {
            [] => format!("The group {} now has no users.", reply.group),
            users => format!("The group {} now has {}.", reply.group, users.join(", ")),
        };
        context.print_ok(&reply, &text::with_warnings(line, &reply.warnings))
    }
}

fn list(context: &mut Context<'_>) -> Result<(), Failure> {
    let users = user::list(context)?.users;
    let mut groups = BTreeMap::<&str, Vec<&str>>::new();
    for user in &users {
        for group in &user.groups {
            groups.entry(group).or_default().push(&user.name);
        }
    }

    let reply = json!({ "groups": groups });
    if groups.is_empty() {
        let add = context.command_line("group add GROUP USER");
        return context.print(&reply, [format!("No groups yet: `{add}` adds one.")]);
    }

    let mut table = Table::with_headings(["GROUP", "USERS"]).abbreviating(&["USERS"]);
    for (group, users) in &groups {
        table.row([(*group).to_owned(), users.join(" ")]);
    }
    context.print(&reply, table.render(context.screen))
}
