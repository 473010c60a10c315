//! A bare /etc/resolv.conf: our lines are added and removed again, whatever other programs wrote in
//! the meantime.
//!
//! If the file has changed since, only our lines are removed: an old copy never replaces a newer
//! file. If the file has become a link or has disappeared, another program manages it and we leave
//! it alone.

use std::fs::{self, File};
use std::io::{self, Read, Write};
use std::net::IpAddr;
use std::os::unix::fs::{MetadataExt, fchown};
use std::path::Path;

use anyhow::{Context, Result, anyhow};
use rustix::fs::{FallocateFlags, XattrFlags, fallocate, fsetxattr, getxattr};
use rustix::io::Errno;

use super::error::file_error;
use super::journal::{JOURNAL, Lines, Undo};
use super::limits::{EDITS_MAX, FILE_SIZE_MAX};
use super::system::System;
use super::{search, text};
use crate::durable::{self, Replacement};
use crate::host::{Journal, ResolverPlan, Zone, zone_of_search_domain};

/// The extended attribute that holds a file's SELinux label.
const SELINUX_LABEL: &str = "security.selinux";
/// Buffer size for that label, in bytes. Usual ones have about 40.
const LABEL_LENGTH_MAX: usize = 256;

/// The content and metadata of the file.
struct Found {
    text: Vec<u8>,
    metadata: fs::Metadata,
}

/// The server to add. Loopback is preferred because it refuses queries immediately when our server
/// is not running. With a mesh address, the C library would have to wait for a timeout.
fn server(plan: &ResolverPlan) -> Option<IpAddr> {
    plan.loopback_server().or(plan.mesh_server())
}

pub(super) fn apply(host: &System, plan: &ResolverPlan, state: &dyn Journal) -> Result<()> {
    let server = usable_server(plan)?;
    edit(&host.plain_file(), |found| {
        let before = without_ours(host, found, &plan.interface);
        let after = with_ours(host, &before, plan)?;
        let interface = plan.interface.clone();
        JOURNAL.write(
            state,
            &Undo::Lines(Lines {
                interface,
                server,
                before,
                after: after.clone(),
            }),
        )?;
        Ok(after)
    })
}

pub(super) fn undo(host: &System, lines: &Lines) -> Result<()> {
    edit(&host.plain_file(), |found| {
        // If the file is written in place, we may have been killed in the middle.
        if lines.after.starts_with(found) || found.trim_ascii_end() == lines.before.trim_ascii_end()
        {
            return Ok(lines.before.clone());
        }
        let mut rest = without_ours(host, found, &lines.interface);
        if !text::has_server(&lines.before, lines.server) {
            rest = text::remove_server(&rest, lines.server);
        }
        let is_new = |domain: &String| !text::search_domains(&lines.before).contains(domain);
        if let Some(domain) = search::added(&lines.after, &lines.interface).filter(is_new) {
            rest = search::remove_domain(&rest, &domain);
        }
        Ok(rest)
    })
}

/// Adds our lines to a file that another program generates, without a journal.
pub(super) fn add_marked(host: &System, plan: &ResolverPlan) -> Result<()> {
    edit(&host.resolv_conf_target(), |found| {
        with_ours(host, &without_ours(host, found, &plan.interface), plan)
    })
}

/// Removes all lines that are marked with an interface, without a journal.
pub(super) fn remove_marked(host: &System, interface: &str) -> Result<()> {
    edit(&host.resolv_conf_target(), |found| {
        Ok(without_ours(host, found, interface))
    })
}

/// Whether the file lists our server, and our search domain before the host's current ones.
pub(super) fn is_in_effect(host: &System, plan: &ResolverPlan) -> bool {
    let found = host.resolv_conf_text().unwrap_or_default();
    let list = search::domains(&found).unwrap_or_default();
    // Not the host's current name: a service keeps the one from its start, and would disagree with
    // the helper forever.
    let implied = list
        .iter()
        .map(String::as_str)
        .find(|domain| zone_of_search_domain(domain).is_none());
    let is_first = |domain: &Zone| {
        let repaired = search::add(&found, &plan.interface, domain.as_str(), implied);
        search::domains(&repaired).as_ref() == Some(&list)
    };
    server(plan).is_some_and(|server| text::has_server(&found, server))
        && plan.search.as_ref().is_none_or(is_first)
}

/// Whether the content of the file permits our lines.
pub(super) fn has_room(host: &System, plan: &ResolverPlan) -> bool {
    let found = host.resolv_conf_text().unwrap_or_default();
    with_ours(host, &without_ours(host, &found, &plan.interface), plan).is_ok()
}

fn usable_server(plan: &ResolverPlan) -> Result<IpAddr> {
    server(plan).context(
        "our DNS server has no address that /etc/resolv.conf can use: it needs one on this machine",
    )
}

