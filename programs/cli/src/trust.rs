//! `trust`: makes this machine trust the network's certificate authority (CA), or exports the CA
//! for a phone.

use std::path::{Path, PathBuf};

use clap::Args;
use cmdline::{Context, Failure};
use platform::advice::WITH_PRIVILEGES;
use platform::durable;
use platform::trust::{self, Change};
use serde_json::json;

use super::client;

/// Domains that are not on the internet (RFC 6761, RFC 8375, and those that ICANN has reserved or
/// will not delegate).
const PRIVATE_DOMAINS: [&str; 7] = [
    "internal",
    "home.arpa",
    "test",
    "example",
    "invalid",
    "home",
    "corp",
];

/// The risk of a CA in the system's store. OpenSSL's issue 30346 has the reason.
const SYSTEM_WARNING: &str = "Warning: the system's store has the CA. OpenSSL does not limit it to \
    this network, so the network's admins can impersonate any site on the internet to curl, Python \
    and Node.js.";

/// Make browsers trust the network's HTTPS certificates
#[derive(Debug, Args)]
#[command(after_help = format!("Example:\n  \
    hopmesh trust\n  \
    hopmesh trust --system\n  \
    hopmesh trust --remove\n  \
    hopmesh trust --export home.crt\n\n\
    Run it {WITH_PRIVILEGES}. It installs the network's certificate authority (CA) in Chromium \
    and Firefox, for the user who runs {}. They accept it only for the names of this network. \
    If Firefox has a primary password, you are asked for it. On Windows and macOS, browsers need \
    --system.", if cfg!(windows) { "it" } else { "sudo" }))]
pub(super) struct Trust {
    /// Also use the system's store. The network's admins can then impersonate any site on the
    /// internet to curl, Python, Node.js and other users of OpenSSL
    #[arg(long, conflicts_with = "export")]
    system: bool,
    /// Remove the CA again; this also works after `hopmesh leave`
    #[arg(long, conflicts_with_all = ["export", "public_zone", "system"])]
    remove: bool,
    /// Write the CA to a file for a phone or another device, and change nothing else
    #[arg(long, value_name = "FILE")]
    export: Option<PathBuf>,
    /// Accept a `dns.suffix` that could also exist on the internet
    #[arg(long)]
    public_zone: bool,
}

impl Trust {
    pub(super) fn run(self, context: &mut Context<'_>) -> Result<(), Failure> {
        if self.remove {
            return remove(context);
        }

        let request = api::GetAuthorityRequest {};
        let authority = client::call(context, async |client| {
            client.certificates().get_authority(request).await
        })?;

        let zone = &authority.zone;
        if !self.public_zone && !is_private(zone) {
            return Err(Failure::Failed(format!(
                "the network's admins could then impersonate every site on the internet below \
                 {zone}: add --public-zone if that domain is theirs, or else use the default \
                 `dns.suffix`"
            )));
        }

        if let Some(file) = &self.export {
            return export(&authority, file, context);
        }

        let network = context.network();
        // Only root keeps a record of what it has installed.
        let record = || {
            Some((
                trust::installed_authority(network)?,
                trust::is_in_system_store(network),
            ))
        };
        let before = record();
        let changes = trust::install(network, &authority.certificate, self.system);
        context.changes.note(before.is_none() || record() != before);
        let undo = context.command_line("trust --remove");
        let trusted = format!(
            "Browsers now trust the names below {zone}; restart them. To undo this: `{undo}`"
        );
        let summary = if trust::is_in_system_store(network) {
            vec![trusted, SYSTEM_WARNING.to_owned()]
        } else if changes.iter().all(|change| change.is_removal) {
            vec![
                "This user has no browser.".to_owned(),
                other_programs(context),
            ]
        } else {
            vec![trusted, other_programs(context)]
        };
        report(&changes, summary, context)
    }
}

fn other_programs(context: &Context<'_>) -> String {
    let export = context.command_line("trust --export FILE");
    format!("For other programs, run `{export}`, and pass the file as in `curl --cacert FILE`.")
}

