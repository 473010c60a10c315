//! An admin's side of a login, from the first part of its proof to the admission.
//!
//! A login advances only when its joiner calls, so each result has somebody to receive it. Anyone can
//! call, so logins are few and short-lived, and an origin with many loses its own first.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::time::Instant;

use wire::limiter::TokenBucket;
use wire::login::{self, LoginCall, LoginRefusal, LoginReply, PARTS_MAX, Part, Proof};
use wire::user::{Confirmation, UserRefusal};
use wire::{EntryId, Name, NodeId, cbor};
use zeroize::Zeroizing;

use super::{LoginOutcome, LoginWork, Tokens, VerifiedToken};

use crate::UserCommands;
use crate::limits::{
    CODE_LOGINS_MAX, LOGIN_IDLE, LOGINS_MAX, PREFIX_REQUEST_RATE, PROVIDER_REQUEST_RATE,
    RELAY_REQUEST_RATE,
};
use membership::limits::LOGIN_TIMEOUT;
use membership::{LoginApplicant, Origin};

/// The logins that are under way, by their machines.
#[derive(Default)]
pub(super) struct Serving {
    attempts: BTreeMap<NodeId, Attempt>,
    /// The requests to the provider: in all, and of each prefix and relay that has caused some
    /// lately.
    budget: TokenBucket,
    prefix_budgets: BTreeMap<u64, TokenBucket>,
    relay_budgets: BTreeMap<NodeId, TokenBucket>,
}

struct Attempt {
    /// The joiner's number for it.
    id: u64,
    origin: Origin,
    began: Instant,
    /// The time of the joiner's latest call.
    seen: Instant,
    stage: Stage,
}

enum Stage {
    /// This many parts of the proof have arrived.
    Receiving(u8, Zeroizing<Vec<u8>>),
    /// The proof is complete.
    Received(Proof),
    /// A task verifies a grant or a token.
    Verifying(u64),
    /// A task runs the device flow. The joiner gets this reply meanwhile.
    AwaitingCode(u64, LoginReply),
    /// A person has entered the code, but may have got it from an attacker.
    Unconfirmed(Tokens),
    /// The provider vouches for a person.
    Authenticated(Tokens),
    /// The ledger has the login of this user, in this entry.
    LoggedIn(Name, EntryId),
    /// The issuer vouches for a job or a pod.
    Verified(VerifiedToken),
    /// The machine belongs to this workload.
    Accepted(Name),
    Refused(LoginRefusal),
}

impl Attempt {
    fn ticket(&self) -> Option<u64> {
        if let Stage::Verifying(ticket) | Stage::AwaitingCode(ticket, _) = self.stage {
            return Some(ticket);
        }
        None
    }

    fn awaits_code(&self) -> bool {
        matches!(self.stage, Stage::AwaitingCode(..))
    }
}

impl Serving {
    pub(super) fn waits_for(&self, ticket: u64) -> bool {
        let mut attempts = self.attempts.values();
        attempts.any(|attempt| attempt.ticket() == Some(ticket))
    }

    pub(super) fn handle_outcome(&mut self, ticket: u64, outcome: LoginOutcome) {
        let mut attempts = self.attempts.values_mut();
        let Some(attempt) = attempts.find(|it| it.ticket() == Some(ticket)) else {
            return;
        };

        attempt.stage = match outcome {
            LoginOutcome::EnterCode { url, code } => {
                Stage::AwaitingCode(ticket, LoginReply::EnterCode { url, code })
            }
            LoginOutcome::Tokens(tokens) if attempt.awaits_code() => Stage::Unconfirmed(tokens),
            LoginOutcome::Tokens(tokens) => Stage::Authenticated(tokens),
            LoginOutcome::Verified(token) => Stage::Verified(token),
            LoginOutcome::Failed { refusal, .. } => Stage::Refused(refusal),
            LoginOutcome::Reachable => Stage::Refused(LoginRefusal::Unable),
        };
    }

