//! Rules that grant an account for SSH, such as `tag:server ssh:root`.
//!
//! Such a destination opens tcp/22 like any other. It also adds rows without ports, which say who
//! may log in. No default and no Rego document adds one.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::str::FromStr;

use wire::{Name, NodeId};

use crate::document::Section;
use crate::limits::ACCOUNT_LENGTH_MAX;
use crate::selector::{Destination, Selector};
use crate::table::{Origin, Row};
use crate::{Document, Explanation, Machine, Ports, Table};

/// The beginning of an account in a rule or a question.
pub const PREFIX: &str = "ssh:";
/// The port that a rule for an account opens.
pub(crate) const PORT: u16 = 22;
const OWN_ACCOUNT: &str = "{user}";

/// An attempt to log in.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Login {
    /// The account on the server.
    pub account: String,
    /// Whether that account belongs to the server's system. `ssh:{user}` never grants such a one.
    pub is_system_account: bool,
    /// The local account on the client, as the client's node reports it.
    pub uid: u32,
    /// Whether that is the account of the client's user, as the client's node reports it.
    pub is_owner: bool,
}

/// The accounts on a server that a rule names.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum Account {
    /// The one with this name.
    Named(String),
    /// The one with the name of the source's user, if an admin has chosen or approved that name.
    Own,
    /// All.
    Any,
}

/// The local accounts on a client to which a rule applies.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Caller {
    Anyone,
    /// That of the machine's user.
    Owner,
    Uid(u32),
}

/// Permission to log in.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Permit {
    account: Account,
    caller: Caller,
}

/// Whether a text can be the name of an account. It is then also safe in a file's name and in a
/// line of OpenSSH.
#[must_use]
pub fn is_account_name(text: &str) -> bool {
    let is_plain = |it: char| it.is_ascii_alphanumeric() || "._-@".contains(it);
    (1..=ACCOUNT_LENGTH_MAX).contains(&text.len())
        && text.chars().all(is_plain)
        && !text.starts_with(['-', '.'])
}

impl FromStr for Account {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        match text.strip_prefix(PREFIX) {
            Some("*") => Ok(Self::Any),
            Some(OWN_ACCOUNT) => Ok(Self::Own),
            Some(name) if is_account_name(name) => Ok(Self::Named(name.to_owned())),
            Some(_) | None => Err(format!(
                "{text:?} is not one account: write ssh:root, ssh:{OWN_ACCOUNT} or ssh:*, and an \
                 entry of its own for each further account or port"
            )),
        }
    }
}

impl fmt::Display for Account {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Named(name) => write!(f, "{PREFIX}{name}"),
            Self::Own => write!(f, "{PREFIX}{OWN_ACCOUNT}"),
            Self::Any => write!(f, "{PREFIX}*"),
        }
    }
}

impl fmt::Display for Permit {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.caller {
            Caller::Owner => write!(f, "{}", self.account),
            Caller::Anyone => write!(f, "{} (from any local account)", self.account),
            Caller::Uid(uid) => write!(f, "{} (from uid/{uid})", self.account),
        }
    }
}

impl Account {
    /// The name that it means for a client. `None` for all accounts, or for none.
    fn name_for<'a>(&'a self, client: &'a Machine) -> Option<&'a str> {
        match self {
            Self::Named(name) => Some(name),
            Self::Own => {
                let user = client.owner.as_ref()?.user.as_str();
                (user != "root").then_some(user)
            }
            Self::Any => None,
        }
    }

    fn covers(&self, wanted: &Self, client: &Machine) -> bool {
        let name = self.name_for(client);
        *self == Self::Any || (name.is_some() && name == wanted.name_for(client))
    }
}

/// Whether a machine's user has a name from a login. A server's account of that name may be
/// somebody else's, such as `deploy` or `ubuntu`.
fn lacks_approval(client: &Machine) -> bool {
    client.owner.as_ref().is_some_and(|it| !it.is_approved)
}

impl Caller {
    /// A rule that depends on the source's user applies only to that user's own account.
    fn of(from: &Selector, to: &Selector, account: &Account) -> Self {
        let names_user = matches!(from, Selector::User(_) | Selector::Group(_))
            || *to == Selector::SameOwner
            || *account == Account::Own;
        match from.uid() {
            Some(uid) => Self::Uid(uid),
            None if names_user => Self::Owner,
            None => Self::Anyone,
        }
    }

    fn includes(self, login: &Login) -> bool {
        match self {
            Self::Anyone => true,
            Self::Owner => login.is_owner,
            Self::Uid(uid) => uid == login.uid,
        }
    }
}

impl Document {
    /// Whether a rule grants an account.
    #[must_use]
    pub fn grants_logins(&self) -> bool {
        self.granted_accounts().next().is_some()
    }

