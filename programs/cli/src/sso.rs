//! `sso`: lets people, CI jobs and pods join without an invite.

mod provider;
mod show;

use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::{Args, Subcommand};
use cmdline::{Context, Failure, input};

use self::provider::Provider;
use super::client::{self, Daemon};
use super::{text, value};

/// The daemon makes two requests to the issuer, each within 15 seconds.
const DISCOVERY_TIMEOUT: Duration = Duration::from_secs(45);

/// Let people, CI jobs and pods join through an identity provider
#[derive(Debug, Subcommand)]
#[command(after_help = "Example:\n  \
    hopmesh sso set --issuer https://id.example.org --client-id hopmesh --domain example.org\n  \
    hopmesh sso link\n\n\
    Machines then join with `hopmesh login LINK`, while any admin's machine is online.")]
pub(super) enum Sso {
    /// Name the OpenID Connect provider, and say who may join
    #[command(after_help = "Example:\n  \
        hopmesh sso set --issuer https://id.example.org --client-id hopmesh \\\n    \
        --domain example.org --group Engineering=eng\n\n\
        Register a public client with the redirect URI http://127.0.0.1:41821/login first. The \
        network needs an access policy.\n\n\
        Later, give only the options that change. An option that can be repeated replaces its whole \
        list. `--clear OPTION` returns one to its default.")]
    Set(Box<Provider>),
    /// Show the provider and the workloads
    #[command(after_help = "Example:\n  hopmesh sso show")]
    Show,
    /// Print the link for `hopmesh login`, which is no secret
    #[command(after_help = "Example:\n  hopmesh sso link")]
    Link,
    /// Let a machine join that has logged in with a code
    #[command(
        after_help = "Example:\n  hopmesh sso confirm ana nas/k7f3qzm2xw4hd6ta\n\n\
        The new machine shows this command. It gets all access of the user, so never run it for \
        a machine that you do not see yourself."
    )]
    Confirm {
        /// Name of the user
        #[arg(value_name = "USER", value_parser = value::label)]
        user: String,
        /// The admin and the fingerprint that the new machine shows
        #[arg(value_name = "ADMIN/FINGERPRINT", value_parser = waiting_login)]
        login: (String, String),
    },
    /// Remove the provider; its users stay
    #[command(after_help = "Example:\n  hopmesh sso remove\n\n\
        Logins no longer expire. For a user whose login has ended, run `hopmesh user unlink USER`.")]
    Remove,
    #[command(subcommand)]
    Workload(Workload),
}

/// Let CI jobs or pods join with a token, as ephemeral members
#[derive(Debug, Subcommand)]
#[command(after_help = "Example:\n  \
    hopmesh sso workload set ci --issuer https://gitlab.com --claim project_id=42 --tag ci")]
pub(super) enum Workload {
    /// Name an issuer, the claims that its tokens need, and the tags to give
    #[command(after_help = "Example:\n  \
        hopmesh sso workload set ci --issuer https://gitlab.com --claim project_id=42 --tag ci\n\n\
        A job then runs `hopmesh login LINK --token-file FILE`.")]
    Set(WorkloadArguments),
    /// Remove a workload; its machines stay while they run
    #[command(after_help = "Example:\n  hopmesh sso workload remove ci")]
    Remove {
        /// Name of the workload
        #[arg(value_name = "NAME", value_parser = value::label)]
        name: String,
    },
}

#[derive(Debug, Args)]
pub(super) struct WorkloadArguments {
    /// Name of the workload
    #[arg(value_name = "NAME", value_parser = value::label)]
    name: String,
    /// The issuer of the tokens
    #[arg(long, value_name = "URL")]
    issuer: String,
    /// Require a claim with this value; a final * stands for any text; can be repeated
    #[arg(long, required = true, value_name = "NAME=VALUE", value_parser = value::pair)]
    claim: Vec<(String, String)>,
    /// Tag of the machines; can be repeated
    #[arg(long, required = true, value_name = "TAG", value_parser = value::tag)]
    tag: Vec<String>,
    /// The issuer's public keys (JWKS), if admins cannot fetch them (-: stdin)
    #[arg(long, value_name = "FILE")]
    keys: Option<PathBuf>,
    /// The issuer's root certificate, in place of those of the system
    #[arg(long, value_name = "FILE", conflicts_with = "keys")]
    ca: Option<PathBuf>,
}