    pub(super) fn forget_idle(&mut self, now: Instant) {
        self.attempts
            .retain(|_, it| now < it.seen + LOGIN_IDLE && now < it.began + LOGIN_TIMEOUT);
    }

    pub(super) fn forget_all(&mut self) {
        self.attempts.clear();
    }

    /// Whether a login from an origin may turn to the provider now.
    fn take_budget(&mut self, origin: Origin, now: Instant) -> bool {
        self.prefix_budgets.retain(|_, it| !it.is_full(now));
        self.relay_budgets.retain(|_, it| !it.is_full(now));

        let of_prefix = self.prefix_budgets.entry(origin.prefix).or_default();
        let mut budgets = vec![
            (&mut self.budget, PROVIDER_REQUEST_RATE),
            (of_prefix, PREFIX_REQUEST_RATE),
        ];
        if let Some(relay) = origin.relay {
            let of_relay = self.relay_budgets.entry(relay).or_default();
            budgets.push((of_relay, RELAY_REQUEST_RATE));
        }

        budgets.iter().all(|(it, rate)| it.has(*rate, 1, now))
            && budgets.iter_mut().all(|(it, rate)| it.take(*rate, 1, now))
    }

    /// If `count_max` logins match, evicts the oldest of those whose prefix or relay has the most.
    fn make_room(&mut self, count_max: usize, matches: impl Fn(&Attempt) -> bool) {
        let candidates = Vec::from_iter(self.attempts.iter().filter(|(_, it)| matches(it)));
        if candidates.len() < count_max {
            return;
        }

        let mut of_prefix = BTreeMap::<u64, usize>::new();
        let mut of_relay = BTreeMap::<Option<NodeId>, usize>::new();
        for (_, Attempt { origin, .. }) in &candidates {
            *of_prefix.entry(origin.prefix).or_default() += 1;
            *of_relay.entry(origin.relay).or_default() += usize::from(origin.relay.is_some());
        }
        let rank = |it: &Attempt| {
            let count = of_prefix[&it.origin.prefix];
            (
                count.max(of_relay[&it.origin.relay]),
                count,
                Reverse(it.began),
            )
        };
        let victim = candidates.iter().max_by_key(|(_, attempt)| rank(attempt));
        if let Some(node) = victim.map(|(node, _)| **node) {
            self.attempts.remove(&node);
        }
    }
}

