//! How long logins are good, and the problems of single sign-on.

use std::time::Instant;

use ledger::{Login, Sso};
use problem::Problem;
use wire::Name;

use crate::UserQueries;
use crate::limits::LOGIN_WARNING_S;

impl UserQueries<'_> {
    /// The seconds until an admin may end a login. `None` if the network has no provider.
    #[must_use]
    pub fn seconds_left(self, login: &Login, now: Instant) -> Option<u64> {
        let period_s = self.login_settings().provider.as_ref()?.period_s;
        // One fast clock must not end all logins.
        let unix_s = self
            .membership
            .clock()
            .system_s(now)
            .min(self.membership.clock().network_s(now));
        Some(
            login
                .since_s
                .saturating_add(period_s)
                .saturating_sub(unix_s),
        )
    }

    /// Whether a user's login has ended, or soon will.
    pub(super) fn needs_login(self, user: &Name, now: Instant) -> bool {
        self.problem_of(user, now).is_some()
    }

    fn problem_of(self, name: &Name, now: Instant) -> Option<Problem> {
        let sso = self.membership.ledger().user(name)?.sso;
        let (login, user) = (sso.login()?, name.to_string());
        if login.has_ended {
            return Some(Problem::LoginEnded { user });
        }

        let period_s = self.login_settings().provider.as_ref()?.period_s;
        let left_s = self.seconds_left(login, now)?;
        (left_s <= LOGIN_WARNING_S.min(period_s / 4))
            .then_some(Problem::LoginEndsSoon { user, left_s })
    }

    /// The users who need a login, but for whom no admin has a refresh token: it was lost, its admin
    /// was demoted, or a user with devices has not logged in since `user link`.
    fn unchecked_users(self) -> Vec<String> {
        let provider = self.login_settings().provider.as_ref();
        if !provider.is_some_and(|it| it.checks_accounts) {
            return vec![];
        }

        let own = self.membership.members().own_id();
        let lacks_token = |name: &Name, sso: &Sso| match sso {
            Sso::Linked(login) => {
                let has_other_admin =
                    login.admin != own && self.membership.members().is_admin(&login.admin);
                !has_other_admin && !self.users.logins.checks.is_watching(name)
            }
            Sso::Expected { .. } => self.membership.ledger().devices_of(name).next().is_some(),
            Sso::Unlinked | Sso::Disputed => false,
        };
        let users = self.membership.ledger().verdict().users.iter();
        let unchecked =
            users.filter(|(name, user)| !user.is_blocked() && lacks_token(name, &user.sso));
        unchecked.map(|(name, _)| name.to_string()).collect()
    }

    /// The problem with the login of this machine's user, and those that an admin must settle.
    #[must_use]
    pub fn login_problems(self, now: Instant) -> Vec<Problem> {
        let ownership = self
            .membership
            .members()
            .ownership_of(&self.membership.members().own_id());
        let own = ownership.filter(|it| !it.has_lapsed);
        let mut problems = Vec::from_iter(own.and_then(|it| self.problem_of(&it.user, now)));
        if !self.membership.is_admin() {
            return problems;
        }

        let users = self.membership.ledger().verdict().users.iter();
        let disputed = users.filter(|(_, user)| user.sso == Sso::Disputed);
        problems.extend(disputed.map(|(name, _)| Problem::UserDisputed {
            user: name.to_string(),
        }));

        let unchecked = self.unchecked_users();
        if !unchecked.is_empty() {
            problems.push(Problem::LoginsUnchecked { users: unchecked });
        }

        let failure = self.users.logins.checks.failure();
        if let Some((provider, reason)) = self.login_settings().provider.as_ref().zip(failure) {
            problems.push(Problem::ProviderFails {
                issuer: provider.issuer.clone(),
                reason: reason.clone(),
            });
        }
        problems
    }
}