    fn granted_accounts(&self) -> impl Iterator<Item = &Account> {
        let destinations = self.rules().flat_map(|rule| &rule.to);
        destinations.filter_map(|it| it.account.as_ref())
    }
}

impl Table {
    /// Adds the rows for the accounts in a rule.
    pub(crate) fn add_logins(&mut self, rule: &Section) {
        for to in &rule.to {
            let Some(account) = &to.account else {
                continue;
            };

            let mut clients = BTreeMap::<Caller, Vec<usize>>::new();
            for from in &rule.from {
                let caller = Caller::of(from, &to.selector, account);
                let may_log_in = |at: &usize| {
                    let machine = &self.inventory.machines[*at];
                    !machine.is_provisional
                        && (caller != Caller::Owner || machine.owner.is_some())
                        && !(*account == Account::Own && lacks_approval(machine))
                };
                let matching = self.nodes_among(self.matching(from)).into_iter();
                let of_caller = clients.entry(caller).or_default();
                of_caller.extend(matching.filter(may_log_in));
            }

            for (caller, clients) in clients {
                let account = account.clone();
                self.add_login_row(&clients, to, Permit { account, caller }, rule.line);
            }
        }
    }

    fn add_login_row(&mut self, clients: &[usize], to: &Destination, permit: Permit, line: usize) {
        let row = self.rows.len();
        for client in clients {
            self.as_source[*client].insert(row);
        }
        for server in self.nodes_among(self.matching(&to.selector)) {
            self.as_destination[server].insert(row);
        }
        self.rows.push(Row {
            ports: Ports::default(),
            login: Some(permit),
            origin: Origin::Rule {
                line,
                to: to.text.clone(),
                service: None,
            },
            is_implied: false,
            needs_same_owner: to.selector == Selector::SameOwner,
        });
    }

    /// Guests and subnets have no node that could vouch for a login, or check one.
    fn nodes_among(&self, parties: &[usize]) -> Vec<usize> {
        let is_node = |at: &usize| {
            let machine = self.inventory.machines.get(*at);
            machine.is_some_and(|it| it.host.is_none())
        };
        parties.iter().copied().filter(is_node).collect()
    }

    fn permits(&self, from: usize, to: usize) -> impl Iterator<Item = (&Permit, &Origin)> {
        let rows = self.rows(from, to);
        rows.filter_map(|row| Some((row.login.as_ref()?, &row.origin)))
    }

    /// Whether a node may log in on any other one.
    #[must_use]
    pub fn grants_login_to(&self, client: NodeId) -> bool {
        let Some(from) = self.position_of(client) else {
            return false;
        };
        let is_login = |row: usize| self.rows[row].login.is_some();
        let mut servers = (0..self.inventory.machines.len()).filter(|to| *to != from);
        self.as_source[from].iter().any(is_login)
            && servers.any(|to| self.permits(from, to).next().is_some())
    }

    /// Whether a rule's `ssh:{user}` would mean this account, once an admin approves the user.
    fn awaits_approval(&self, client: &Machine, wanted: &Account) -> bool {
        lacks_approval(client)
            && Account::Own.covers(wanted, client)
            && self
                .document
                .granted_accounts()
                .any(|it| *it == Account::Own)
    }

    /// Decides about a login from one node on another.
    ///
    /// # Errors
    /// The reason for a denial.
    pub fn check_login(&self, from: NodeId, to: NodeId, login: &Login) -> Result<(), LoginDenial> {
        let pair = self.position_of(from).zip(self.position_of(to));
        let (from, to) = pair.ok_or(LoginDenial::NoRule)?;
        let wanted = Account::Named(login.account.clone());

        let client = &self.inventory.machines[from];
        let grants_account = |permit: &&Permit| {
            permit.account.covers(&wanted, client)
                && !(permit.account == Account::Own && login.is_system_account)
        };
        let permits = self.permits(from, to).map(|(permit, _)| permit);
        let callers: Vec<Caller> = permits.filter(grants_account).map(|it| it.caller).collect();

        if callers.iter().any(|caller| caller.includes(login)) {
            Ok(())
        } else if callers.contains(&Caller::Owner) {
            Err(LoginDenial::NotOwner)
        } else if self.awaits_approval(client, &wanted) {
            Err(LoginDenial::NotApproved)
        } else {
            Err(LoginDenial::NoRule)
        }
    }

    /// Decides whether some local account on each machine that `from` matches may log in on those
    /// that `to` matches. Explains the first pair that may not, if any.
    ///
    /// # Errors
    /// A message for the user if a text matches no two machines.
    pub fn explain_login(
        &self,
        from: &str,
        to: &str,
        account: &Account,
    ) -> Result<Explanation, String> {
        let parties = |text| -> Result<Vec<usize>, String> {
            let found = self.find(text, None)?.into_iter();
            Ok(found.map(|(_, party)| party).collect())
        };
        let pairs = self.login_pairs(&parties(from)?, &parties(to)?, account);

        let answers = pairs.into_iter().map(|it| self.explain_pair(it, account));
        answers.min_by_key(|it| it.is_allowed).ok_or_else(|| {
            "SSH by identity needs two machines that run Hopmesh, and no guests".to_owned()
        })
    }

