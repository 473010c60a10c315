//! `policy`: shows, tests and changes the access policy. `access` contains `can` and `tag`.

pub(super) mod first;

use std::fs;
use std::io::{IsTerminal, stdin};
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::Context as _;
use api::PolicyState;
use clap::Subcommand;
use cmdline::{Context, Failure, failure};
use platform::{clock, entropy, file, terminal};
use policy::files::RULES;
use serde_json::json;
use tonic::Code;
use wire::policy::FILES_LENGTH_MAX;

use super::client::{self, Daemon};
use super::text::{self, Table, Tone};

/// Number of characters of a version's id that people see.
const SHORT_ID_LENGTH: usize = 10;
/// The error of `edit` on other machines, before the user spends time in the editor.
const NOT_ADMIN: &str = "only an admin may do this: run the command on a machine with the role \
    admin in `hopmesh machines`";

/// Show, test and change the rules for which machines may reach what
#[derive(Debug, Subcommand)]
#[command(after_help = r#"Example:
  hopmesh policy edit

A policy:
  default = "deny"
  [[allow]]
  from = ["tag:staff", "node:ana", "guest:phone@ana"]
  to = ["service:git", "tag:server tcp/22,443", "net:10.2.0.0/16 udp/53", "exit:*"]
  [[allow]]
  from = ["tag:sensor", "node:ana uid/1000"]
  to = ["topic:garden/#", "subscribe:weather/+", "channel:server"]
  [[expect]]
  from = "everyone"
  to = "node:ana tcp/22"
  is = "denied""#)]
pub(super) enum Policy {
    /// Print the rules that apply
    #[command(after_help = "Example:\n  hopmesh policy show")]
    Show {
        /// Name of the document
        #[arg(default_value = RULES)]
        document: String,
        /// Print this version from `policy log` instead
        #[arg(long, value_name = "ID")]
        at: Option<String>,
    },
    /// Change the rules in $EDITOR, see the effect, and sign them
    #[command(after_help = "Example:\n  hopmesh policy edit")]
    Edit {
        /// Name of the document
        #[arg(default_value = RULES)]
        document: String,
        /// Do not ask before signing
        #[arg(long, short)]
        yes: bool,
    },
    /// Replace the rules with a file, see the effect, and sign them
    #[command(after_help = "Example:\n  \
            hopmesh policy set access.toml\n\n\
            An empty NAME.rego removes that document.")]
    Set {
        /// A TOML file, NAME.rego, or - for TOML on standard input
        file: PathBuf,
        /// Refuse if the policy no longer has this digest from `policy show --json`
        #[arg(long, value_name = "DIGEST")]
        if_unchanged: Option<String>,
        /// Do not ask before signing
        #[arg(long, short)]
        yes: bool,
    },
    /// Run the expectations of a file and show its effect, without changing anything
    #[command(after_help = "Example:\n  hopmesh policy test access.toml")]
    Test {
        /// A TOML file, NAME.rego, or - for TOML on standard input
        file: PathBuf,
    },
    /// Show which version each machine applies
    #[command(after_help = "Example:\n  hopmesh policy status")]
    Status,
    /// Show the changes with their authors and times, latest first
    #[command(after_help = "Example:\n  hopmesh policy log -n 5")]
    Log {
        /// Number of changes
        #[arg(long, short = 'n', default_value_t = 20)]
        count: u32,
    },
}

impl Policy {
    pub(super) fn run(self, context: &mut Context<'_>) -> Result<(), Failure> {
        match self {
            Self::Show { document, at } => show(&document, at.unwrap_or_default(), context),
            Self::Edit { document, yes } => edit(&document, yes, context),
            Self::Set {
                file,
                if_unchanged,
                yes,
            } => {
                let change = api::PolicyChange {
                    digest: if_unchanged,
                    ..read(&file)?
                };
                set(change, yes, context)
            }
            Self::Test { file } => {
                let effect = test(read(&file)?, context)?;
                if context.json() {
                    context.print_json(&effect)
                } else {
                    Ok(())
                }
            }
            Self::Status => status(context),
            Self::Log { count } => log(count, context),
        }
    }
}

fn get(version: String, context: &Context<'_>) -> Result<api::GetPolicyReply, Failure> {
    let request = api::GetPolicyRequest {
        version,
        before: false,
    };
    client::call(context, async |client| client.policy().get(request).await)
}