impl UserCommands<'_> {
    /// Answers a joiner's call.
    pub fn serve_login(&mut self, applicant: LoginApplicant, call: LoginCall, now: Instant) {
        let provider = self.users.logins.settings.provider.as_ref();
        let reply = match (call, provider) {
            _ if !self.queries().can_serve() => LoginReply::Refused(LoginRefusal::Unable),
            (LoginCall::Page, Some(provider)) => LoginReply::Page(provider.page()),
            (LoginCall::Page, None) => LoginReply::Refused(LoginRefusal::NoProvider),
            (LoginCall::Proof(part), _) => return self.serve_proof(applicant, &part, now),
        };
        self.reply(&applicant, reply, now);
    }

    fn serve_proof(&mut self, applicant: LoginApplicant, part: &Part, now: Instant) {
        let node = applicant.keys.node;
        let mut attempt = self.take_attempt(&applicant, part.attempt, now);

        let mut stage = receive(attempt.stage, part);
        // Each step may enable the next.
        for step in [Self::start_task, Self::waive_confirmation, Self::decide] {
            stage = step(self, stage, &applicant, now).unwrap_or_else(Stage::Refused);
        }
        attempt.stage = stage;
        attempt.seen = now;

        self.answer_attempt(&attempt, applicant, now);
        self.users.logins.serving.attempts.insert(node, attempt);
    }

    /// Takes a machine's login out of the table, or begins a new one.
    fn take_attempt(&mut self, applicant: &LoginApplicant, id: u64, now: Instant) -> Attempt {
        let serving = &mut self.users.logins.serving;
        let known = serving.attempts.remove(&applicant.keys.node);
        known.filter(|it| it.id == id).unwrap_or_else(|| {
            serving.make_room(LOGINS_MAX, |_| true);
            Attempt {
                id,
                origin: applicant.origin,
                began: now,
                seen: now,
                stage: Stage::Receiving(0, Zeroizing::default()),
            }
        })
    }

    /// Starts the task for a complete proof, as soon as the budget allows.
    fn start_task(
        &mut self,
        stage: Stage,
        applicant: &LoginApplicant,
        now: Instant,
    ) -> Result<Stage, LoginRefusal> {
        let Stage::Received(proof) = stage else {
            return Ok(stage);
        };
        let (network, node) = (self.membership.members().id(), &applicant.keys.node);
        let logins = &mut self.users.logins;
        let provider = logins.settings.provider.clone();
        let provider = provider.ok_or(LoginRefusal::NoProvider);

        let work = match proof {
            Proof::Token(_) if applicant.is_renewal => return Err(LoginRefusal::OtherOwner),
            Proof::Token(token) => LoginWork::Verify {
                workloads: logins.settings.workloads.clone(),
                token: token.into(),
                audience: login::audience(&network, None),
                bound_audience: login::audience(&network, Some(node)),
            },
            _ if !logins.serving.take_budget(applicant.origin, now) => {
                return Ok(Stage::Received(proof));
            }
            Proof::Grant { code, verifier } => LoginWork::Redeem {
                provider: provider?,
                nonce: login::nonce(&network, node, &verifier),
                code,
                verifier,
            },
            Proof::Code => {
                let ticket = logins.start(LoginWork::Code(provider?));
                let serving = &mut logins.serving;
                serving.make_room(CODE_LOGINS_MAX, Attempt::awaits_code);
                return Ok(Stage::AwaitingCode(ticket, LoginReply::Wait));
            }
        };
        Ok(Stage::Verifying(logins.start(work)))
    }

    /// A code needs no confirmation if it admits no machine, or if the admins trust codes.
    fn waive_confirmation(
        &mut self,
        stage: Stage,
        applicant: &LoginApplicant,
        _: Instant,
    ) -> Result<Stage, LoginRefusal> {
        let provider = self.users.logins.settings.provider.as_ref();
        let is_waived = applicant.is_renewal || provider.is_some_and(|it| it.trusts_codes);
        Ok(if is_waived { confirmed(stage) } else { stage })
    }

    /// Decides about verified claims.
    fn decide(
        &mut self,
        stage: Stage,
        applicant: &LoginApplicant,
        now: Instant,
    ) -> Result<Stage, LoginRefusal> {
        if let Stage::Authenticated(tokens) = stage {
            let (user, entry) = self.log_in(tokens, applicant, now)?;
            return Ok(Stage::LoggedIn(user, entry));
        }
        if let Stage::Verified(token) = &stage
            && let Some(workload) = self.accept_token(token, applicant.keys.node, now)?
        {
            return Ok(Stage::Accepted(workload));
        }
        Ok(stage)
    }

    fn answer_attempt(&mut self, attempt: &Attempt, applicant: LoginApplicant, now: Instant) {
        let reply = match &attempt.stage {
            Stage::Receiving(count, _) => LoginReply::Part(*count),
            Stage::AwaitingCode(_, reply) => reply.clone(),
            Stage::Unconfirmed(tokens) => match self.queries().identify(tokens) {
                Ok(identified) => LoginReply::Confirm {
                    user: identified.user,
                    admin: self.membership.queries().name().clone(),
                },
                Err(refusal) => LoginReply::Refused(refusal),
            },
            Stage::LoggedIn(user, entry) => {
                return self.conclude_login(user, entry, applicant, now);
            }
            Stage::Accepted(workload) => return self.admit_workload(workload, applicant, now),
            Stage::Refused(refusal) => LoginReply::Refused(*refusal),
            Stage::Received(_)
            | Stage::Verifying(_)
            | Stage::Authenticated(_)
            | Stage::Verified(_) => LoginReply::Wait,
        };
        self.reply(&applicant, reply, now);
    }

    pub(super) fn reply(&mut self, applicant: &LoginApplicant, reply: LoginReply, now: Instant) {
        self.membership.with(
            |membership, context| membership.reply_to_login(applicant, reply, context),
            now,
        );
    }

    /// Lets a machine join that has logged in with a code. The caller must have checked that the
    /// user or an admin asks.
    ///
    /// # Errors
    /// [`UserRefusal::NoSuchLogin`] unless that machine waits for it, as one of that user.
    pub(crate) fn confirm_here(&mut self, wanted: &Confirmation) -> Result<(), UserRefusal> {
        let is_wanted = |(node, attempt): &(&NodeId, &Attempt)| {
            let Stage::Unconfirmed(tokens) = &attempt.stage else {
                return false;
            };
            let identified = self.queries().identify(tokens);
            login::fingerprint(node) == wanted.machine
                && identified.is_ok_and(|it| it.user == wanted.user)
        };
        let Some((&node, _)) = self.users.logins.serving.attempts.iter().find(is_wanted) else {
            return Err(UserRefusal::NoSuchLogin);
        };

        let attempts = &mut self.users.logins.serving.attempts;
        if let Some(attempt) = attempts.remove(&node) {
            let stage = confirmed(attempt.stage);
            attempts.insert(node, Attempt { stage, ..attempt });
        }
        Ok(())
    }
}

