//! Signs the certificates for this machine's sshd (OpenSSH's PROTOCOL.certkeys).
//!
//! A signature alone opens nothing: sshd also asks the daemon, which accepts only the certificates
//! that it remembers. So a stopped node lets nobody in, and a copy of its key is worthless.

use std::collections::VecDeque;
use std::time::{Duration, Instant};

use hopmesh::engine::Driver;
use node::{CertificateRequest, SshLogin};
use platform::{clock, entropy};
use policy::ssh::Login;
use serde::{Deserialize, Serialize};
use ssh_key::certificate::Builder;
use ssh_key::private::Ed25519Keypair;
use ssh_key::public::{Ed25519PublicKey, KeyData};
use ssh_key::{PrivateKey, PublicKey};
use wire::NodeId;
use wire::user::{SshCredentials, UserRefusal};

/// How long a certificate is valid. ssh gets it just before it connects.
const LIFETIME: Duration = Duration::from_secs(60);
/// Certificates that are remembered. One client causes at most 650 within their lifetime.
const ISSUED_MAX: usize = 8192;
/// What a login with an ordinary key may do. Only root can examine the account, so `hopmesh ssh
/// authorize` restricts a login that gets no shell.
const EXTENSIONS: [&str; 5] = [
    "permit-X11-forwarding",
    "permit-agent-forwarding",
    "permit-port-forwarding",
    "permit-pty",
    "permit-user-rc",
];

/// The certificates that are valid, the oldest first.
#[derive(Default)]
pub(crate) struct SshAuthority(VecDeque<Issued>);

pub(super) struct Issued {
    certificate: Vec<u8>,
    pub(super) serial: u64,
    pub(super) login: SshLogin,
    until: Instant,
}

impl SshAuthority {
    /// Answers the machines that have asked for certificates. Returns whether there were any.
    pub(crate) fn review(&mut self, driver: &mut Driver) -> bool {
        let now = clock::now();
        while self.0.pop_front_if(|it| now >= it.until).is_some() {}

        let mut has_requests = false;
        while let Some(request) = driver.users_mut().poll_ssh() {
            let result = self.issue(&request, driver, now);
            driver.users_mut().certify(&request, result);
            has_requests = true;
        }
        has_requests
    }

    pub(super) fn find(&self, certificate: &[u8], now: Instant) -> Option<&Issued> {
        let mut valid = self.0.iter().filter(|it| now < it.until);
        valid.rfind(|it| it.certificate == certificate)
    }

    fn issue(
        &mut self,
        request: &CertificateRequest,
        driver: &Driver,
        now: Instant,
    ) -> Result<SshCredentials, UserRefusal> {
        // After `leave` and a new `join`, sshd still trusts the former key.
        let server = platform::ssh::server().filter(|it| it.authority == public_key(driver));
        let server = server.ok_or(UserRefusal::SshDisabled)?;
        let host_key = PublicKey::read_openssh_file(&server.host_key).ok();
        let host_key = host_key
            .filter(is_host_key)
            .and_then(|it| it.to_bytes().ok());
        let host_key = host_key.ok_or(UserRefusal::SshDisabled)?;
        if self.0.len() >= ISSUED_MAX {
            return Err(UserRefusal::Unable);
        }

        let mut serial = [0; 8];
        entropy::fill(&mut serial);
        let serial = u64::from_be_bytes(serial);
        let certificate = sign(request, serial, driver).map_err(|_| UserRefusal::Unable)?;

        self.0.push_back(Issued {
            certificate: certificate.clone(),
            serial,
            login: request.login.clone(),
            until: now + LIFETIME,
        });
        Ok(SshCredentials {
            certificate: certificate.into(),
            host_key: host_key.into(),
        })
    }
}

fn sign(request: &CertificateRequest, serial: u64, driver: &Driver) -> ssh_key::Result<Vec<u8>> {
    let (key, unix_s) = (Ed25519PublicKey(request.key), clock::unix_s());
    let valid_s = unix_s.saturating_sub(LIFETIME.as_secs())..unix_s + LIFETIME.as_secs();

    let mut builder = Builder::new(entropy::seed(), key, valid_s.start, valid_s.end)?;
    builder.serial(serial)?;
    builder.key_id(key_id(&request.login, driver))?;
    builder.valid_principal(principal(&request.login.login.account))?;
    for extension in EXTENSIONS {
        builder.extension(extension, "")?;
    }
    builder
        .sign(&PrivateKey::from(key_pair(driver)))?
        .to_bytes()
}

/// The text that sshd logs, such as `user ana on laptop, uid 1000`.
pub(super) fn key_id(login: &SshLogin, driver: &Driver) -> String {
    let (machine, uid) = (driver.membership().name_of(&login.node), login.login.uid);
    match &login.user {
        Some(user) if login.login.is_owner => format!("user {user} on {machine}, uid {uid}"),
        Some(_) | None => format!("machine {machine}, uid {uid}"),
    }
}

/// No account has a colon in its name, so sshd accepts this only if the daemon names it.
pub(super) fn principal(account: &str) -> String {
    format!("hopmesh:{account}")
}

fn key_pair(driver: &Driver) -> Ed25519Keypair {
    Ed25519Keypair::from_seed(&driver.users().ssh_authority_seed())
}

/// The key that sshd must trust, as one line of OpenSSH.
pub(super) fn public_key(driver: &Driver) -> String {
    let key = PublicKey::from(KeyData::from(key_pair(driver).public));
    key.to_openssh().expect("an Ed25519 key has a text form")
}

/// Whether a key has a known type, and fits into a datagram beside a certificate.
pub(super) fn is_host_key(key: &PublicKey) -> bool {
    key.algorithm().is_ed25519() || key.algorithm().is_ecdsa()
}

/// A login in the form in which it outlives the daemon. Later versions must read it.
#[derive(Serialize, Deserialize)]
pub(super) struct Session {
    node: String,
    user: Option<String>,
    uid: u32,
    is_owner: bool,
    account: String,
    is_system_account: bool,
}

impl Session {
    pub(super) fn encode(SshLogin { node, user, login }: &SshLogin) -> String {
        let session = Self {
            node: node.to_string(),
            user: user.as_ref().map(ToString::to_string),
            uid: login.uid,
            is_owner: login.is_owner,
            account: login.account.clone(),
            is_system_account: login.is_system_account,
        };
        serde_json::to_string(&session).expect("texts and numbers are valid JSON")
    }

    pub(super) fn decode(text: &str) -> Option<SshLogin> {
        let session: Self = serde_json::from_str(text).ok()?;
        Some(SshLogin {
            node: NodeId::parse(&session.node)?,
            user: session.user.map(|it| it.parse()).transpose().ok()?,
            login: Login {
                account: session.account,
                is_system_account: session.is_system_account,
                uid: session.uid,
                is_owner: session.is_owner,
            },
        })
    }
}