fn show(document: &str, version: String, context: &mut Context<'_>) -> Result<(), Failure> {
    let reply = get(version, context)?;
    if context.json() {
        return context.print_json(&reply);
    }

    let documents = reply.documents;
    let names = documents.keys().cloned().collect::<Vec<_>>().join(", ");
    let missing = || {
        Failure::Failed(format!(
            "the policy has no document {document}, only {names}"
        ))
    };
    let text = documents.get(document).ok_or_else(missing)?;
    context.print_lines(text.replace('\t', "    ").lines())?;

    if documents.len() > 1 && std::io::stdout().is_terminal() {
        context.print_line(format!("# All documents: {names}"))?;
    }
    Ok(())
}

fn edit(document: &str, yes: bool, context: &mut Context<'_>) -> Result<(), Failure> {
    if document != RULES && !policy::files::is_rego(document) {
        return Err(Failure::Usage(format!(
            "documents are called {RULES} or NAME.rego"
        )));
    }

    // Only an admin can sign the result, so fail before the user has edited anything.
    let own = Daemon::reach(context)?.status()?.node;
    if own.is_some_and(|own| !own.roles.iter().any(|role| role == "admin")) {
        return Err(Failure::Failed(NOT_ADMIN.to_owned()));
    }

    let base = get(String::new(), context)?
        .documents
        .remove(document)
        .unwrap_or_default();
    let draft = Draft::create(document, &base)?;
    loop {
        let change = draft.edit().and_then(|()| read(&draft.path));
        let outcome = change.and_then(|change| {
            // With the base, the daemon can merge changes that other admins made in the meantime.
            let change = api::PolicyChange {
                base: Some(base.clone()),
                ..change
            };
            set(change, yes, context)
        });

        // After a failure the draft stays on disk, so that the user's text is not lost.
        let (code, reason) = match outcome {
            Ok(()) => return draft.remove(),
            Err(Failure::Coded(code, reason)) => (code, reason),
            Err(Failure::Usage(reason) | Failure::Failed(reason)) => {
                (failure::code_name(Code::Internal), reason)
            }
            Err(other) => return Err(other),
        };
        if !is_interactive(context) || !confirm(&format!("{reason}. Edit again?"), context)? {
            return Err(Failure::Coded(
                code,
                format!("{reason}; your text is in {}", draft.path.display()),
            ));
        }
    }
}

fn read(file: &Path) -> Result<api::PolicyChange, Failure> {
    let text = cmdline::input::read_text(file, FILES_LENGTH_MAX)?.to_string();
    let name = file
        .file_name()
        .and_then(|name| name.to_str())
        .filter(|name| name.ends_with(".rego"));
    Ok(api::PolicyChange {
        document: name.unwrap_or(RULES).to_owned(),
        text,
        ..<_>::default()
    })
}

/// Prints the effect of a change as text. Fails if it cannot be signed.
fn test(
    change: api::PolicyChange,
    context: &mut Context<'_>,
) -> Result<api::PolicyEffect, Failure> {
    let effect = client::call(context, async |client| client.policy().test(change).await)?;
    if !context.json() {
        context.print_lines(effect_lines(&effect))?;
    }
    let Some(first) = effect.failures.first() else {
        return Ok(effect);
    };

    if context.json() {
        let mut refusal = json!(effect);
        refusal["error"] = json!(first);
        refusal["code"] = json!(failure::code_name(Code::FailedPrecondition));
        context.print_json(&refusal)?;
        return Err(Failure::AlreadyReported);
    }
    Err(Failure::Failed(
        "the policy has failed its test, and nothing was changed".to_owned(),
    ))
}

/// Signs a change only for the policy that its preview has started from. If another one has arrived
/// since, shows the new effect, and asks again or fails.
fn set(mut change: api::PolicyChange, yes: bool, context: &mut Context<'_>) -> Result<(), Failure> {
    let may_ask = !yes && is_interactive(context);
    loop {
        let signed = test(change.clone(), context).and_then(|effect| {
            if may_ask && !effect.is_unchanged && !confirm("Sign and apply this policy?", context)?
            {
                return Err(Failure::Failed("nothing was changed".to_owned()));
            }
            let digest = Some(effect.digest);
            let previewed = api::PolicyChange {
                digest,
                ..change.clone()
            };
            client::call(context, async |client| client.policy().set(previewed).await)
        });

        let refusal = match signed {
            Err(refusal @ Failure::Coded(failure::OUTDATED, _)) => refusal,
            signed => {
                let effect = signed?;
                let line = (!effect.is_unchanged)
                    .then(|| format!("Signed version {:.SHORT_ID_LENGTH$}.", effect.version));
                return context.print(&effect, line);
            }
        };

        change.digest = None;
        if !context.json() {
            context.print_line("Another admin has changed the policy. This is the effect now:")?;
        }
        if !may_ask {
            return test(change, context).and(Err(refusal));
        }
    }
}

