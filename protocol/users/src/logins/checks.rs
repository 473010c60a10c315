//! Ends logins: when the provider no longer vouches for an account, and when their period is over.
//!
//! Only an admin's entry ends a login, so members keep working while no admin runs. An admin writes
//! that entry only after an answer of the provider, so they also keep working while that is down.
//!
//! An admin keeps the refresh token of the last login that it has served for each user. If another
//! admin has served a later one, ours counts only while that admin is away.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

use ledger::{AccountId, Cause, Login, UserChange};
use minicbor::bytes::ByteArray;
use minicbor::{Decode, Encode};
use policy::sso::Provider;
use wire::login::LoginRefusal;
use wire::{EntryId, Name, cbor};
use zeroize::Zeroizing;

use super::{LoginOutcome, LoginWork, Tokens};

use crate::limits::{CHECK_RETRY, CHECKS_AT_ONCE, SESSION_WRITE_DELAY};
use crate::{UserCommands, UserQueries, UsersOutput};
use component::CommandError;
use component::state;
use wire::NodeId;

/// A login that this admin has served, as it is stored in [`component::state::StateFile::Logins`].
#[derive(Clone, Encode, Decode)]
pub struct LoginSession {
    #[n(0)]
    entry: EntryId,
    #[n(1)]
    user: Name,
    #[n(2)]
    subject: String,
    /// Identifies the issuer and the client. No other provider may get the token.
    #[n(3)]
    client: ByteArray<16>,
    #[n(4)]
    refresh_token: String,
}

impl Drop for LoginSession {
    fn drop(&mut self) {
        zeroize::Zeroize::zeroize(&mut self.refresh_token);
    }
}

/// The checks of one account.
struct Watch {
    session: LoginSession,
    next: Instant,
    /// Why the latest check has had no result.
    failure: Option<String>,
}

/// The state of the checks.
#[derive(Default)]
pub(super) struct Checks {
    watches: BTreeMap<Name, Watch>,
    /// The user and the login of each running check, by the ticket of its task.
    running: BTreeMap<u64, (Name, EntryId)>,
    /// The ticket of the running probe.
    probe: Option<u64>,
    next_probe: Option<Instant>,
    /// Since when the provider has answered each probe.
    reachable_since: Option<Instant>,
    /// Why the latest probe has failed.
    probe_failure: Option<String>,
}

impl Checks {
    pub(super) fn waits_for(&self, ticket: u64) -> bool {
        self.probe == Some(ticket) || self.running.contains_key(&ticket)
    }

    /// Why the provider, or one of its accounts, cannot be checked.
    pub(super) fn failure(&self) -> Option<&String> {
        let mut of_accounts = self.watches.values().filter_map(|it| it.failure.as_ref());
        self.probe_failure.as_ref().or_else(|| of_accounts.next())
    }

    pub(super) fn is_watching(&self, user: &Name) -> bool {
        self.watches.contains_key(user)
    }

    /// Forgets everything about the previous provider.
    pub(super) fn handle_change(&mut self) {
        for watch in self.watches.values_mut() {
            watch.failure = None;
        }
        *self = Self {
            watches: std::mem::take(&mut self.watches),
            running: std::mem::take(&mut self.running),
            ..Self::default()
        };
    }

    fn watch(&mut self, session: LoginSession, next: Instant) {
        let user = session.user.clone();
        let failure = None;
        self.watches.insert(
            user,
            Watch {
                session,
                next,
                failure,
            },
        );
    }

    /// The users who are due, as many as can be checked now.
    fn due(&self, interval: Duration, now: Instant) -> Vec<Name> {
        // An admin may have shortened the interval.
        let is_due = |watch: &Watch| now >= watch.next || watch.next > now + interval;
        let is_running = |user: &Name| self.running.values().any(|(it, _)| it == user);
        let watches = self.watches.iter();
        let due = watches.filter(|(user, watch)| is_due(watch) && !is_running(user));
        let room = CHECKS_AT_ONCE.saturating_sub(self.running.len());
        due.map(|(user, _)| user.clone()).take(room).collect()
    }
}

/// The stored sessions.
impl UserCommands<'_> {
    /// Takes over the sessions of the previous run. All of them are due.
    pub fn restore_logins(&mut self, sessions: Vec<LoginSession>, now: Instant) {
        for session in sessions {
            self.users.logins.checks.watch(session, now);
        }
    }

    pub(super) fn keep_session(
        &mut self,
        entry: EntryId,
        user: Name,
        subject: String,
        token: Zeroizing<String>,
        now: Instant,
    ) {
        let Ok(provider) = self.queries().provider() else {
            return;
        };
        let session = LoginSession {
            entry,
            user,
            subject,
            client: client_of(&provider),
            refresh_token: token.to_string(),
        };

        self.users
            .logins
            .checks
            .watch(session, now + interval_of(&provider));
        self.save_sessions(now);
    }

    fn save_sessions(&mut self, now: Instant) {
        let delay = SESSION_WRITE_DELAY * self.users.logins.checks.watches.len() as u32;
        self.users
            .outputs
            .push_back(UsersOutput::WriteBy(now + delay));
    }

    fn forget_session(&mut self, user: &Name, now: Instant) {
        self.users.logins.checks.watches.remove(user);
        self.save_sessions(now);
    }
}

