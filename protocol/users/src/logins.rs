//! Single sign-on: admins admit machines on the word of an identity provider.
//!
//! ```text
//! a joiner's call ─▶ serving ─ LoginTask ─▶ the caller asks the provider, and verifies its token
//!                            ◀─ LoginOutcome ─
//!                      ├─▶ accounts    a person: the entries about the user, and an admission
//!                      └─▶ workloads   a CI job or a pod: a lease
//! the regular review ─▶ checks         ends the logins of disabled accounts, and old ones
//! ```
//!
//! The caller does all HTTP and all cryptography of tokens. Every decision is made here, and by
//! [`policy::sso`]. No token leaves the admin that has received it.

mod accounts;
mod checks;
mod confirmation;
mod problems;
mod serving;
mod workloads;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Instant;

use policy::sso::{Claims, Provider, Settings, Workload};
use wire::login::LoginRefusal;
use wire::{Invite, Name};
use zeroize::Zeroizing;

pub use self::checks::LoginSession;
use crate::limits::LINK_FORMER_ADMINS_MAX;
use crate::{UserCommands, UserQueries};
use component::CommandError;
use membership::{LoginMethod, Renewal};
use wire::NodeId;

/// Work for the caller, which must end with [`UserCommands::handle_outcome`].
pub struct LoginTask {
    /// Identifies it.
    pub ticket: u64,
    pub work: LoginWork,
}

/// The content of a [`LoginTask`]. Each kind can also end with [`LoginOutcome::Failed`].
pub enum LoginWork {
    /// Redeem an authorization code, for [`LoginOutcome::Tokens`].
    Redeem {
        provider: Arc<Provider>,
        code: String,
        /// Its code verifier.
        verifier: String,
        /// The nonce that the ID token must have.
        nonce: String,
    },
    /// Run the device flow, for [`LoginOutcome::EnterCode`] and then [`LoginOutcome::Tokens`].
    Code(Arc<Provider>),
    /// Use a refresh token, for [`LoginOutcome::Tokens`]. [`LoginRefusal::Denied`] ends the login.
    Refresh {
        provider: Arc<Provider>,
        /// The refresh token.
        token: Zeroizing<String>,
        /// The subject that the claims must have.
        subject: String,
    },
    /// Fetch the provider's metadata, for [`LoginOutcome::Reachable`].
    Probe(Arc<Provider>),
    /// Verify a workload's token, for [`LoginOutcome::Verified`].
    Verify {
        /// The workloads of the network.
        workloads: Arc<BTreeMap<Name, Workload>>,
        token: Zeroizing<String>,
        /// The audience of a token for any machine of this network.
        audience: String,
        /// The audience of a token for this very machine.
        bound_audience: String,
    },
}

/// A result of a [`LoginTask`].
pub enum LoginOutcome {
    /// The person must enter a code. The task continues.
    EnterCode {
        /// The provider's page for that.
        url: String,
        code: String,
    },
    /// The provider has issued tokens.
    Tokens(Tokens),
    /// A workload's token is valid.
    Verified(VerifiedToken),
    /// The provider answers.
    Reachable,
    /// The task has failed.
    Failed {
        /// The reason for the joiner.
        refusal: LoginRefusal,
        /// The reason for an admin.
        detail: String,
    },
}

/// The provider's answer about a person.
pub struct Tokens {
    /// The claims of the verified ID token, and those of the user info. If a refresh has yielded
    /// none, the reason.
    pub claims: Result<Claims, String>,
    /// A new refresh token.
    pub refresh_token: Option<Zeroizing<String>>,
}

/// A workload's token with a valid signature, issuer, audience and expiry.
pub struct VerifiedToken {
    /// The workloads whose issuer has signed it. Their conditions are not checked yet.
    pub workloads: Vec<Name>,
    pub claims: Claims,
    /// A digest of its signed part, unless its audience names the machine.
    pub unbound: Option<u64>,
}

/// The state of single sign-on.
#[derive(Default)]
pub(crate) struct Logins {
    settings: Settings,
    /// Whether the caller carries out tasks.
    is_supported: bool,
    tasks: VecDeque<LoginTask>,
    tickets: u64,
    serving: serving::Serving,
    checks: checks::Checks,
}

impl Logins {
    /// Queues a task. Returns its ticket.
    fn start(&mut self, work: LoginWork) -> u64 {
        self.tickets += 1;
        let ticket = self.tickets;
        self.tasks.push_back(LoginTask { ticket, work });
        ticket
    }
}