fn is_interactive(context: &Context<'_>) -> bool {
    stdin().is_terminal() && !context.json()
}

fn confirm(question: &str, context: &mut Context<'_>) -> Result<bool, Failure> {
    context.write_raw(format!("{} [y/N] ", text::clean(question)).as_bytes())?;
    let mut answer = String::new();
    stdin().read_line(&mut answer)?;
    Ok(["y", "yes"].contains(&answer.trim().to_lowercase().as_str()))
}

/// The effect of a change. Problems come before the list, which can be long.
fn effect_lines(effect: &api::PolicyEffect) -> Vec<String> {
    let mut lines = vec![];
    lines.extend(
        effect
            .failures
            .iter()
            .map(|failure| format!("Error: {failure}")),
    );
    lines.extend(text::warnings(&effect.warnings));

    if effect.is_unchanged {
        lines.push("The policy is unchanged, so there is nothing to sign.".to_owned());
    } else if effect.changes.is_empty() {
        lines.push("No machine gains or loses access.".to_owned());
    }
    lines.extend(effect.changes.iter().map(access_change));
    if effect.changes_omitted > 0 {
        lines.push(format!(
            "Further changes that are not listed: {}.",
            effect.changes_omitted
        ));
    }

    lines.extend(
        effect
            .kept
            .iter()
            .map(|it| access_line("Access stays allowed", it)),
    );
    if effect.kept_omitted > 0 {
        lines.push(format!(
            "Further access that stays allowed: {}.",
            effect.kept_omitted
        ));
    } else if effect.kept.is_empty() && effect.changes.iter().any(|it| !it.is_gained) {
        lines.push("No earlier access stays allowed.".to_owned());
    }

    if !effect.failures.is_empty() {
        lines.push("The policy cannot be signed with these errors.".to_owned());
    } else if effect.expectations > 0 && !effect.is_proven {
        lines.push(format!(
            "The expectations are not proven ({}): none has failed, but Rego can treat a later \
             machine differently.",
            effect.expectations
        ));
    } else if effect.expectations > 0 {
        lines.push(format!("All expectations hold ({}).", effect.expectations));
    }
    lines
}

/// Example: `Access lost from b, c to nas: tcp/22`.
fn access_change(change: &api::AccessChange) -> String {
    let verb = if change.is_gained { "gained" } else { "lost" };
    access_line(&format!("Access {verb}"), change)
}

fn access_line(what: &str, change: &api::AccessChange) -> String {
    let sources = change.sources.join(", ");
    let destinations = change.destinations.join(", ");
    let colon = if change.ports.is_empty() { "" } else { ": " };
    let pairs = match change.pairs() {
        api::Pairs::All | api::Pairs::Unspecified => "",
        api::Pairs::SameOwner => ", only for the same owner",
        api::Pairs::Unrelated => ", except for the same owner",
    };
    format!(
        "{what} from {sources} to {destinations}{pairs}{colon}{}",
        change.ports
    )
}

fn log(count: u32, context: &mut Context<'_>) -> Result<(), Failure> {
    let request = api::PolicyLogRequest { count };
    let reply = client::call(context, async |client| client.policy().log(request).await)?;
    if reply.versions.is_empty() {
        let edit = context.command_line("policy edit");
        return context.print(
            &reply,
            [format!("No policy has been set: create one with `{edit}`.")],
        );
    }
    context.print(&reply, reply.versions.iter().flat_map(version_lines))
}

