//! Real OpenID Connect providers, each with its own CA, and a person who logs in there.

use std::fs;
use std::path::{Path, PathBuf};

use serde_json::{Value, json};

use crate::machine::COMMAND;
use crate::{DEADLINE, DOWNLOADS, Machine, Process, npm, wait_until};

const DRIVER: &str = concat!(
    env!("CARGO_MANIFEST_DIR"),
    "/src/identity_provider/driver.py"
);
/// Creates a CA in the folder `$0`, and a certificate for the name or address `$1`.
const CERTIFY: &str = r#"cd "$0"
request="openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -noenc"
$request -subj /CN=ca -addext keyUsage=keyCertSign -keyout ca.key -out ca.crt
$request -subj /CN=server -addext basicConstraints=CA:FALSE -addext "subjectAltName=$1" \
    -CA ca.crt -CAkey ca.key -keyout server.key -out server.crt"#;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ProviderKind {
    /// npm's `oidc-provider`. Its client is public, and it replaces a refresh token at each use.
    OidcProvider,
    /// Debian's `glewlwyd`. Its client has the secret `secret`, and only the scope `openid`.
    Glewlwyd,
}

/// A provider on port 443, with the client `hopmesh`.
pub struct IdentityProvider {
    /// Its issuer identifier.
    pub issuer: String,
    kind: ProviderKind,
    address: String,
    folder: PathBuf,
    process: Option<Process>,
}

impl IdentityProvider {
    /// Starts a provider on a machine. Its issuer has this DNS name, or else the machine's address.
    ///
    /// # Panics
    /// If it does not start.
    #[must_use]
    pub fn start(kind: ProviderKind, machine: &Machine, name: Option<&str>) -> Self {
        let address = machine.underlay4().expect("it has IPv4").to_string();
        let folder = machine.folder().join("provider");
        fs::create_dir(&folder).expect("the test's folder must be writable");
        let subject = name.map_or(format!("IP:{address}"), |name| format!("DNS:{name}"));
        let _ = machine
            .run(&["sh", "-ec", CERTIFY, &text(&folder), &subject])
            .ok();

        let server = name.unwrap_or(&address);
        let issuer = match kind {
            ProviderKind::OidcProvider => format!("https://{server}"),
            ProviderKind::Glewlwyd => format!("https://{server}/api/oidc"),
        };
        let mut provider = Self {
            issuer,
            kind,
            address,
            folder,
            process: None,
        };
        provider.serve(machine);
        provider
    }

    /// Stops `oidc-provider`, and starts it with another signing key. It forgets all logins.
    pub fn rotate_key(&mut self, machine: &Machine) {
        self.stop();
        self.serve(machine);
    }

    pub fn stop(&mut self) {
        self.process = None;
    }

    fn serve(&mut self, machine: &Machine) {
        let programs = match self.kind {
            ProviderKind::OidcProvider => {
                let packages = npm("provider", include_str!("identity_provider/package.json"));
                text(&packages.expect("the packages must install"))
            }
            ProviderKind::Glewlwyd => DOWNLOADS.to_owned(),
        };

        let process = self.drive(machine, &["serve", &programs]);
        let ready = process.wait_stdout(COMMAND, |text| text.find("ready\n"));
        assert!(ready.is_some(), "{}{}", process.stdout(), process.stderr());
        self.process = Some(process);
    }

    /// The path of the certificate of its CA.
    #[must_use]
    pub fn ca(&self) -> String {
        text(&self.folder.join("ca.crt"))
    }

    /// Adds or replaces an account, from a machine. Unless `changes` say otherwise, it is enabled,
    /// has the verified address `NAME@example.org`, and is in the group `Staff`.
    ///
    /// # Panics
    /// If that fails.
    pub fn set_account(&self, machine: &Machine, name: &str, changes: &Value) {
        let mut account = json!({
            "address": format!("{name}@example.org"),
            "is_enabled": true,
            "is_verified": true,
            "groups": ["Staff"],
        });
        for (field, value) in changes.as_object().expect("the changes are an object") {
            account[field] = value.clone();
        }
        self.run(machine, &["set_account", name, &account.to_string()]);
    }

    /// Follows the instruction that a running `hopmesh login` prints, in a machine's browser.
    ///
    /// # Panics
    /// If it prints none, or the provider's pages fail.
    pub fn log_in(&self, machine: &Machine, name: &str, login: &Process) {
        let instruction = login.wait_stderr(2 * DEADLINE, |text| {
            let url = text
                .split_whitespace()
                .find(|it| it.starts_with("https://"))?;
            let (indented, _) = text.split_once("\n  ")?.1.split_once('\n')?;
            Some((url.to_owned(), indented.to_owned()))
        });
        let (url, code) = instruction.unwrap_or_else(|| panic!("no page in {}", login.stderr()));

        if code == url {
            self.run(machine, &["log_in", name, &url]);
        } else {
            self.run(machine, &["log_in", name, &url, &code]);
        }
    }

    /// Makes `oidc-provider` forge its tokens: with `no signature`, its `public key as secret`, an
    /// `other key`, or the claims in a JSON object. `{}` ends that.
    ///
    /// # Panics
    /// If its folder is not writable.
    pub fn forge(&self, forgery: &str) {
        fs::write(self.folder.join("forgery"), forgery)
            .expect("the test's folder must be writable");
    }

    /// Waits until `oidc-provider` has replaced a refresh token, and delays the rest of that check.
    ///
    /// # Panics
    /// If no admin checks an account.
    pub fn delay_next_check(&self) {
        let file = self.folder.join("delay");
        fs::write(&file, "yes").expect("the test's folder must be writable");
        wait_until("an admin checks an account", DEADLINE, || {
            (!file.exists()).then_some(())
        });
    }

    /// A token of `oidc-provider` with these claims.
    #[must_use]
    pub fn sign(&self, machine: &Machine, claims: &Value) -> String {
        self.run(machine, &["sign", &claims.to_string()])
    }

    fn run(&self, machine: &Machine, arguments: &[&str]) -> String {
        self.drive(machine, arguments).done(COMMAND).ok()
    }

    fn drive(&self, machine: &Machine, arguments: &[&str]) -> Process {
        let (folder, kind) = (text(&self.folder), format!("{:?}", self.kind));
        let driver = [
            "python3",
            DRIVER,
            &folder,
            &kind,
            &self.issuer,
            &self.address,
        ];
        machine.start(&[&driver, arguments].concat())
    }
}

impl Drop for IdentityProvider {
    fn drop(&mut self) {
        if let Some(process) = &self.process
            && std::thread::panicking()
        {
            eprintln!(
                "==== {:?} ====\n{}{}",
                self.kind,
                process.stdout(),
                process.stderr()
            );
        }
    }
}

fn text(path: &Path) -> String {
    path.display().to_string()
}
