//! Turns a person whom the provider vouches for into a user.
//!
//! An account is its issuer and its subject. Its address only names a new user, or finds the user
//! that an admin has linked to it. So a changed address neither gains a user nor loses one.

use std::time::Instant;

use ledger::{Account, AccountId, Cause, Decision, UserChange};
use policy::sso::Person;
use wire::login::{LoginRefusal, LoginReply};
use wire::user::UserRefusal;
use wire::{EntryId, Name, NodeId};

use super::Tokens;

use crate::limits::{USER_ENTRIES_MAX, USER_REQUEST_PERIOD_S};
use crate::{UserCommands, UserQueries};
use component::CommandError;
use component::limits::GROUPS_PER_USER_MAX;
use membership::LoginApplicant;

/// Entries of a login, without those for groups: the user, the login and the admission.
const ENTRIES_OF_LOGIN: usize = 3;

/// A person who may log in.
pub(super) struct Identified {
    /// The user, who may not exist yet.
    pub(super) user: Name,
    account: Account,
    person: Person,
}

impl UserQueries<'_> {
    /// Finds the user for the provider's answer. Changes nothing.
    pub(super) fn identify(self, tokens: &Tokens) -> Result<Identified, LoginRefusal> {
        let provider = self.provider().map_err(|_| LoginRefusal::NoProvider)?;
        let claims = tokens.claims.as_ref();
        let person = provider.permit(claims.map_err(|_| LoginRefusal::InvalidToken)?)?;
        // The person controls the request, and could leave out offline access to evade the checks.
        if provider.checks_accounts && tokens.refresh_token.is_none() {
            return Err(LoginRefusal::NoRefreshToken);
        }

        let account = Account {
            id: AccountId::new(&provider.issuer, &person.subject),
            address: person.address.clone(),
        };
        let user = match self.user_of(&account)? {
            Some(user) => user,
            // A former user's name may still be in rules, and on servers.
            None => provider
                .user_name(&account.address)
                .filter(|name| !self.membership.ledger().has_had_user(name))
                .ok_or(LoginRefusal::NameTaken)?,
        };
        Ok(Identified {
            user,
            account,
            person,
        })
    }

    /// The existing user of an account, if there is one.
    fn user_of(self, account: &Account) -> Result<Option<Name>, LoginRefusal> {
        let ledger = self.membership.ledger();
        let expecting = || ledger.user_expecting(&account.address);
        let Some(name) = ledger.user_with_account(&account.id).or_else(expecting) else {
            let is_removed = ledger.is_removed_account(&account.id);
            return if is_removed {
                Err(LoginRefusal::Blocked)
            } else {
                Ok(None)
            };
        };

        if ledger.user(name).is_none_or(|user| user.is_suspended) {
            return Err(LoginRefusal::Blocked);
        }
        Ok(Some(name.clone()))
    }

    /// Fails if a machine is a member, or claims to be one, and does not belong to the user.
    fn check_owner(self, applicant: &LoginApplicant, user: &Name) -> Result<(), LoginRefusal> {
        let (members, node) = (self.membership.members(), &applicant.keys.node);
        let is_member = applicant.is_renewal || members.ledger().has_machine(node);
        let ownership = members.ownership_of(node).filter(|it| !it.has_lapsed);
        if is_member && ownership.is_none_or(|it| it.user != *user) {
            return Err(LoginRefusal::OtherOwner);
        }
        Ok(())
    }

    /// Fails if a user has caused too many entries, unless the user needs this login to stay.
    fn check_quota(self, user: &Name, now: Instant) -> Result<(), LoginRefusal> {
        if self.is_over_quota(user, now) && !self.needs_login(user, now) {
            return Err(LoginRefusal::TooManyChanges);
        }
        Ok(())
    }

    fn is_over_quota(self, user: &Name, now: Instant) -> bool {
        let unix_s = self.membership.clock().system_s(now);
        let since_s = unix_s.saturating_sub(USER_REQUEST_PERIOD_S);
        self.membership.ledger().count_requests(user, since_s) >= USER_ENTRIES_MAX
    }
}

