//! `cert`: writes the certificate of a name and its key, for the user's own server.

use std::io::{self, Write};
use std::path::{Path, PathBuf};

use clap::Args;
use cmdline::{Context, Failure};
use platform::durable::{self, PUBLIC};
use platform::{clock, file};
use serde::Serialize;
use zeroize::Zeroizing;

use super::client;

const DAY_S: u64 = 86_400;

/// Write an HTTPS certificate for your own server
#[derive(Debug, Args)]
#[command(after_help = "Example:\n  \
        hopmesh cert\n  \
        hopmesh cert web --dir /etc/nginx/tls\n\n\
        It writes a .crt file with the chain, and a .key file. The node renews the certificate \
        every month, but not these files: run the command again every week, for example from \
        /etc/cron.weekly, and then reload your server. `hopmesh publish --https` needs no files.")]
pub(super) struct Cert {
    /// Name of a service that this machine publishes (default: the name of this machine)
    #[arg(value_name = "SERVICE")]
    name: Option<String>,
    /// Folder for the two files
    #[arg(long, value_name = "DIR", default_value = ".")]
    dir: PathBuf,
}

/// The output as JSON. It does not contain the key.
#[derive(Serialize)]
struct Written {
    dns_name: String,
    certificate_file: String,
    key_file: String,
    expires_s: u64,
    is_changed: bool,
}

impl Cert {
    pub(super) fn run(self, context: &mut Context<'_>) -> Result<(), Failure> {
        let request = api::GetCertificateRequest {
            name: self.name.unwrap_or_default(),
        };
        let reply = client::call(context, async |client| {
            client.certificates().get_certificate(request).await
        })?;

        let api::GetCertificateReply {
            dns_name,
            chain,
            key,
            expires_s,
        } = reply;
        let key = Zeroizing::new(key);

        let certificate_file = self.dir.join(format!("{dns_name}.crt"));
        let key_file = self.dir.join(format!("{dns_name}.key"));

        // The user runs this every week, but the node renews the certificate only every month.
        let is_changed = !has_content(&certificate_file, &chain) || !has_content(&key_file, &key);
        context.changes.note(is_changed);
        if is_changed {
            write(&self.dir, (&certificate_file, &chain), (&key_file, &key)).map_err(|error| {
                Failure::Failed(format!(
                    "cannot write to {}: {error}; choose a folder with --dir",
                    self.dir.display()
                ))
            })?;
        }

        let days = expires_s.saturating_sub(clock::unix_s()) / DAY_S;
        let written = Written {
            dns_name,
            certificate_file: certificate_file.display().to_string(),
            key_file: key_file.display().to_string(),
            expires_s,
            is_changed,
        };

        let state = if is_changed { "Wrote" } else { "Kept" };
        let lines = [
            format!(
                "{state} {} and {}.",
                written.certificate_file, written.key_file
            ),
            format!(
                "They are valid for {days} days. Run this command every week to keep them renewed."
            ),
        ];
        context.print(&written, lines)
    }
}

fn has_content(path: &Path, text: &str) -> bool {
    std::fs::read(path).is_ok_and(|bytes| *Zeroizing::new(bytes) == text.as_bytes())
}

/// Writes both files before it replaces either, so that a full disk leaves a matching pair.
fn write(folder: &Path, certificate: (&Path, &str), key: (&Path, &str)) -> io::Result<()> {
    durable::create_public_directory(folder)?;
    let new_certificate = durable::Replacement::begin(certificate.0, PUBLIC)?;
    let new_key = file::replace_secret(key.0)?;
    new_certificate.file().write_all(certificate.1.as_bytes())?;
    new_key.file().write_all(key.1.as_bytes())?;
    new_key.commit()?;
    new_certificate.commit().map(drop)
}