impl<'a> UserQueries<'a> {
    /// The content of [`component::state::StateFile::Logins`].
    #[must_use]
    pub fn encode_sessions(self) -> Zeroizing<Vec<u8>> {
        let watches = self.users.logins.checks.watches.values();
        state::encode(&Vec::from_iter(watches.map(|it| &it.session)))
    }

    /// The user's valid login, if a session has the same account and the present client.
    fn login_for(self, session: &LoginSession, provider: &Provider) -> Option<&'a Login> {
        let account = AccountId::new(&provider.issuer, &session.subject);
        let user = self
            .membership
            .ledger()
            .verdict()
            .users
            .get(&session.user)?;
        let login = user.sso.login().filter(|it| !it.has_ended);
        login.filter(|it| it.account.id == account && session.client == client_of(provider))
    }

    /// The other admin, if any, that has served the latest login of the user whom a task checks.
    #[must_use]
    pub fn other_admins_of(self, ticket: u64) -> BTreeSet<NodeId> {
        let check = self.users.logins.checks.running.get(&ticket);
        let user = check.and_then(|(user, _)| self.membership.ledger().verdict().users.get(user));
        let admin = user.and_then(|user| Some(user.sso.login()?.admin));
        BTreeSet::from_iter(admin.filter(|it| *it != self.membership.members().own_id()))
    }

    /// Whether we have served a login, or must stand in for the admin that has.
    fn is_responsible_for(self, login: &Login, offline: &BTreeSet<NodeId>) -> bool {
        let members = self.membership.members();
        members.credentials(&login.admin).is_none()
            || login.admin == members.own_id()
            || !members.is_admin(&login.admin)
            || offline.contains(&login.admin)
    }
}

/// Checks of accounts.
impl UserCommands<'_> {
    pub(super) fn review_checks(&mut self, now: Instant) {
        let is_former_admin = self
            .membership
            .queries()
            .ledger()
            .is_former_admin(&self.membership.members().own_id());
        let is_settled = self.membership.queries().is_caught_up() && self.queries().can_serve();
        let provider = self.users.logins.settings.provider.clone();

        let checks = &mut self.users.logins.checks;
        if (is_former_admin || (is_settled && provider.is_none())) && !checks.watches.is_empty() {
            checks.watches.clear();
            self.save_sessions(now);
        }

        if let Some(provider) = provider.filter(|_| self.queries().can_serve()) {
            self.start_probe(&provider, now);
            self.start_checks(&provider, now);
        }
    }

    fn start_checks(&mut self, provider: &Arc<Provider>, now: Instant) {
        loop {
            let due = self.users.logins.checks.due(interval_of(provider), now);
            if due.is_empty() {
                return;
            }
            for user in due {
                self.start_check(user, provider, now);
            }
        }
    }

    fn start_check(&mut self, user: Name, provider: &Arc<Provider>, now: Instant) {
        let Some(watch) = self.users.logins.checks.watches.get_mut(&user) else {
            return;
        };
        watch.next = now + interval_of(provider);
        let session = watch.session.clone();

        if self.queries().login_for(&session, provider).is_none() {
            // Keep the token until the ledger is synchronised and saved.
            if self.membership.queries().is_caught_up()
                && !self.membership.queries().ledger().has_unsaved()
            {
                self.forget_session(&user, now);
            }
        } else if provider.checks_accounts {
            let logins = &mut self.users.logins;
            let ticket = logins.start(LoginWork::Refresh {
                provider: provider.clone(),
                token: session.refresh_token.clone().into(),
                subject: session.subject.clone(),
            });
            logins.checks.running.insert(ticket, (user, session.entry));
        }
    }

    pub(super) fn handle_check(
        &mut self,
        ticket: u64,
        outcome: LoginOutcome,
        offline: &BTreeSet<NodeId>,
        now: Instant,
    ) {
        let checks = &mut self.users.logins.checks;
        let Some((user, entry)) = checks.running.remove(&ticket) else {
            checks.probe = None;
            return self.handle_probe(outcome, now);
        };
        let Some(provider) = self.users.logins.settings.provider.clone() else {
            return;
        };

        if let Some(session) = self.update_session(&user, entry, &outcome, now) {
            let failure = self
                .apply_check(&session, outcome, &provider, offline, now)
                .err();
            if let Some(watch) = self.users.logins.checks.watches.get_mut(&user) {
                if failure.is_some() {
                    watch.next = now + CHECK_RETRY.min(interval_of(&provider));
                }
                watch.failure = failure;
            }
        }
        if self.queries().can_serve() {
            self.start_checks(&provider, now);
        }
    }

    /// Keeps a new refresh token. Returns the session, unless a later login has replaced it.
    fn update_session(
        &mut self,
        user: &Name,
        entry: EntryId,
        outcome: &LoginOutcome,
        now: Instant,
    ) -> Option<LoginSession> {
        let watch = self.users.logins.checks.watches.get_mut(user);
        let session = &mut watch.filter(|it| it.session.entry == entry)?.session;

        if let LoginOutcome::Tokens(Tokens {
            refresh_token: Some(token),
            ..
        }) = outcome
            && **token != session.refresh_token
        {
            session.refresh_token.clone_from(token);
            self.save_sessions(now);
        }
        Some(self.users.logins.checks.watches[user].session.clone())
    }

    /// Follows the provider's answer about an account. The error says why it must be asked again.
    fn apply_check(
        &mut self,
        session: &LoginSession,
        outcome: LoginOutcome,
        provider: &Provider,
        offline: &BTreeSet<NodeId>,
        now: Instant,
    ) -> Result<(), String> {
        let person = match outcome {
            LoginOutcome::Tokens(tokens) => provider.permit(&tokens.claims?).ok(),
            LoginOutcome::Failed {
                refusal: LoginRefusal::Denied,
                ..
            } => None,
            LoginOutcome::Failed { detail, .. } => return Err(detail),
            LoginOutcome::EnterCode { .. }
            | LoginOutcome::Verified(_)
            | LoginOutcome::Reachable => {
                return Ok(());
            }
        };

        let logins = self.queries();
        let login = logins.login_for(session, provider);
        let is_responsible = login.is_some_and(|it| logins.is_responsible_for(it, offline));
        let written = match (person, is_responsible) {
            (Some(person), true) => self.follow_groups(&session.user, &person, now),
            (None, true) => self.log_out(&session.user, now),
            (Some(_), false) => Ok(()),
            // The later login may have replaced our token.
            (None, false) => {
                self.forget_session(&session.user, now);
                Ok(())
            }
        };
        written.map_err(|error| error.to_string())
    }

    fn log_out(&mut self, user: &Name, now: Instant) -> Result<(), CommandError> {
        let written = self.write_user(user, UserChange::LogOut, Cause::Duty, now);
        written.map(drop)
    }
}