/// The tasks of an admin.
impl UserCommands<'_> {
    /// Notes that the caller carries out tasks. Otherwise this node leaves logins to other admins.
    pub fn handle_login_support(&mut self) {
        self.users.logins.is_supported = true;
    }

    /// The next task.
    pub fn poll_task(&mut self) -> Option<LoginTask> {
        self.users.logins.tasks.pop_front()
    }

    /// Handles a result of a task. `offline` are those of [`UserQueries::other_admins_of`] the task
    /// that are known to be offline.
    pub fn handle_outcome(
        &mut self,
        ticket: u64,
        outcome: LoginOutcome,
        offline: &BTreeSet<NodeId>,
        now: Instant,
    ) {
        if self.users.logins.checks.waits_for(ticket) {
            self.handle_check(ticket, outcome, offline, now);
        } else {
            self.users.logins.serving.handle_outcome(ticket, outcome);
        }
    }

    /// Applies the settings in a new version of the policy.
    pub fn handle_login_settings(&mut self, settings: Settings, now: Instant) {
        let logins = &mut self.users.logins;
        if logins.settings == settings {
            return;
        }

        // No login may succeed by the old settings. Its joiner sends its proof again.
        logins.serving.forget_all();
        logins.checks.handle_change();
        logins.settings = settings;
        let admits_any = logins.settings.admits_any();
        self.membership.with(
            |membership, _| membership.handle_login_setting(admits_any),
            now,
        );
    }

    /// Does the regular upkeep.
    pub fn review_logins(&mut self, now: Instant) {
        self.users.logins.serving.forget_idle(now);
        self.review_checks(now);
    }
}

/// The renewal of the login of this machine's user.
impl UserCommands<'_> {
    /// Begins a renewal, in place of an earlier one. Follow it with [`UserQueries::renewal`].
    ///
    /// # Errors
    /// [`CommandError`] if this machine has no user, or the network no provider.
    pub fn renew_login(&mut self, method: LoginMethod, now: Instant) -> Result<(), CommandError> {
        self.membership.queries().must_be_invited()?;
        let page = self.queries().provider()?.page();
        let own = self.membership.members().own_id();
        if self.membership.members().ownership_of(&own).is_none() {
            return Err(CommandError::NoOwner);
        }

        self.membership.with(
            |membership, context| membership.begin_login(page, method, context),
            now,
        );
        Ok(())
    }

    /// See [`membership::Joiner::handle_grant`].
    pub fn handle_grant(&mut self, code: String, now: Instant) {
        self.membership
            .with(|membership, _| membership.handle_own_grant(code, now), now);
    }

    /// Stops the renewal, or forgets its result.
    pub fn forget_renewal(&mut self, now: Instant) {
        self.membership
            .with(|membership, _| membership.forget_own_login(), now);
    }

    /// The link with which machines log in.
    ///
    /// # Errors
    /// [`CommandError::NoProvider`] if the network has neither a provider nor a workload.
    pub fn login_link(&mut self, now: Instant) -> Result<Invite, CommandError> {
        let settings = &self.users.logins.settings;
        if !settings.admits_any() {
            return Err(CommandError::NoProvider);
        }

        let page = settings.provider.as_ref().map(|it| it.page());
        let mut link = self.membership.with(
            |membership, context| membership.login_link(page, context),
            now,
        );
        link.endpoints = self.membership.invite_endpoints();
        if let Some(former_admins) = &mut link.former_admins {
            former_admins.truncate(LINK_FORMER_ADMINS_MAX);
        }
        Ok(link)
    }
}

impl<'a> UserQueries<'a> {
    /// The settings of the network.
    #[must_use]
    pub fn login_settings(self) -> &'a Settings {
        &self.users.logins.settings
    }

    /// The state of this machine's latest renewal.
    #[must_use]
    pub fn renewal(self) -> Option<&'a Renewal> {
        self.membership.state().own_login()
    }

    /// Whether the result of a task still matters. The caller should stop any other.
    #[must_use]
    pub fn waits_for(self, ticket: u64) -> bool {
        let logins = &self.users.logins;
        logins.checks.waits_for(ticket) || logins.serving.waits_for(ticket)
    }

    fn provider(self) -> Result<Arc<Provider>, CommandError> {
        if self.view.access.policy().files.is_none() {
            return Err(CommandError::PolicyMissing);
        }
        let provider = self.login_settings().provider.clone();
        provider.ok_or(CommandError::NoProvider)
    }

    /// Whether this node can decide about logins now.
    fn can_serve(self) -> bool {
        self.users.logins.is_supported
            && self.membership.is_admin()
            && !self.view.access.policy().is_outdated
    }
}