impl UserCommands<'_> {
    /// Writes the entries of a login. Returns its user, and the entry of the login itself.
    pub(super) fn log_in(
        &mut self,
        tokens: Tokens,
        applicant: &LoginApplicant,
        now: Instant,
    ) -> Result<(Name, EntryId), LoginRefusal> {
        let logins = self.queries();
        let identified = logins.identify(&tokens)?;
        logins.check_owner(applicant, &identified.user)?;
        logins.check_quota(&identified.user, now)?;

        // A user without the login would keep the name from its account.
        let count = ENTRIES_OF_LOGIN + identified.person.groups.len();
        if !self.membership.queries().may_write(count, now) {
            return Err(LoginRefusal::Unable);
        }
        let written = self.write_login(&identified, applicant.keys.node, now);
        let entry = written.map_err(|_| LoginRefusal::Unable)?;

        let Identified { user, person, .. } = identified;
        if let Some(token) = tokens.refresh_token {
            self.keep_session(entry, user.clone(), person.subject, token, now);
        }
        Ok((user, entry))
    }

    fn write_login(
        &mut self,
        identified: &Identified,
        node: NodeId,
        now: Instant,
    ) -> Result<EntryId, CommandError> {
        let user = &identified.user;
        let cause = Cause::User {
            user: user.clone(),
            node,
        };
        if self.membership.queries().ledger().user(user).is_none() {
            self.write_user(user, UserChange::Add, cause.clone(), now)?;
        }

        // The groups come first, so that a user who returns never has one that is lost.
        self.follow_groups(user, &identified.person, now)?;
        self.write_user(
            user,
            UserChange::LogIn(identified.account.clone()),
            cause,
            now,
        )
    }

    /// Makes the user's groups equal to the provider's, as far as that manages them.
    pub(super) fn follow_groups(
        &mut self,
        user: &Name,
        person: &Person,
        now: Instant,
    ) -> Result<(), CommandError> {
        for (group, is_in) in &person.groups {
            let users = &self.membership.queries().ledger().verdict().users;
            let Some(groups) = users.get(user).map(|it| &it.groups) else {
                break;
            };
            let change = match (groups.contains(group), is_in) {
                (true, false) => UserChange::LeaveGroup(group.clone()),
                (false, true) if groups.len() < GROUPS_PER_USER_MAX => {
                    UserChange::JoinGroup(group.clone())
                }
                _ => continue,
            };
            self.write_user(user, change, Cause::Duty, now)?;
        }
        Ok(())
    }

    pub(super) fn write_user(
        &mut self,
        user: &Name,
        change: UserChange,
        cause: Cause,
        now: Instant,
    ) -> Result<EntryId, CommandError> {
        let user = user.clone();
        let decision = Decision::User { user, change };
        self.membership.command(
            |membership, context| membership.decide(decision, cause, context),
            now,
        )
    }

    /// Answers the joiner of a login that is written. It may ask several times, and the ledger may
    /// change in between.
    pub(super) fn conclude_login(
        &mut self,
        user: &Name,
        entry: &EntryId,
        applicant: LoginApplicant,
        now: Instant,
    ) {
        let reply = match self.check_admission(user, entry, &applicant, now) {
            Err(refusal) => LoginReply::Refused(refusal),
            Ok(()) if !applicant.is_renewal => {
                return self.membership.with(
                    |membership, context| membership.admit_for_user(applicant, user, context),
                    now,
                );
            }
            Ok(()) if self.membership.queries().ledger().has_unsaved() => LoginReply::Wait,
            Ok(()) => LoginReply::Renewed(user.clone()),
        };
        self.reply(&applicant, reply, now);
    }

    fn check_admission(
        &mut self,
        user: &Name,
        entry: &EntryId,
        applicant: &LoginApplicant,
        now: Instant,
    ) -> Result<(), LoginRefusal> {
        let ledger = self.membership.queries().ledger();
        if !ledger.contains(entry) {
            // The disk has rejected the login.
            return Err(LoginRefusal::Unable);
        }
        if ledger.active_user(user).is_none() {
            return Err(LoginRefusal::Blocked);
        }
        self.queries().check_owner(applicant, user)?;
        if applicant.is_renewal || ledger.has_machine(&applicant.keys.node) {
            return Ok(());
        }

        if self.queries().is_over_quota(user, now) {
            return Err(LoginRefusal::TooManyChanges);
        }
        let before = self.membership.replace_cause(Cause::Duty);
        let room = self.make_room(user, now);
        self.membership.replace_cause(before);
        match room {
            Ok(()) => Ok(()),
            Err(CommandError::Refused(UserRefusal::LimitReached(_))) => {
                Err(LoginRefusal::LimitReached)
            }
            Err(_) => Err(LoginRefusal::Unable),
        }
    }
}