fn is_private(zone: &str) -> bool {
    // The first label is the network's name, which its founder chose.
    let suffix = zone.split_once('.').map_or("", |(_, suffix)| suffix);
    PRIVATE_DOMAINS
        .iter()
        .any(|domain| suffix == *domain || suffix.ends_with(&format!(".{domain}")))
}

fn export(
    authority: &api::GetAuthorityReply,
    file: &Path,
    context: &mut Context<'_>,
) -> Result<(), Failure> {
    let shown = file.display();
    // Replacing a device or a link, such as /dev/stdout, would damage the system.
    if file
        .symlink_metadata()
        .is_ok_and(|existing| !existing.is_file())
    {
        return Err(Failure::Failed(format!(
            "{shown} is not a regular file: choose a name such as home.crt"
        )));
    }

    let is_same = std::fs::read(file).is_ok_and(|it| it == authority.certificate.as_bytes());
    context.changes.note(!is_same);
    durable::write(file, authority.certificate.as_bytes(), durable::PUBLIC)
        .map_err(|error| Failure::Failed(format!("cannot write {shown}: {error}")))?;
    let lines = [
        &format!(
            "Wrote {shown}, the CA of {}. Its SHA-256 fingerprint is:",
            authority.zone
        ),
        &format!("  {}", authority.fingerprint),
        "Import it in a browser, or pass it to `curl --cacert` for the names of this network only.",
        "On a phone, compare the fingerprint.",
        "Android: in Settings, search for \"CA certificate\", and select the file.",
        "iOS: open the file, and install the profile in Settings. Then enable it under",
        "  General, About, Certificate Trust Settings.",
    ];
    context.print(authority, lines)
}

fn remove(context: &mut Context<'_>) -> Result<(), Failure> {
    let network = context.network();
    let changes = trust::remove(network);
    context.changes.note(!changes.is_empty());
    let mut summary = if changes.is_empty() {
        format!("The CA of network {network} was not installed.")
    } else {
        format!("The CA of network {network} is no longer trusted. Restart your browsers.")
    };
    for other in trust::installed() {
        summary += &format!(
            " The CA of {other} is still trusted: `hopmesh --network {other} trust --remove` \
             removes it."
        );
    }
    report(&changes, vec![summary], context)
}

/// Prints a line for each store. Fails if one of them could not be changed.
fn report(
    changes: &[Change],
    summary: Vec<String>,
    context: &mut Context<'_>,
) -> Result<(), Failure> {
    let is_complete = changes.iter().all(|change| change.error.is_none());

    let line = |it: &Change| match &it.error {
        None if it.is_removal => format!("Removed from {}", it.store),
        None => format!("Added to {}", it.store),
        Some(error) => format!("Cannot change {}: {error}", it.store),
    };
    let stores: Vec<_> = changes
        .iter()
        .map(|it| json!({ "store": it.store, "is_removal": it.is_removal, "error": it.error }))
        .collect();

    let as_root = context.is_users_own().then(|| {
        format!(
            "Under sudo, name your node: `{}`. Without root, use `{}`.",
            context.sudo_line("trust"),
            context.command_line("trust --export FILE")
        )
    });
    let lines = changes.iter().map(line).chain(if is_complete {
        summary
    } else {
        Vec::from_iter(as_root)
    });
    let warning = trust::is_in_system_store(context.network()).then_some(SYSTEM_WARNING);
    let reply = json!({ "ok": is_complete, "stores": stores, "warning": warning });
    context.print(&reply, lines)?;

    if is_complete {
        Ok(())
    } else {
        Err(Failure::AlreadyReported)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn zones_that_could_be_on_the_internet_are_recognised() {
        for zone in ["home.internal", "lab.mesh.internal", "lab.home.arpa"] {
            assert!(is_private(zone), "{zone}");
        }
        for zone in [
            "google.com",
            "co.uk",
            "home.example.com",
            "home.notinternal",
            "home.arpa",
            "internal.com",
        ] {
            assert!(!is_private(zone), "{zone}");
        }
    }
}