fn with_ours(host: &System, found: &[u8], plan: &ResolverPlan) -> Result<Vec<u8>> {
    let edited = text::insert(found, &plan.interface, usable_server(plan)?)
        .map_err(|refusal| anyhow!("{} {refusal}", host.resolv_conf().display()))?;
    let Some(domain) = &plan.search else {
        return Ok(edited);
    };
    Ok(search::add(
        &edited,
        &plan.interface,
        domain.as_str(),
        host.implied_domain().as_deref(),
    ))
}

fn without_ours(host: &System, found: &[u8], interface: &str) -> Vec<u8> {
    search::remove(
        &text::remove(found, interface),
        interface,
        host.implied_domain().as_deref(),
    )
}

/// Replaces the content of the file with the result of `change`. Does nothing if it is not a
/// regular file.
pub(super) fn edit(path: &Path, mut change: impl FnMut(&[u8]) -> Result<Vec<u8>>) -> Result<()> {
    let os = |error| file_error(path, &error);
    let unfit = |why| {
        anyhow!(
            "{} {why}: check which program writes it, then restart hopmesh",
            path.display()
        )
    };
    durable::remove_leftovers(path);
    for _ in 0..EDITS_MAX {
        let Some(found) = read(path).map_err(os)? else {
            return Ok(());
        };
        if found.text.len() > FILE_SIZE_MAX {
            return Err(unfit("is too large"));
        }
        let text = change(&found.text)?;
        if text == found.text || replace(path, &found, &text).map_err(os)? {
            return Ok(());
        }
    }
    Err(unfit("is constantly changed by another program"))
}

/// Reads the file, at most one byte more than [`FILE_SIZE_MAX`]. Returns `None` if there is no
/// regular file.
fn read(path: &Path) -> io::Result<Option<Found>> {
    let metadata = match fs::symlink_metadata(path) {
        Ok(metadata) if metadata.is_file() => metadata,
        Ok(_) => return Ok(None),
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        Err(error) => return Err(error),
    };
    let mut text = Vec::new();
    File::open(path)?
        .take(FILE_SIZE_MAX as u64 + 1)
        .read_to_end(&mut text)?;
    Ok(Some(Found { text, metadata }))
}

/// Replaces the file with `text`. Returns `false` if it has changed since it was read. If it cannot
/// be replaced by a rename, because it is a mount point as in containers, or its directory is
/// read-only or full, it is written in place.
fn replace(path: &Path, found: &Found, text: &[u8]) -> io::Result<bool> {
    match rename_over(path, found, text) {
        Err(error) if is_fixed_in_place(&error) => {
            overwrite(path, text, found.text.len()).map(|()| true)
        }
        outcome => outcome,
    }
}

fn is_fixed_in_place(error: &io::Error) -> bool {
    let errno = Errno::from_io_error(error);
    matches!(
        errno,
        Some(Errno::BUSY | Errno::XDEV | Errno::ROFS | Errno::NOSPC | Errno::DQUOT)
    )
}

/// Overwrites a file of `old_length` bytes. It never gives up its blocks, because a full disk would
/// not return them.
fn overwrite(path: &Path, text: &[u8], old_length: usize) -> io::Result<()> {
    let mut file = File::options().write(true).open(path)?;
    if let Err(full @ (Errno::NOSPC | Errno::DQUOT)) =
        fallocate(&file, FallocateFlags::KEEP_SIZE, 0, text.len() as u64)
    {
        return Err(full.into());
    }
    // Empty lines replace the old end, so that the file is valid before it is shortened.
    let mut padded = text.to_vec();
    padded.resize(old_length.max(text.len()), b'\n');
    file.write_all(&padded)?;
    file.set_len(text.len() as u64)?;
    file.sync_all()
}

/// Keeps the owner, mode and SELinux label of the file. With the label of /etc, NetworkManager
/// could not replace it.
fn rename_over(path: &Path, found: &Found, text: &[u8]) -> io::Result<bool> {
    let replacement = Replacement::begin(path, found.metadata.mode() & 0o777)?;
    let mut file = replacement.file();
    file.write_all(text)?;
    fchown(file, Some(found.metadata.uid()), Some(found.metadata.gid()))?;
    let mut label = [0; LABEL_LENGTH_MAX];
    if let Ok(length) = getxattr(path, SELINUX_LABEL, &mut label) {
        let _unsupported = fsetxattr(file, SELINUX_LABEL, &label[..length], XattrFlags::empty());
    }
    // Sync before the comparison, so that little time passes between it and the rename.
    file.sync_all()?;
    if read(path)?.is_none_or(|now| now.text != found.text) {
        return Ok(false);
    }
    replacement.commit()?;
    Ok(true)
}

#[cfg(test)]
mod tests;