impl Sso {
    pub(super) fn run(self, context: &mut Context<'_>) -> Result<(), Failure> {
        match self {
            Self::Set(provider) => provider.set(context),
            Self::Show => {
                let settings = settings(context)?;
                context.print(&settings, show::lines(&settings, context))
            }
            Self::Link => print_link(context),
            Self::Confirm {
                user,
                login: (admin, machine),
            } => confirm(user, admin, machine, context),
            Self::Remove => {
                let request = api::RemoveProviderRequest {};
                let reply = client::call(context, async |client| {
                    client.sso().remove_provider(request).await
                })?;
                print_result("The network has no identity provider now.", &reply, context)
            }
            Self::Workload(Workload::Set(workload)) => workload.set(context),
            Self::Workload(Workload::Remove { name }) => {
                let subject = format!("the workload {name}");
                let request = api::RemoveWorkloadRequest { name };
                let reply = client::call(context, async |client| {
                    client.sso().remove_workload(request).await
                })?;
                let result =
                    text::removed(&subject, context) + " Its machines stay while they run.";
                print_result(&result, &reply, context)
            }
        }
    }
}

impl WorkloadArguments {
    fn set(self, context: &mut Context<'_>) -> Result<(), Failure> {
        let request = api::SetWorkloadRequest {
            workload: Some(api::Workload {
                name: self.name,
                issuer: self.issuer,
                keys: read(self.keys.as_deref())?,
                ca: read_certificates(self.ca.as_deref())?,
                claims: conditions(self.claim)?,
                tags: self.tag,
            }),
        };

        let reply = Daemon::reach(context)?.call_within(DISCOVERY_TIMEOUT, async |client| {
            client.sso().set_workload(request).await
        })?;
        let result = format!(
            "Tokens need the audience {}\n\
             Jobs now join with `hopmesh login LINK --token-file FILE`. This link is no secret:",
            reply.audience
        );
        print_with_link(&result, &reply, context)
    }
}

fn settings(context: &Context<'_>) -> Result<api::SsoSettings, Failure> {
    client::call(context, async |client| {
        client.sso().get(api::GetSsoRequest {}).await
    })
}

fn print_link(context: &mut Context<'_>) -> Result<(), Failure> {
    let Some(link) = settings(context)?.link else {
        let message =
            "this network has no single sign-on: an admin sets it up with `hopmesh sso set`";
        return Err(Failure::Failed(message.to_owned()));
    };
    context.print(&serde_json::json!({ "link": link }), [&link])
}

fn confirm(
    user: String,
    admin: String,
    machine: String,
    context: &mut Context<'_>,
) -> Result<(), Failure> {
    let result = format!("Confirmed a new machine of {user}.");
    let request = api::ConfirmLoginRequest {
        user,
        admin,
        machine,
    };
    let reply = client::call(context, async |client| client.sso().confirm(request).await)?;
    context.print_ok(&reply, &[result])
}

fn print_result(
    result: &str,
    reply: &api::SsoSettings,
    context: &mut Context<'_>,
) -> Result<(), Failure> {
    context.print(
        reply,
        text::with_warnings(result.to_owned(), &reply.warnings),
    )
}

fn print_with_link(
    result: &str,
    reply: &api::SsoSettings,
    context: &mut Context<'_>,
) -> Result<(), Failure> {
    let mut lines = Vec::from_iter(text::warnings(&reply.warnings));
    lines.extend(result.lines().map(str::to_owned));
    lines.extend([String::new(), reply.link.clone().unwrap_or_default()]);
    context.print(reply, lines)
}

fn read(path: Option<&Path>) -> Result<Option<String>, Failure> {
    let text = path.map(input::read_file).transpose()?;
    Ok(text.map(|it| it.to_string()))
}

/// Every member receives the file, and a server's file often has its key too.
fn read_certificates(path: Option<&Path>) -> Result<Option<String>, Failure> {
    let text = read(path)?;
    if text.as_ref().is_some_and(|it| it.contains("PRIVATE KEY")) {
        let message = "the file of --ca contains a private key: give only the certificate";
        return Err(Failure::Usage(message.to_owned()));
    }
    Ok(text)
}

/// A second value for a claim would silently replace the first.
fn conditions(
    pairs: Vec<(String, String)>,
) -> Result<std::collections::BTreeMap<String, String>, Failure> {
    let mut conditions = std::collections::BTreeMap::new();
    for (name, value) in pairs {
        if conditions.insert(name.clone(), value).is_some() {
            return Err(Failure::Usage(format!(
                "the claim {name} can have only one value"
            )));
        }
    }
    Ok(conditions)
}

fn waiting_login(text: &str) -> Result<(String, String), String> {
    let parts = text.split_once('/');
    let (admin, machine) = parts.ok_or("expected two parts, like nas/k7f3qzm2xw4hd6ta")?;
    Ok((value::node(admin)?, value::label(machine)?))
}
