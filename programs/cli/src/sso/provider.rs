//! `sso set`: changes the given settings of the identity provider, and keeps all others.

use std::path::PathBuf;
use std::time::Duration;

use clap::{Args, ValueEnum};
use cmdline::{Context, Failure};

use super::{DISCOVERY_TIMEOUT, conditions, print_with_link, read, read_certificates, settings};
use crate::client::Daemon;
use crate::{policy, value};

#[derive(Debug, Args)]
pub(crate) struct Provider {
    /// The provider's issuer, such as https://accounts.google.com
    #[arg(long, value_name = "URL")]
    issuer: Option<String>,
    /// The ID of the client that you have registered there
    #[arg(long, value_name = "ID")]
    client_id: Option<String>,
    /// Permit the addresses in this domain; can be repeated
    #[arg(long, value_name = "DOMAIN")]
    domain: Vec<String>,
    /// Permit only the members of this group of the provider; can be repeated
    #[arg(long, value_name = "THEIRS")]
    permit_group: Vec<String>,
    /// Put the members of a group of the provider into one of ours; can be repeated
    #[arg(long, value_name = "THEIRS=OURS", value_parser = group_mapping)]
    group: Vec<api::GroupMapping>,
    /// How long a login is good (default: 90d)
    #[arg(long, value_name = "TIME", value_parser = positive_duration)]
    period: Option<Duration>,
    /// Return an option to its default, such as permit-group; can be repeated
    #[arg(long, value_name = "OPTION", hide_possible_values = true)]
    clear: Vec<Setting>,

    /// Require a claim with this value; a final * stands for any text
    #[arg(long, help_heading = RARE, value_name = "NAME=VALUE", value_parser = value::pair)]
    claim: Vec<(String, String)>,
    /// The client's secret, which every member can then read (-: stdin)
    #[arg(long, help_heading = RARE, value_name = "FILE")]
    client_secret_file: Option<PathBuf>,
    /// The provider's root certificate, in place of those of the system
    #[arg(long, help_heading = RARE, value_name = "FILE")]
    ca: Option<PathBuf>,
    /// Request this scope in place of the usual ones; can be repeated
    #[arg(long, help_heading = RARE, value_name = "SCOPE")]
    scope: Vec<String>,
    /// The claim with the groups (default: groups)
    #[arg(long, help_heading = RARE, value_name = "NAME")]
    groups_claim: Option<String>,
    /// The claim that marks a verified address (default: email_verified)
    #[arg(long, help_heading = RARE, value_name = "NAME")]
    verified_claim: Option<String>,
    /// Do not make the provider ask for consent at each login
    #[arg(long, help_heading = RARE)]
    no_consent: bool,
    /// How often admins ask whether an account is disabled (default: 20m)
    #[arg(long, help_heading = RARE, value_name = "TIME", value_parser = positive_duration)]
    check_every: Option<Duration>,
    /// Do not check accounts; a disabled one keeps access until its login ends
    #[arg(long, help_heading = RARE)]
    no_checks: bool,
    /// Admit with a code alone, although an attacker can send one to a victim
    #[arg(long, help_heading = RARE)]
    trust_codes: bool,
}

const RARE: &str = "Rare options";

/// The options that have a default.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
enum Setting {
    Domain,
    PermitGroup,
    Group,
    Period,
    Claim,
    ClientSecretFile,
    Ca,
    Scope,
    GroupsClaim,
    VerifiedClaim,
    NoConsent,
    CheckEvery,
    NoChecks,
    TrustCodes,
}

