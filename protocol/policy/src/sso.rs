//! The settings of single sign-on: the identity provider for people, and the issuers of workloads.
//! They are files of the policy, so every member can read them.
//!
//! This module decides about [`Claims`]. The caller must have verified their token.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use wire::Name;
use wire::credential::TAGS_MAX;
use wire::login::{LoginRefusal, Page};
use wire::policy::PolicyFiles;

/// The name of the file with the [`Provider`].
pub const PROVIDER_FILE: &str = "identity provider";
/// The name of a file with a [`Workload`] begins like this.
const WORKLOAD_PREFIX: &str = "workload ";

/// The permitted values of [`Provider::period_s`]: a minute to two years.
const PERIOD_S: RangeInclusive<u64> = 60..=730 * 24 * 3600;
/// The permitted values of [`Provider::check_interval_s`]. A disabled user must lose access within
/// an hour, also if a check has to be repeated.
const CHECK_INTERVAL_S: RangeInclusive<u64> = 5..=50 * 60;
/// Bytes of the texts in a [`Page`], which must fit into one datagram.
const PAGE_LENGTH_MAX: usize = 900;
/// Bytes of an e-mail address (RFC 5321, section 4.5.3.1.3).
const ADDRESS_LENGTH_MAX: usize = 254;

/// Anyone can register a private account there with an address at work, which the company cannot
/// disable. Only the accounts of a company have the claim `hd`.
const GOOGLE: &str = "https://accounts.google.com";
/// Issuers from which anyone gets a token for any audience, and the claims that name its owner.
const PUBLIC_ISSUERS: [(&str, [&str; 5]); 2] = [
    (
        "https://token.actions.githubusercontent.com",
        [
            "repository_id",
            "repository",
            "repository_owner_id",
            "repository_owner",
            "sub",
        ],
    ),
    (
        "https://gitlab.com",
        [
            "project_id",
            "project_path",
            "namespace_id",
            "namespace_path",
            "sub",
        ],
    ),
];

/// Everything that admits machines without an invite.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Settings {
    /// The provider for people.
    pub provider: Option<Arc<Provider>>,
    /// The workloads, by their names.
    pub workloads: Arc<BTreeMap<Name, Workload>>,
}

/// An OpenID Connect provider, and the accounts that may join.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize, derive_more::Debug)]
#[serde(deny_unknown_fields)]
#[debug("Provider({issuer})")]
pub struct Provider {
    /// Its issuer identifier, an HTTPS URL.
    pub issuer: String,
    /// The URL of its authorization endpoint.
    pub page: String,
    /// Certificates in PEM that replace the system's roots for this provider.
    pub ca: Option<String>,
    /// The network's client id.
    pub client_id: String,
    /// The client's secret, if the provider demands one. It admits nobody.
    pub client_secret: Option<String>,
    /// The scopes to request.
    pub scopes: Vec<String>,
    /// See [`Page::asks_consent`].
    pub asks_consent: bool,

    /// The domains of the addresses that may join, in lower case; empty for any.
    pub domains: Vec<String>,
    /// The provider's groups of which an account needs one; empty for no such condition.
    pub permitted_groups: Vec<String>,
    /// Further conditions.
    pub claims: Conditions,
    /// The claim that must be `true` for the address to count.
    pub verified_claim: String,
    /// The claim with the groups.
    pub groups_claim: String,
    /// Pairs of a group at the provider, and the name of one of ours.
    pub groups: Vec<(String, String)>,

    /// How long a login is good, in seconds.
    pub period_s: u64,
    /// The interval at which admins ask the provider, in seconds.
    pub check_interval_s: u64,
    /// Whether a login needs a refresh token, with which the admin checks the account.
    pub checks_accounts: bool,
    /// Whether a code admits a machine without a confirmation.
    pub trusts_codes: bool,
}

/// CI jobs or pods that join with a token, and become ephemeral members.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Workload {
    /// The `iss` claim of their tokens.
    pub issuer: String,
    /// The issuer's JSON Web Key Set (RFC 7517). Without it, admins fetch that from the issuer.
    pub keys: Option<String>,
    /// See [`Provider::ca`].
    pub ca: Option<String>,
    /// The conditions for their tokens.
    pub claims: Conditions,
    /// The names of their tags.
    pub tags: Vec<String>,
}

/// The value that each of some claims must have. A `*` at its end stands for any text.
pub type Conditions = BTreeMap<String, String>;

/// The claims of a verified token, as texts. The name of a nested claim is its path, joined by
/// dots. A list has a text for each item.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Claims(pub BTreeMap<String, Vec<String>>);

/// A person whom the provider vouches for, and who may join.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Person {
    /// The `sub` claim, which never changes.
    pub subject: String,
    /// The verified address, in lower case.
    pub address: String,
    /// For each of our groups that the provider manages, whether the person is in it.
    pub groups: BTreeMap<Name, bool>,
}

