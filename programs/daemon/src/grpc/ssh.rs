//! SSH by identity: the calls of ssh and of sshd. `authority` signs the certificates.

mod authority;

use data_encoding::BASE64;
use hopmesh::engine::Driver;
use node::{CommandError, Granted};
use platform::accounts::Accounts;
use platform::clock;
use policy::ssh::Login;
use ssh_key::{Certificate, PublicKey};
use tonic::{Request, Response, Status};
use wire::user::{SshCredentials, SshRequest, UserRequest};

pub(crate) use self::authority::SshAuthority;
use self::authority::{Session, principal};
use super::Reply;
use super::convert::{invalid, status, without_domain};
use super::users::unexpected_answer;
use crate::control::{Caller, is_listed};
use crate::control_thread::ControlThread;

/// The service for one caller.
pub(super) struct SshService {
    pub(super) thread: ControlThread,
    pub(super) caller: Caller,
}

#[tonic::async_trait]
impl api::ssh_server::Ssh for SshService {
    async fn certify(&self, call: Request<api::CertifySshRequest>) -> Reply<api::CertifySshReply> {
        let api::CertifySshRequest {
            host,
            account,
            public_key,
        } = call.into_inner();

        let caller = self.caller.clone();
        let checked = self.thread.run(move |driver| {
            let login = login_of(&caller, account, driver)?;
            let host = without_domain(&host, driver);
            let server = driver.users().ssh_server(&host, &login);
            Ok((server.map_err(status)?, login))
        });
        let (server, login) = checked.await?;
        if public_key.is_empty() {
            return Ok(Response::new(api::CertifySshReply::default()));
        }

        let key = <[u8; 32]>::try_from(public_key);
        let request = UserRequest::Ssh(SshRequest {
            server,
            account: login.account,
            uid: login.uid,
            is_owner: login.is_owner,
            key: key.map_err(|_| invalid("the key needs 32 bytes"))?.into(),
        });
        let Granted::Ssh(credentials) = self.thread.request(request).await? else {
            return Err(unexpected_answer());
        };
        let [certificate, host_key] = as_lines(&credentials).map_err(|_| unexpected_answer())?;
        Ok(Response::new(api::CertifySshReply {
            certificate,
            host_key,
        }))
    }

    async fn authority(
        &self,
        _: Request<api::SshAuthorityRequest>,
    ) -> Reply<api::SshAuthorityReply> {
        let key = self.thread.run(|driver| Ok(authority::public_key(driver)));
        Ok(Response::new(api::SshAuthorityReply {
            public_key: key.await?,
        }))
    }

    async fn authorize(
        &self,
        call: Request<api::AuthorizeSshRequest>,
    ) -> Reply<api::AuthorizeSshReply> {
        let request = call.into_inner();
        let certificate = BASE64.decode(request.certificate.as_bytes());
        let certificate = certificate.map_err(|_| invalid("the certificate is not base64"))?;

        let authorized = self.thread.with_daemon(move |daemon, driver| {
            let issued = daemon.ssh.find(&certificate, clock::now());
            let issued = issued.filter(|it| it.login.login.account == request.account);
            let issued = issued.ok_or_else(|| {
                Status::permission_denied("this node has not just issued this certificate")
            })?;

            if request.has_forced_commands {
                let refusal = "no rule grants an account whose keys have forced commands";
                tracing::info!(account = request.account, "{refusal}");
                return Err(Status::permission_denied(refusal));
            }

            let mut login = issued.login.clone();
            login.login.is_system_account = platform::ssh::is_system_account(request.uid);
            let users = driver.users();
            users.check_ssh_login(&login).map_err(status)?;
            Ok(api::AuthorizeSshReply {
                principal: principal(&request.account),
                serial: issued.serial,
                session: Session::encode(&login),
            })
        });
        authorized.await.map(Response::new)
    }

    async fn review(&self, call: Request<api::ReviewSshRequest>) -> Reply<api::ReviewSshReply> {
        let sessions = call.into_inner().sessions;
        let reviewed = self.thread.run(|driver| {
            let mut denied = vec![];
            for session in sessions {
                if !may_stay(&session, driver)? {
                    denied.push(session);
                }
            }
            Ok(api::ReviewSshReply { denied })
        });
        reviewed.await.map(Response::new)
    }
}

/// Fails while this node lacks the policy.
fn may_stay(session: &str, driver: &Driver) -> Result<bool, Status> {
    let Some(login) = Session::decode(session) else {
        return Ok(false);
    };
    match driver.users().check_ssh_login(&login) {
        Ok(()) => Ok(true),
        Err(error @ CommandError::PolicyMissing) => Err(status(error)),
        Err(_) => {
            let (client, account) = (authority::key_id(&login, driver), &login.login.account);
            tracing::info!(
                client,
                account,
                "an SSH session has lost its grant, and ends"
            );
            Ok(false)
        }
    }
}

/// Root and the daemon's own user count as the machine's user: with its keys, they can claim that
/// anyway.
fn login_of(caller: &Caller, account: String, driver: &Driver) -> Result<Login, Status> {
    let unknown = || Status::permission_denied("the system does not tell who is calling");
    let uid = caller.uid.ok_or_else(unknown)?;

    let user = driver.users().own().map(|owner| owner.user);
    let is_of_user = user.is_some_and(|user| {
        let listed = driver.settings().ssh.accounts_of(user.as_str());
        // A user can have a name like 1000, which is no ID.
        let accounts = Accounts::read();
        is_listed(uid, &listed) || accounts.names_of(uid).iter().any(|it| *it == user.as_str())
    });
    Ok(Login {
        account,
        is_system_account: false,
        uid,
        is_owner: caller.has_keys() || is_of_user,
    })
}

/// Both parts in the text form of OpenSSH. Nothing of the server's gets into a file unparsed.
fn as_lines(credentials: &SshCredentials) -> ssh_key::Result<[String; 2]> {
    let host_key = PublicKey::from_bytes(&credentials.host_key)?;
    if !authority::is_host_key(&host_key) {
        return Err(ssh_key::Error::AlgorithmUnknown);
    }

    let certificate = Certificate::from_bytes(&credentials.certificate)?;
    if !certificate.algorithm().is_ed25519() {
        return Err(ssh_key::Error::AlgorithmUnknown);
    }
    Ok([certificate.to_openssh()?, host_key.to_openssh()?])
}