impl Provider {
    pub(super) fn set(self, context: &mut Context<'_>) -> Result<(), Failure> {
        let present = settings(context)?.provider.unwrap_or_default();
        let request = api::SetProviderRequest {
            client_secret: read(self.client_secret_file.as_deref())?,
            keeps_client_secret: !self.clear.contains(&Setting::ClientSecretFile),
            seen: Some(present.clone()),
            provider: Some(self.apply_to(present)?),
        };

        let daemon = Daemon::reach(context)?;
        let reply = policy::first::call(context, || {
            daemon.call_within(DISCOVERY_TIMEOUT, async |client| {
                client.sso().set_provider(request.clone()).await
            })
        })?;
        let result = "People now join with `hopmesh login LINK`. This link is no secret:";
        print_with_link(result, &reply, context)
    }

    fn apply_to(self, mut present: api::Provider) -> Result<api::Provider, Failure> {
        // Without this scope, the daemon skips the consent by itself.
        present.skips_consent &= present.scopes.iter().any(|it| it == "offline_access");
        for setting in self.clear {
            setting.clear(&mut present);
        }

        let seconds = |duration: Duration| duration.as_secs();
        let provider = api::Provider {
            issuer: self.issuer.unwrap_or(present.issuer),
            client_id: self.client_id.unwrap_or(present.client_id),
            ca: read_certificates(self.ca.as_deref())?.or(present.ca),
            scopes: given_or(self.scope, present.scopes),
            skips_consent: self.no_consent || present.skips_consent,
            domains: given_or(self.domain, present.domains),
            permitted_groups: given_or(self.permit_group, present.permitted_groups),
            claims: given_or(conditions(self.claim)?, present.claims),
            verified_claim: self.verified_claim.unwrap_or(present.verified_claim),
            groups_claim: self.groups_claim.unwrap_or(present.groups_claim),
            groups: given_or(self.group, present.groups),
            period_s: self.period.map_or(present.period_s, seconds),
            check_interval_s: self.check_every.map_or(present.check_interval_s, seconds),
            skips_checks: self.no_checks || present.skips_checks,
            trusts_codes: self.trust_codes || present.trusts_codes,
        };
        if provider.issuer.is_empty() || provider.client_id.is_empty() {
            let message =
                "this network has no identity provider yet: give --issuer and --client-id";
            return Err(Failure::Usage(message.to_owned()));
        }
        Ok(provider)
    }
}

impl Setting {
    /// In the API, an empty value stands for the default.
    fn clear(self, provider: &mut api::Provider) {
        match self {
            Self::Domain => provider.domains.clear(),
            Self::PermitGroup => provider.permitted_groups.clear(),
            Self::Group => provider.groups.clear(),
            Self::Period => provider.period_s = 0,
            Self::Claim => provider.claims.clear(),
            // Only the daemon has the secret.
            Self::ClientSecretFile => {}
            Self::Ca => provider.ca = None,
            Self::Scope => provider.scopes.clear(),
            Self::GroupsClaim => provider.groups_claim.clear(),
            Self::VerifiedClaim => provider.verified_claim.clear(),
            Self::NoConsent => provider.skips_consent = false,
            Self::CheckEvery => provider.check_interval_s = 0,
            Self::NoChecks => provider.skips_checks = false,
            Self::TrustCodes => provider.trusts_codes = false,
        }
    }
}

/// The list of a repeated option, unless that is empty.
fn given_or<T: Default + PartialEq>(given: T, present: T) -> T {
    if given == T::default() {
        present
    } else {
        given
    }
}

/// The last `=` separates the groups, because names from LDAP contain others.
fn group_mapping(text: &str) -> Result<api::GroupMapping, String> {
    let pair = text
        .rsplit_once('=')
        .filter(|(theirs, _)| !theirs.is_empty());
    let (theirs, ours) = pair.ok_or("expected two groups, like Engineering=eng")?;
    Ok(api::GroupMapping {
        provider: theirs.to_owned(),
        network: value::label(ours)?,
    })
}

/// In the API, 0 stands for the default.
fn positive_duration(text: &str) -> Result<Duration, String> {
    match value::duration(text)? {
        Duration::ZERO => Err("expected a time above zero".to_owned()),
        duration => Ok(duration),
    }
}
