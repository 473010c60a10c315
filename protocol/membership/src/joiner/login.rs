//! The parts of an enrolment that differ for a [login](wire::login): each step is an enrolment of its
//! own, with the admin that has answered the previous one.
//!
//! A former admin that an old link does not name can answer in place of an admin. So the joiner makes its own nonce, and opens
//! only the login page that its link names. The code from the browser then admits no other machine.

use std::time::Instant;

use nat::Remote;
use wire::login::{self, LoginCall, LoginReply, PART_LENGTH_MAX, PARTS_MAX, Page, Part, Proof};
use wire::{Name, cbor};
use zeroize::Zeroizing;

use super::{JoinError, JoinOutput, Joiner, Stage};
use crate::limits::{LOGIN_ADMIN_PATIENCE, LOGIN_POLL_INTERVAL, LOGIN_TIMEOUT};

/// How a machine proves that it may join.
#[derive(Clone)]
pub enum LoginMethod {
    /// A person logs in with a browser on this machine.
    Browser,
    /// A person enters a code on another device.
    Code,
    /// A workload shows this JSON Web Token.
    Token(Zeroizing<String>),
}

/// The next thing that a person must do for a login.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum LoginPrompt {
    /// Log in at this page. Pass the resulting code to [`Joiner::handle_grant`].
    Browse {
        page: Page,
        /// The nonce for the authorization request.
        nonce: String,
        /// The SHA-256 of the code verifier (RFC 7636, section 4.2).
        challenge: [u8; 32],
    },
    /// Enter a code at the provider.
    EnterCode {
        /// The provider's page for that.
        url: String,
        code: String,
    },
    /// Confirm this machine on another one; see [`wire::user::Confirmation`].
    Confirm {
        user: Name,
        /// The admin that waits for the confirmation.
        admin: Name,
        /// The fingerprint of this machine. The joiner computes it, because an admin could name
        /// another.
        machine: String,
    },
}

/// The state of a login.
pub(super) struct Login {
    pub(super) is_renewal: bool,
    attempt: u64,
    step: Step,
    /// The latest prompt, which an admin repeats with each reply.
    prompt: Option<LoginPrompt>,
    until: Instant,
}

enum Step {
    /// Waits for the page, and then for the browser.
    Browser { verifier: Zeroizing<String> },
    /// Sends the part of a proof with this index.
    Prove { proof: Proof, index: u8 },
}

impl Login {
    pub(super) fn call(&self) -> LoginCall {
        let Step::Prove { proof, index } = &self.step else {
            return LoginCall::Page;
        };

        let bytes = Zeroizing::new(cbor::encode(proof));
        let mut parts = bytes.chunks(PART_LENGTH_MAX);
        LoginCall::Proof(Part {
            attempt: self.attempt,
            index: *index,
            count: u8::try_from(parts.len()).unwrap_or(u8::MAX),
            bytes: parts.nth((*index).into()).unwrap_or(&[]).to_vec().into(),
        })
    }
}

impl Joiner {
    /// Turns an enrolment with the [link for logins](wire::Invite::is_for_logins) into a login. Call
    /// it before the first poll.
    pub fn handle_login(&mut self, method: LoginMethod, now: Instant) {
        let verifier = login::verifier(&self.random.bytes()).into();
        self.login = Some(Login {
            is_renewal: false,
            attempt: self.random.u64(),
            step: Step::Browser { verifier },
            prompt: None,
            until: now + LOGIN_TIMEOUT,
        });

        match method {
            LoginMethod::Browser => {}
            LoginMethod::Code => self.prove(Proof::Code),
            LoginMethod::Token(token) => self.prove(Proof::Token(token.to_string())),
        }
    }

    /// Like [`Joiner::handle_login`], for a member. It ends with [`JoinOutput::Renewed`].
    pub(crate) fn handle_login_of_member(&mut self, method: LoginMethod, now: Instant) {
        self.handle_login(method, now);
        if let Some(login) = &mut self.login {
            login.is_renewal = true;
        }
    }

    /// Continues with the authorization code that the browser has delivered.
    pub fn handle_grant(&mut self, code: String, now: Instant) {
        if let Some(Step::Browser { verifier }) = self.login.as_ref().map(|it| &it.step) {
            let verifier = verifier.to_string();
            self.prove(Proof::Grant { code, verifier });
            self.call_again(now);
        }
    }

