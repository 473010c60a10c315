//! An identity provider in memory, in place of the caller that carries out tasks.

use std::collections::{BTreeMap, BTreeSet};

use policy::sso::Claims;
use wire::login::LoginRefusal;

use membership::LoginPrompt;
use node::{LoginOutcome, LoginWork, Tokens, VerifiedToken};

#[derive(Default)]
pub(super) struct IdentityProvider {
    pub(super) is_down: bool,
    pub(super) withholds_refresh_tokens: bool,
    /// The claims of the enabled accounts, by their subjects.
    accounts: BTreeMap<String, Claims>,
    /// The subject and the request of each authorization code that was not redeemed yet.
    grants: BTreeMap<String, (String, LoginPrompt)>,
    /// The refresh tokens that were not used yet.
    refresh_tokens: BTreeSet<String>,
    issued: u32,
}

pub(super) fn claims(pairs: &[(&str, &str)]) -> Claims {
    let pair = |(name, value): &(&str, &str)| ((*name).to_owned(), vec![(*value).to_owned()]);
    Claims(pairs.iter().map(pair).collect())
}

impl IdentityProvider {
    /// Adds or changes an account.
    pub(super) fn set(&mut self, subject: &str, address: &str, group: &str) {
        let claims = claims(&[
            ("sub", subject),
            ("email", address),
            ("email_verified", "true"),
            ("groups", group),
        ]);
        self.accounts.insert(subject.to_owned(), claims);
    }

    pub(super) fn disable(&mut self, subject: &str) {
        self.accounts.remove(subject);
    }

    /// A person logs in at the page of a prompt. Returns the authorization code.
    pub(super) fn authorize(&mut self, subject: &str, request: LoginPrompt) -> String {
        let code = format!("{subject} {request:?}");
        self.grants
            .insert(code.clone(), (subject.to_owned(), request));
        code
    }

    pub(super) fn carry_out(&mut self, work: LoginWork) -> LoginOutcome {
        match work {
            _ if self.is_down => failed(LoginRefusal::ProviderUnreachable),
            LoginWork::Probe(_) => LoginOutcome::Reachable,
            LoginWork::Redeem { code, nonce, .. } => match self.grants.remove(&code) {
                Some((subject, LoginPrompt::Browse { nonce: signed, .. })) if signed == nonce => {
                    self.tokens(&subject)
                }
                Some(_) => failed(LoginRefusal::ForeignToken),
                None => failed(LoginRefusal::Denied),
            },
            LoginWork::Code(_) => LoginOutcome::EnterCode {
                url: "https://id.example/device".to_owned(),
                code: "ABCD".to_owned(),
            },
            LoginWork::Refresh { token, subject, .. } if self.refresh_tokens.remove(&*token) => {
                self.tokens(&subject)
            }
            LoginWork::Refresh { .. } => failed(LoginRefusal::Denied),
            LoginWork::Verify {
                workloads,
                token,
                bound_audience,
                ..
            } => {
                // A token is a list of claims.
                let pairs = Vec::from_iter(token.split(' ').filter_map(|it| it.split_once('=')));
                let claims = claims(&pairs);
                let is_bound = claims.one("aud") == Some(&bound_audience);
                let digest = u64::from_be_bytes(wire::secret::sha256(&[token.as_bytes()]));
                LoginOutcome::Verified(VerifiedToken {
                    workloads: workloads.keys().cloned().collect(),
                    claims,
                    unbound: (!is_bound).then_some(digest),
                })
            }
        }
    }

    pub(super) fn tokens(&mut self, subject: &str) -> LoginOutcome {
        let Some(claims) = self.accounts.get(subject) else {
            return failed(LoginRefusal::Denied);
        };
        self.issued += 1;
        let token = self.issued.to_string();
        self.refresh_tokens.insert(token.clone());

        LoginOutcome::Tokens(Tokens {
            claims: Ok(claims.clone()),
            refresh_token: (!self.withholds_refresh_tokens).then(|| token.into()),
        })
    }
}

fn failed(refusal: LoginRefusal) -> LoginOutcome {
    LoginOutcome::Failed {
        refusal,
        detail: "a reason".to_owned(),
    }
}
