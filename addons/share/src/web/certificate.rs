//! `hopmesh share certificate`: copies a certificate from the ACME client, which runs as root, to
//! the agent.

use std::fs;
use std::io::{self, ErrorKind};
use std::os::unix::fs::MetadataExt;
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, ensure};
use rustix::process::{Gid, Uid, geteuid};
use rustix::thread::{set_thread_gid, set_thread_groups, set_thread_uid};
use sdk::Options;
use sdk::control::call;
use sdk::durable;
use serde_json::{Value, json};
use share_https::Certificate;

use crate::PROGRAM;
use crate::commands::Request;

/// The file in the agent's directory: one line with the domain, then the chain and the key. Empty
/// means none.
const FILE: &str = "certificate";
/// Contains a folder for each certificate of certbot.
const LINEAGES: &str = "/etc/letsencrypt/live";
/// certbot runs the programs in this folder after each renewal.
const HOOKS: &str = "/etc/letsencrypt/renewal-hooks/deploy";

/// The arguments of the command.
#[derive(Debug, clap::Args)]
#[command(
    after_help = "Example:\n  sudo hopmesh share certificate share.example.org\n\n\
    Runs certbot unless it has a certificate with this name, and installs a hook for renewals."
)]
pub(crate) struct Install {
    /// A domain that points to this machine
    #[arg(value_parser = super::domain, required_unless_present = "remove")]
    domain: Option<String>,
    /// Use this certificate chain (PEM) of another ACME client; repeat the command after each
    /// renewal
    #[arg(long, value_name = "FILE", requires = "key")]
    chain: Option<PathBuf>,
    /// Its private key (PEM)
    #[arg(long, value_name = "FILE", requires = "chain")]
    key: Option<PathBuf>,
    /// Stop serving browsers
    #[arg(long, conflicts_with_all = ["domain", "chain"])]
    remove: bool,
    /// Options for `certbot certonly`
    #[arg(last = true, default_value = "--standalone")]
    certbot: Vec<String>,
}

impl Install {
    /// Returns the result as JSON and as text.
    pub(crate) async fn run(self, options: &Options) -> Result<(Value, String)> {
        let hook = Path::new(HOOKS).join(format!("hopmesh-{PROGRAM}-{}", options.network));
        let Some(domain) = &self.domain else {
            deliver(options, "").await?;
            if hook.exists() {
                fs::remove_file(&hook)
                    .with_context(|| format!("cannot remove {}", hook.display()))?;
            }
            return Ok((
                json!({ "domain": null }),
                "This machine no longer serves browsers.".into(),
            ));
        };
        let files = match self.chain.zip(self.key) {
            Some(files) => files.into(),
            None => {
                let lineage = obtain(options, domain, &self.certbot).await?;
                write_hook(&hook, options, domain)
                    .with_context(|| format!("cannot write {}", hook.display()))?;
                ["fullchain.pem", "privkey.pem"].map(|name| lineage.join(name))
            }
        };
        let [chain, key] = files.map(|path| {
            fs::read_to_string(&path).with_context(|| format!("cannot read {}", path.display()))
        });
        let pem = [chain?, key?].join("\n");
        let certificate = Certificate::parse(domain, pem.as_bytes())?;
        ensure!(
            !certificate.is_expired(),
            "the certificate has expired: renew it, as with `sudo certbot renew`"
        );
        let text = if deliver(options, &format!("{domain}\n{pem}")).await? {
            format!(
                "This machine serves {domain}. Members can now run `hopmesh share NAME --https \
                 {domain}`."
            )
        } else {
            format!(
                "This machine will serve {domain} when hopmesh-share@{} starts.",
                options.network
            )
        };
        Ok((
            json!({ "domain": domain, "is_wildcard": certificate.is_wildcard }),
            text,
        ))
    }
}

/// Reads the agent's copy.
pub(super) fn read(directory: &Path) -> Result<Option<Certificate>> {
    let text = match fs::read_to_string(directory.join(FILE)) {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
        text => {
            text.context("cannot read the certificate; run `sudo hopmesh share certificate` again")?
        }
    };
    text.split_once('\n')
        .map(|(domain, pem)| Certificate::parse(domain, pem.as_bytes()))
        .transpose()
}

/// Returns certbot's folder for the domain.
async fn obtain(options: &Options, domain: &str, arguments: &[String]) -> Result<PathBuf> {
    let lineage = Path::new(LINEAGES).join(domain);
    if lineage
        .try_exists()
        .context("cannot read the certificates of certbot; use sudo")?
    {
        return Ok(lineage);
    }
    // Certificate authorities allow only a few failed attempts in an hour.
    call::<()>(options, PROGRAM, &Request::CheckDomain(domain.into())).await?;
    let mut certbot = Command::new("certbot");
    certbot
        .args(["certonly", "--cert-name", domain, "--domain", domain])
        .args(arguments)
        .stdout(io::stderr());
    let status = certbot.status().context(
        "cannot run certbot; use `sudo apt install certbot`, or name the files of another client \
         with --chain and --key",
    )?;
    ensure!(
        status.success(),
        "certbot got no certificate. It needs sudo, and the internet must reach tcp/80. If a web \
         server has that port, add `-- --webroot -w FOLDER`"
    );
    Ok(lineage)
}

fn write_hook(hook: &Path, options: &Options, domain: &str) -> io::Result<()> {
    let quote = |path: PathBuf| format!("'{}'", path.to_string_lossy().replace('\'', r"'\''"));
    let mut program = format!(
        "{} --network {}",
        quote(std::env::current_exe()?),
        options.network
    );
    if let Some(directory) = &options.state_dir {
        program += &format!(" --state-dir {}", quote(directory.canonicalize()?));
    }
    let script = format!(
        "#!/bin/sh\n# Written by `hopmesh share certificate`.\n\
         [ \"$RENEWED_LINEAGE\" = {LINEAGES}/{domain} ] && cd \"$RENEWED_LINEAGE\" || exit 0\n\
         exec {program} certificate {domain} --chain fullchain.pem --key privkey.pem\n"
    );
    durable::create_public_directory(Path::new(HOOKS))?;
    durable::write(hook, script.as_bytes(), 0o755)
}

/// Stores the file even if the agent is stopped, so that no renewal is lost. Returns whether the
/// agent runs.
async fn deliver(options: &Options, content: &str) -> Result<bool> {
    let directory = options.create_directory(PROGRAM)?;
    write_as_owner(&directory, content).with_context(|| {
        format!(
            "cannot write to {}; use sudo, and check the disk",
            directory.display()
        )
    })?;
    let is_running = UnixStream::connect(options.socket(PROGRAM)).is_ok();
    if is_running {
        call::<()>(options, PROGRAM, &Request::ReloadCertificate).await?;
    }
    Ok(is_running)
}

/// Writes the file in a thread that runs as the agent's user. Root would follow links that a
/// compromised agent has planted.
fn write_as_owner(directory: &Path, content: &str) -> io::Result<()> {
    // The directory itself may be such a link. Only root may choose its target.
    let entry = directory.symlink_metadata()?;
    let owner = if entry.uid() == 0 {
        directory.metadata()?
    } else {
        entry
    };
    let write = || {
        if geteuid().is_root() {
            set_thread_groups(&[])?;
            set_thread_gid(Gid::from_raw(owner.gid()))?;
            set_thread_uid(Uid::from_raw(owner.uid()))?;
        }
        durable::write(&directory.join(FILE), content.as_bytes(), durable::PRIVATE)
    };
    std::thread::scope(|scope| {
        scope
            .spawn(write)
            .join()
            .expect("writing a file does not panic")
    })
}