fn confirmed(stage: Stage) -> Stage {
    if let Stage::Unconfirmed(tokens) = stage {
        Stage::Authenticated(tokens)
    } else {
        stage
    }
}

/// Adds a part to a proof, if it is the next one.
fn receive(stage: Stage, part: &Part) -> Stage {
    let Stage::Receiving(count, mut bytes) = stage else {
        return stage;
    };
    if part.count > PARTS_MAX || part.index >= part.count {
        return Stage::Refused(LoginRefusal::InvalidToken);
    }
    if part.index != count {
        return Stage::Receiving(count, bytes);
    }

    bytes.extend_from_slice(&part.bytes);
    if count + 1 < part.count {
        return Stage::Receiving(count + 1, bytes);
    }
    cbor::decode(&bytes).map_or(Stage::Refused(LoginRefusal::InvalidToken), Stage::Received)
}

#[cfg(test)]
mod tests {
    use super::*;
    use keys::Identity;

    /// The burst of one prefix or relay: half of that of all requests.
    const HALF: usize = 32;

    #[expect(
        clippy::disallowed_methods,
        reason = "virtual time counts from any instant"
    )]
    fn start() -> Instant {
        Instant::now()
    }

    /// Tries one request from each origin, all at once. Returns how many may go to the provider.
    fn granted(
        serving: &mut Serving,
        origins: impl Iterator<Item = Origin>,
        now: Instant,
    ) -> usize {
        origins.filter(|it| serving.take_budget(*it, now)).count()
    }

    fn direct(prefix: u64) -> Origin {
        let relay = None;
        Origin { relay, prefix }
    }

    #[test]
    fn a_flood_from_one_prefix_leaves_requests_for_others() {
        let (mut serving, now) = (Serving::default(), start());
        assert_eq!(
            granted(&mut serving, (0..100).map(|_| direct(0)), now),
            HALF
        );
        assert_eq!(granted(&mut serving, (1..100).map(direct), now), HALF);
    }

    #[test]
    fn a_relay_that_invents_prefixes_leaves_requests_for_others() {
        let (mut serving, now) = (Serving::default(), start());
        let relay = Some(Identity::generate([1; 32]).node());
        let relayed = (0..100).map(|prefix| Origin { relay, prefix });
        assert_eq!(granted(&mut serving, relayed, now), HALF);
        assert_eq!(granted(&mut serving, (100..200).map(direct), now), HALF);
    }
}