    /// Describes a pair of machines if an expectation about an account fails for it.
    pub(crate) fn login_failure(
        &self,
        pair: (usize, usize),
        from: &Selector,
        account: &Account,
        expects_allowed: bool,
    ) -> Option<String> {
        let client = &self.inventory.machines[pair.0];
        let is_for_source = |permit: &Permit| match (permit.caller, from.uid()) {
            (Caller::Uid(granted), Some(expected)) => granted == expected,
            _ => true,
        };
        let mut permits = self
            .permits(pair.0, pair.1)
            .filter(|it| is_for_source(it.0));

        if expects_allowed {
            let is_allowed = permits.any(|(it, _)| it.account.covers(account, client));
            return (!is_allowed).then(|| self.explain_with(pair, account, None).reason);
        }
        let overlaps = |it: &Account| it.covers(account, client) || account.covers(it, client);
        let found = permits.find(|(it, _)| overlaps(&it.account))?;
        Some(self.explain_with(pair, account, Some(found)).reason)
    }

    /// Like [`Table::sample_pairs`], for nodes.
    ///
    /// Equal rows do not mean equal logins: `ssh:{user}` grants `ssh:ana` to Ana alone. So each user
    /// whose name occurs as an account gets samples of her own, and all others share theirs.
    pub(crate) fn login_pairs(
        &self,
        from: &[usize],
        to: &[usize],
        asked: &Account,
    ) -> Vec<(usize, usize)> {
        let accounts = self.document.granted_accounts().chain([asked]);
        let accounts: BTreeSet<&Account> = accounts.collect();

        let mut by_user = BTreeMap::<Option<&Name>, Vec<usize>>::new();
        for client in self.nodes_among(from) {
            let user = self.inventory.machines[client].owner.as_ref();
            let is_named = |it: &&Name| accounts.contains(&Account::Named(it.to_string()));
            let user = user.map(|owner| &owner.user).filter(is_named);
            by_user.entry(user).or_default().push(client);
        }

        let servers = self.nodes_among(to);
        let clients = by_user.values();
        let pairs = clients.flat_map(|clients| self.sample_pairs(clients, &servers));
        pairs.filter(|(from, to)| from != to).collect()
    }

    fn explain_pair(&self, (from, to): (usize, usize), account: &Account) -> Explanation {
        let client = &self.inventory.machines[from];
        let mut permits = self.permits(from, to);
        let found = permits.find(|(permit, _)| permit.account.covers(account, client));
        self.explain_with((from, to), account, found)
    }

    fn explain_with(
        &self,
        (from, to): (usize, usize),
        account: &Account,
        found: Option<(&Permit, &Origin)>,
    ) -> Explanation {
        let (why, document, line) = match found {
            Some((_, origin)) => self.describe(origin, from),
            None if self.inventory.machines[from].is_provisional => {
                let why = "no admin has confirmed this provisional member yet";
                (why.to_owned(), None, None)
            }
            None if self.awaits_approval(&self.inventory.machines[from], account) => {
                let why = format!("{} needs a user whom an admin has approved", Account::Own);
                (why, None, None)
            }
            None => ("no rule grants this account".to_owned(), None, None),
        };

        let detail = match found.map(|(permit, _)| permit.caller) {
            Some(Caller::Anyone) => Some("from any local account".to_owned()),
            Some(Caller::Owner) => Some("only from the user's own local account".to_owned()),
            Some(Caller::Uid(uid)) => Some(format!("only from the local account uid/{uid}")),
            None => self.other_accounts(from, to),
        };
        let subject = format!("{} → {} {account}", self.label(from), self.label(to));
        Explanation {
            is_allowed: found.is_some(),
            reason: format!("{subject}: {why}"),
            document,
            line,
            details: Vec::from_iter(detail),
        }
    }

    fn other_accounts(&self, from: usize, to: usize) -> Option<String> {
        let accounts = self.permits(from, to).map(|(it, _)| it.account.to_string());
        let accounts = Vec::from_iter(accounts.collect::<BTreeSet<_>>());
        (!accounts.is_empty()).then(|| format!("rules grant only {}", accounts.join(", ")))
    }
}

/// Why a [`Login`] is denied.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LoginDenial {
    /// No rule grants the account to this client.
    NoRule,
    /// A rule grants it to the client's user, but another local account asks.
    NotOwner,
    /// The account has the name of the client's user, whom no admin has approved.
    NotApproved,
}