/// Why settings are refused.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum SsoError {
    /// Admins would contact the issuer without TLS.
    #[error("{0:?} is not an HTTPS URL: enter the issuer as it appears in its tokens")]
    Issuer(String),
    /// Any account of the provider could join.
    #[error(
        "name a domain or a group that may join: otherwise every account of the provider could"
    )]
    AnyPerson,
    /// Any token of the issuer would do.
    #[error("require a claim: otherwise every token of the issuer would admit a machine")]
    AnyWorkload,
    /// The tokens of other customers of the issuer would do. Contains a claim that would help.
    #[error(
        "anyone can get such a token from this issuer: also require a claim like {0}, without *"
    )]
    AnyOwner(&'static str),
    /// A domain is not a plain name.
    #[error("{0:?} is not a domain: enter the part of the addresses after the @")]
    Domain(String),
    /// An address is malformed.
    #[error("{0:?} is not an e-mail address in ASCII")]
    Address(String),
    /// A group or a tag is not a name.
    #[error("{0:?} cannot be the name of a group or a tag: use letters, digits and hyphens")]
    Name(String),
    /// A workload has no tags, or too many.
    #[error("a workload needs 1 to {TAGS_MAX} tags")]
    Tags,
    /// The period is out of bounds.
    #[error("a login can be good for one minute to 730 days")]
    Period,
    /// The interval of the checks is out of bounds.
    #[error("accounts can be checked every 5 seconds to 50 minutes")]
    CheckInterval,
    /// The login page does not fit into a datagram.
    #[error("the login page, the client ID and the scopes exceed {PAGE_LENGTH_MAX} characters")]
    TooLong,
}

impl Settings {
    /// Reads the settings. A file that this version cannot read admits nobody.
    #[must_use]
    pub fn read(files: &PolicyFiles) -> Self {
        let provider = files.get(PROVIDER_FILE).and_then(|text| parse(text));
        let provider = provider.filter(|it: &Provider| it.check().is_ok());

        let workload = |(file, text): (&String, &String)| {
            let name = workload_of(file)?.parse().ok()?;
            let workload: Workload = parse(text)?;
            workload.check().is_ok().then_some((name, workload))
        };
        Self {
            provider: provider.map(Arc::new),
            workloads: Arc::new(files.iter().filter_map(workload).collect()),
        }
    }

    /// Whether any machine can join with a login.
    #[must_use]
    pub fn admits_any(&self) -> bool {
        self.provider.is_some() || !self.workloads.is_empty()
    }
}

/// The name of the file with a workload.
#[must_use]
pub fn workload_file(name: &Name) -> String {
    format!("{WORKLOAD_PREFIX}{name}")
}

/// The name of the workload in this file; `None` for other files.
#[must_use]
pub fn workload_of(file: &str) -> Option<&str> {
    file.strip_prefix(WORKLOAD_PREFIX)
}

/// The text of the file with a [`Provider`] or a [`Workload`]. Each field has one line, so that the
/// history of the policy can be read.
#[must_use]
pub fn text_of(setting: &impl Serialize) -> String {
    let value = serde_json::to_value(setting).expect("all keys are texts");
    let fields = value.as_object().into_iter().flatten();
    let lines = Vec::from_iter(fields.map(|(name, value)| format!("\"{name}\": {value}")));
    format!("{{{}}}", lines.join(",\n"))
}

/// Whether a line of such a text has the client's secret, which logs and reports must not show.
pub(crate) fn has_secret(line: &str) -> bool {
    line.starts_with("\"client_secret\": ")
}

fn parse<T: for<'a> Deserialize<'a>>(text: &str) -> Option<T> {
    serde_json::from_str(text).ok()
}

impl Provider {
    /// Checks all values.
    ///
    /// # Errors
    /// [`SsoError`] for the first that is invalid.
    pub fn check(&self) -> Result<(), SsoError> {
        check_https(&self.issuer)?;
        check_https(&self.page)?;
        if self.domains.is_empty() && self.permitted_groups.is_empty() {
            return Err(SsoError::AnyPerson);
        }
        if let Some(domain) = self.domains.iter().find(|it| !is_domain(it)) {
            return Err(SsoError::Domain(domain.clone()));
        }
        check_names(self.groups.iter().map(|(_, ours)| ours))?;

        if !PERIOD_S.contains(&self.period_s) {
            return Err(SsoError::Period);
        }
        if !CHECK_INTERVAL_S.contains(&self.check_interval_s) {
            return Err(SsoError::CheckInterval);
        }
        let page = self.page();
        if page.url.len() + page.client_id.len() + page.scope.len() > PAGE_LENGTH_MAX {
            return Err(SsoError::TooLong);
        }
        Ok(())
    }

    /// The login page, for a joiner.
    #[must_use]
    pub fn page(&self) -> Page {
        Page {
            url: self.page.clone(),
            client_id: self.client_id.clone(),
            scope: self.scopes.join(" "),
            asks_consent: self.asks_consent,
        }
    }