/// The end of the period.
impl UserCommands<'_> {
    fn start_probe(&mut self, provider: &Arc<Provider>, now: Instant) {
        let logins = &mut self.users.logins;
        let due = logins.checks.next_probe.unwrap_or(now);
        if logins.checks.probe.is_some() || now < due {
            return;
        }

        // This machine has slept, and nobody could log in through it.
        if now > due + interval_of(provider) + CHECK_RETRY {
            logins.checks.reachable_since = None;
        }
        logins.checks.probe = Some(logins.start(LoginWork::Probe(provider.clone())));
    }

    fn handle_probe(&mut self, outcome: LoginOutcome, now: Instant) {
        let Some(provider) = self.users.logins.settings.provider.clone() else {
            return;
        };
        let interval = interval_of(&provider);
        let checks = &mut self.users.logins.checks;
        if let LoginOutcome::Failed { detail, .. } = outcome {
            checks.probe_failure = Some(detail);
            checks.reachable_since = None;
            checks.next_probe = Some(now + CHECK_RETRY.min(interval));
            return;
        }

        checks.probe_failure = None;
        checks.next_probe = Some(now + interval);
        // After an outage, people first get the time to log in.
        let has_waited = now >= *checks.reachable_since.get_or_insert(now) + interval;
        if has_waited && self.membership.queries().is_caught_up() && self.queries().can_serve() {
            self.end_old_logins(now);
        }
    }

    fn end_old_logins(&mut self, now: Instant) {
        let logins = self.queries();
        let users = self.membership.queries().ledger().verdict().users.iter();
        let old = users.filter(|(_, user)| {
            let login = user.sso.login().filter(|login| !login.has_ended);
            login.is_some_and(|login| logins.seconds_left(login, now) == Some(0))
        });

        for user in Vec::from_iter(old.map(|(name, _)| name.clone())) {
            // The next probe tries again.
            let _failed = self.log_out(&user, now);
        }
    }
}

fn interval_of(provider: &Provider) -> Duration {
    Duration::from_secs(provider.check_interval_s)
}

fn client_of(provider: &Provider) -> ByteArray<16> {
    let fields = cbor::encode(&(&provider.issuer, &provider.client_id));
    wire::secret::sha256(&[&fields]).into()
}