fn version_lines(version: &api::PolicyVersion) -> Vec<String> {
    let age = text::duration(Duration::from_secs(
        clock::unix_s().saturating_sub(version.signed_unix),
    ));
    let after = text::optional(", after ", &short_ids(&version.parents, " and "));
    let mut lines = vec![format!(
        "{:.SHORT_ID_LENGTH$}  by {}, {age} ago{after}",
        version.id, version.author
    )];
    lines.extend(version.changes.iter().map(|change| format!("  {change}")));
    if version.follows_gap {
        lines.push(
            "! The version before this one is missing: it has not arrived, or newer \
            versions have displaced it."
                .to_owned(),
        );
    }
    lines
}

/// Shows which version of the policy each machine applies.
fn status(context: &mut Context<'_>) -> Result<(), Failure> {
    let request = api::PolicyMachinesRequest {};
    let reply = client::call(context, async |client| {
        client.policy().machines(request).await
    })?;

    let short = |versions| short_ids(versions, "+").unwrap_or("none".to_owned());
    let mut table = Table::with_headings(["MACHINE", "VERSION", "STATE"]);
    for machine in &reply.machines {
        let version = if machine.state() == PolicyState::Unspecified && machine.versions.is_empty()
        {
            "?".to_owned()
        } else {
            short(&machine.versions)
        };

        table.row([
            machine.name.clone(),
            version,
            describe(machine.state()).to_owned(),
        ]);
        table.colour(
            "STATE",
            if machine.state() == PolicyState::Current {
                Tone::Good
            } else {
                Tone::Warning
            },
        );
    }

    let latest = format!("Latest version: {}", short(&reply.versions));
    context.print(
        &reply,
        [latest.into()]
            .into_iter()
            .chain(table.render(context.screen)),
    )
}

/// Explains a state to people.
fn describe(state: PolicyState) -> &'static str {
    match state {
        PolicyState::Current => "up to date",
        PolicyState::Different => "differs; it catches up when it connects",
        PolicyState::Held => "also enforces a void version; see `hopmesh status` there",
        PolicyState::Closed => "denies all traffic; see `hopmesh status` there",
        PolicyState::OldNode | PolicyState::Unspecified => "no report; it is offline",
    }
}

/// The beginnings of the ids of versions, joined by `separator`. `None` if there are none.
fn short_ids(versions: &[String], separator: &str) -> Option<String> {
    let ids: Vec<String> = versions
        .iter()
        .map(|id| format!("{id:.SHORT_ID_LENGTH$}"))
        .collect();
    (!ids.is_empty()).then(|| ids.join(separator))
}

/// A document for the user's editor, in a private temporary folder. It stays until it is removed,
/// so that no error loses the user's work.
struct Draft {
    folder: PathBuf,
    path: PathBuf,
}

impl Draft {
    fn create(name: &str, text: &str) -> Result<Self, Failure> {
        let unique = data_encoding::HEXLOWER.encode(&entropy::seed()[..6]);
        let folder = std::env::temp_dir().join(format!("hopmesh-{unique}"));
        let path = folder.join(name);
        let written = file::create_private_directory(&folder).and_then(|()| fs::write(&path, text));
        written.with_context(|| format!("cannot write {}", path.display()))?;
        Ok(Self { folder, path })
    }

    /// Runs the editor and waits for it.
    fn edit(&self) -> Result<(), Failure> {
        if terminal::edit(&self.path).is_ok_and(|status| status.success()) {
            return Ok(());
        }
        Err(Failure::Failed(
            "the editor failed: set EDITOR to another one".to_owned(),
        ))
    }

    fn remove(self) -> Result<(), Failure> {
        Ok(fs::remove_dir_all(&self.folder)
            .with_context(|| format!("cannot remove {}", self.folder.display()))?)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn access(is_gained: bool, ports: &str) -> api::AccessChange {
        api::AccessChange {
            is_gained,
            sources: vec!["laptop".to_owned()],
            destinations: vec!["nas".to_owned()],
            ports: ports.to_owned(),
            pairs: 0,
        }
    }

    #[test]
    fn a_preview_that_removes_access_says_what_stays_allowed() {
        let mut effect = api::PolicyEffect {
            changes: vec![access(false, "tcp/22")],
            kept: vec![access(true, "tcp/443")],
            ..<_>::default()
        };
        assert_eq!(
            effect_lines(&effect),
            [
                "Access lost from laptop to nas: tcp/22",
                "Access stays allowed from laptop to nas: tcp/443"
            ]
        );

        effect.kept.clear();
        assert_eq!(effect_lines(&effect)[1], "No earlier access stays allowed.");
    }
}