    /// The person with these claims.
    ///
    /// # Errors
    /// Why that person may not join.
    pub fn permit(&self, claims: &Claims) -> Result<Person, LoginRefusal> {
        let subject = claims.one("sub").ok_or(LoginRefusal::InvalidToken)?;
        let address = claims.one("email").and_then(|it| parse_address(it).ok());
        let is_verified = claims.one(&self.verified_claim) == Some("true");
        let (Some(address), true) = (address, is_verified) else {
            return Err(LoginRefusal::UnverifiedAddress);
        };

        let theirs = claims.all(&self.groups_claim);
        let has_domain = self.domains.iter().any(|it| is_in_domain(&address, it));
        let has_group = self.permitted_groups.iter().any(|it| theirs.contains(it));
        let is_permitted = (self.domains.is_empty() || has_domain)
            && (self.permitted_groups.is_empty() || has_group)
            && (self.issuer != GOOGLE || claims.one("hd").is_some())
            && claims.meet(&self.claims);
        if !is_permitted {
            return Err(LoginRefusal::NotPermitted);
        }

        let mut groups = BTreeMap::<Name, bool>::new();
        for (their_group, our_group) in &self.groups {
            if let Ok(name) = our_group.parse() {
                *groups.entry(name).or_default() |= theirs.contains(their_group);
            }
        }
        Ok(Person {
            subject: subject.to_owned(),
            address,
            groups,
        })
    }

    /// The name for a new user with this address. Only the first domain gives short names, so that
    /// `ana@partner.example` does not become `ana`, whom rules and SSH servers may trust.
    #[must_use]
    pub fn user_name(&self, address: &str) -> Option<Name> {
        let (local, domain) = address.split_once('@')?;
        let is_at_home = self.domains.first().is_some_and(|it| it == domain);
        let text = if is_at_home { local } else { address };

        let is_separator = |letter: char| !letter.is_ascii_alphanumeric();
        text.replace(is_separator, "-").parse().ok()
    }
}

impl Workload {
    /// Checks all values.
    ///
    /// # Errors
    /// [`SsoError`] for the first that is invalid.
    pub fn check(&self) -> Result<(), SsoError> {
        if self.keys.is_none() {
            check_https(&self.issuer)?;
        }
        if self.claims.values().all(|value| value == "*") {
            return Err(SsoError::AnyWorkload);
        }
        let is_exact = |claim: &&str| self.claims.get(*claim).is_some_and(|it| !it.ends_with('*'));
        if let Some((_, owners)) = PUBLIC_ISSUERS.iter().find(|(it, _)| *it == self.issuer)
            && !owners.iter().any(is_exact)
        {
            return Err(SsoError::AnyOwner(owners[0]));
        }
        if !(1..=TAGS_MAX).contains(&self.tags.len()) {
            return Err(SsoError::Tags);
        }
        check_names(self.tags.iter())
    }

    #[must_use]
    pub fn tag_names(&self) -> Vec<Name> {
        self.tags.iter().filter_map(|it| it.parse().ok()).collect()
    }
}

impl Claims {
    /// The value of a claim that has exactly one.
    #[must_use]
    pub fn one(&self, name: &str) -> Option<&str> {
        match self.all(name) {
            [value] => Some(value),
            _ => None,
        }
    }

    /// All values of a claim.
    #[must_use]
    pub fn all(&self, name: &str) -> &[String] {
        self.0.get(name).map_or(&[], Vec::as_slice)
    }

    /// Whether each of the conditions matches a value of its claim.
    #[must_use]
    pub fn meet(&self, conditions: &Conditions) -> bool {
        conditions.iter().all(|(name, wanted)| {
            let matches = |value: &String| match wanted.strip_suffix('*') {
                Some(prefix) => value.starts_with(prefix),
                None => value == wanted,
            };
            self.all(name).iter().any(matches)
        })
    }
}

/// An e-mail address in lower case. Only ASCII counts, because other letters can look the same.
///
/// # Errors
/// [`SsoError::Address`].
pub fn parse_address(text: &str) -> Result<String, SsoError> {
    let address = text.to_ascii_lowercase();
    let is_valid = address.split_once('@').is_some_and(|(local, domain)| {
        !local.is_empty() && local.bytes().all(|it| it.is_ascii_graphic()) && is_domain(domain)
    });
    if is_valid && address.len() <= ADDRESS_LENGTH_MAX {
        Ok(address)
    } else {
        Err(SsoError::Address(text.to_owned()))
    }
}

fn is_in_domain(address: &str, domain: &str) -> bool {
    address.split_once('@').is_some_and(|(_, it)| it == domain)
}

fn is_domain(text: &str) -> bool {
    let is_allowed = |it: u8| it.is_ascii_lowercase() || it.is_ascii_digit() || it == b'-';
    let mut labels = text.split('.');
    labels.all(|label| !label.is_empty() && label.bytes().all(is_allowed))
}

fn check_https(url: &str) -> Result<(), SsoError> {
    if url.starts_with("https://") && url.bytes().all(|it| it.is_ascii_graphic()) {
        Ok(())
    } else {
        Err(SsoError::Issuer(url.to_owned()))
    }
}

fn check_names<'a>(mut texts: impl Iterator<Item = &'a String>) -> Result<(), SsoError> {
    let invalid = texts.find(|it| it.parse::<Name>().is_err());
    invalid.map_or(Ok(()), |it| Err(SsoError::Name(it.clone())))
}

#[cfg(test)]
mod tests;
