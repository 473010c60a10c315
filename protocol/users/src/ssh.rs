//! SSH by identity: both nodes check a login against the policy, and the caller of the server's
//! Node signs a certificate for it.

use std::collections::{BTreeMap, VecDeque};
use std::net::IpAddr;
use std::time::Instant;

use policy::ssh::{Login, LoginDenial, is_account_name};
use wire::limiter::TokenBucket;
use wire::user::{SshCredentials, SshRequest, UserAnswer, UserRefusal};
use wire::{Name, NodeId};

use super::{UserCommands, UserQueries};
use crate::limits::{SSH_REQUEST_RATE, SSH_REQUESTS_MAX};
use component::CommandError;
use fastpath::DropReason;

/// A login on this machine that the policy grants.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SshLogin {
    /// The client.
    pub node: NodeId,
    /// The client's user at the time of the request.
    pub user: Option<Name>,
    /// The accounts at both ends.
    pub login: Login,
}

/// A request that waits for [`UserCommands::certify`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CertificateRequest {
    pub login: SshLogin,
    /// The Ed25519 public key to certify.
    pub key: [u8; 32],
    nonce: u64,
}

/// The requests of clients.
#[derive(Default)]
pub(super) struct SshServing {
    waiting: VecDeque<CertificateRequest>,
    /// Only the buckets that are not full.
    budgets: BTreeMap<NodeId, TokenBucket>,
}

/// The client's part.
impl UserQueries<'_> {
    /// Finds the server with exactly this name or mesh address, and checks a login on it.
    ///
    /// # Errors
    /// [`CommandError`] if there is no such machine, or the policy does not grant the login.
    pub fn ssh_server(self, host: &str, login: &Login) -> Result<NodeId, CommandError> {
        let (members, own) = (
            self.membership.members(),
            self.membership.members().own_id(),
        );
        let server = match (host.parse::<IpAddr>(), host.parse::<Name>()) {
            (Ok(address), _) => members.with_address(address).next().map(|it| it.node),
            (_, Ok(name)) => self.view.naming.zone().node(&name).map(|it| it.node),
            (Err(_), Err(_)) => None,
        };
        let server = server.filter(|it| *it != own);
        let server = server.ok_or_else(|| CommandError::NoSuchNode(host.to_owned()))?;

        self.membership.must_be_active()?;
        self.check_login(own, server, login)?;
        Ok(server)
    }

    fn check_login(self, from: NodeId, to: NodeId, login: &Login) -> Result<(), CommandError> {
        let policy = self.view.access.policy();
        if policy.files.is_none() {
            return Err(CommandError::PolicyMissing);
        }

        let table = self.view.access.table();
        let table = table.filter(|_| is_account_name(&login.account));
        let decision = table.map_or(Err(LoginDenial::NoRule), |table| {
            table.check_login(from, to, login)
        });
        decision.map_err(
            |denial| match (denial, self.membership.members().user_of(&from)) {
                (LoginDenial::NotOwner, Some(owner)) => {
                    CommandError::OtherLocalAccount(login.uid, owner.user)
                }
                (LoginDenial::NotApproved, Some(owner)) => {
                    CommandError::UserNotApproved(owner.user)
                }
                _ => UserRefusal::NoSshGrant.into(),
            },
        )
    }
}

/// The server's part.
impl UserQueries<'_> {
    /// The seed of the Ed25519 key that signs certificates for this machine's sshd. It stays the
    /// same when the machine's keys are replaced.
    #[must_use]
    pub fn ssh_authority_seed(self) -> zeroize::Zeroizing<[u8; 32]> {
        wire::secret::ssh_authority_seed(&self.view.identity.guest_key()).into()
    }

    /// Checks that the policy grants a login on this machine now.
    ///
    /// # Errors
    /// [`CommandError::PolicyMissing`] if this node cannot tell, and others for a denial.
    pub fn check_ssh_login(self, login: &SshLogin) -> Result<(), CommandError> {
        self.check_login(login.node, self.membership.members().own_id(), &login.login)?;

        // The new owner of a machine does not inherit the sessions of the former one.
        let user = self
            .membership
            .members()
            .user_of(&login.node)
            .map(|it| it.user);
        if user == login.user {
            Ok(())
        } else {
            Err(UserRefusal::NoSshGrant.into())
        }
    }
}

/// The server's part.
impl UserCommands<'_> {
    pub(super) fn serve_ssh(
        &mut self,
        from: NodeId,
        nonce: u64,
        request: SshRequest,
        now: Instant,
    ) {
        let serving = &mut self.users.requests.ssh;
        serving.budgets.retain(|_, bucket| !bucket.is_full(now));
        let budget = serving.budgets.entry(from).or_default();
        if !budget.take(SSH_REQUEST_RATE, 1, now) || serving.waiting.len() >= SSH_REQUESTS_MAX {
            return self.users.count_drop(DropReason::Control);
        }

        let login = SshLogin {
            node: from,
            user: self.membership.members().user_of(&from).map(|it| it.user),
            login: Login {
                account: request.account,
                // Only sshd knows that. The caller checks the login again when sshd asks.
                is_system_account: false,
                uid: request.uid,
                is_owner: request.is_owner,
            },
        };
        if self.queries().check_ssh_login(&login).is_err() {
            let refusal = UserAnswer::Refused(UserRefusal::NoSshGrant);
            return self.answer_at_once(from, nonce, refusal);
        }

        let key = request.key.into();
        let waiting = &mut self.users.requests.ssh.waiting;
        waiting.push_back(CertificateRequest { login, key, nonce });
    }

    /// The next request for an SSH certificate. Pass each to [`UserCommands::certify`].
    pub fn poll_ssh(&mut self) -> Option<CertificateRequest> {
        self.users.requests.ssh.waiting.pop_front()
    }

    /// Answers a request with its certificate, or with the reason why there is none.
    pub fn certify(
        &mut self,
        request: &CertificateRequest,
        result: Result<SshCredentials, UserRefusal>,
    ) {
        let answer = result.map_or_else(UserAnswer::Refused, UserAnswer::Certified);
        self.answer_at_once(request.login.node, request.nonce, answer);
    }
}