    fn has_proof(&self, is_wanted: impl Fn(&Proof) -> bool) -> bool {
        let step = self.login.as_ref().map(|login| &login.step);
        matches!(step, Some(Step::Prove { proof, .. }) if is_wanted(proof))
    }

    fn prove(&mut self, proof: Proof) {
        if cbor::encode(&proof).len() > PART_LENGTH_MAX * usize::from(PARTS_MAX) {
            return self.end_with(JoinOutput::Failed(JoinError::ProofTooLong));
        }
        if let Some(login) = &mut self.login {
            login.step = Step::Prove { proof, index: 0 };
        }
    }

    pub(super) fn consume_login_reply(&mut self, reply: LoginReply, remote: Remote, now: Instant) {
        let uses_code = self.has_proof(|proof| *proof == Proof::Code);
        let mut next = now + LOGIN_POLL_INTERVAL;
        match reply {
            LoginReply::Refused(refusal) if refusal.is_local() => {
                return self.try_other_admins(refusal.into(), now);
            }
            LoginReply::Refused(refusal) => {
                return self.end_with(JoinOutput::Failed(refusal.into()));
            }
            LoginReply::Renewed(user) => return self.consume_renewal(user),
            LoginReply::Page(page) if self.invite.login_page != Some(page.digest()) => {
                return self.try_other_admins(JoinError::OtherLoginPage, now);
            }
            LoginReply::Page(page) => self.browse(page),
            LoginReply::Part(wanted) => {
                if let Some(Step::Prove { index, .. }) = self.login.as_mut().map(|it| &mut it.step)
                    && std::mem::replace(index, wanted) < wanted
                {
                    next = now;
                }
            }
            LoginReply::Wait => {}
            LoginReply::EnterCode { .. } | LoginReply::Confirm { .. } if !uses_code => {
                return self.try_other_admins(JoinError::Unusable, now);
            }
            LoginReply::EnterCode { url, code } => self.show(LoginPrompt::EnterCode { url, code }),
            LoginReply::Confirm { user, admin } => self.show(LoginPrompt::Confirm {
                user,
                admin,
                machine: login::fingerprint(&self.identity.node()),
            }),
        }

        self.started = now;
        if let Some(link) = &mut self.link {
            link.stay_with(self.invite.issuer, remote);
        }
        self.call_again(next);
    }

    fn consume_renewal(&mut self, user: Name) {
        let is_renewal = self.login.as_ref().is_some_and(|it| it.is_renewal);
        self.end_with(if is_renewal {
            JoinOutput::Renewed(user)
        } else {
            JoinOutput::Failed(JoinError::Unusable)
        });
    }

    fn browse(&mut self, page: Page) {
        if let Some(Step::Browser { verifier }) = self.login.as_ref().map(|it| &it.step) {
            self.show(LoginPrompt::Browse {
                page,
                nonce: login::nonce(&self.invite.network, &self.identity.node(), verifier),
                challenge: wire::secret::sha256(&[verifier.as_bytes()]),
            });
        }
    }

    fn show(&mut self, prompt: LoginPrompt) {
        if let Some(login) = &mut self.login
            && login.prompt.replace(prompt.clone()).as_ref() != Some(&prompt)
        {
            self.outputs.push_back(JoinOutput::Prompt(prompt));
        }
    }

    /// Begins the enrolment for the next call, which is sent at this time.
    fn call_again(&mut self, at: Instant) {
        if !matches!(self.stage, Stage::Over) {
            // The previous remote has not fallen silent.
            self.stage = Stage::Over;
            self.begin_again();
            self.next = at;
        }
    }

    /// Gives up on a silent admin, and returns whether the whole login has taken too long.
    pub(super) fn review_login(&mut self, now: Instant) -> bool {
        // If a code is redeemed twice, the provider revokes its tokens (RFC 6749, section 4.1.2).
        let is_tied = self.has_proof(|proof| matches!(proof, Proof::Grant { .. }));
        if let Some(link) = &mut self.link
            && !is_tied
            && now >= self.started + LOGIN_ADMIN_PATIENCE
        {
            link.server = None;
        }
        self.login.as_ref().is_some_and(|login| now >= login.until)
    }
}
