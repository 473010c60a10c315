//! Runs tar and restic with no more rights than a container has.
//!
//! Both work on files that a replica or a deployer controls. They run as the root of a container's
//! user namespace, which cannot create devices, and see only `/usr` and their volumes.

use std::collections::BTreeSet;
use std::convert::Infallible;
use std::fs::{self, File, Permissions};
use std::io::Read;
use std::os::fd::AsFd;
use std::os::unix::fs::{MetadataExt, PermissionsExt, chown, chroot, symlink};
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitCode, Stdio};

use anyhow::{Context, Result};
use rustix::mount::{
    MountFlags, MountPropagationFlags, mount, mount_bind_recursive, mount_change, mount_remount,
};
use rustix::thread::{CapabilitySet, LinkNameSpaceType, UnshareFlags};
use serde::{Deserialize, Serialize};
use work_runtime::limits::IDS;

use crate::PROGRAM;
use crate::podman::ROOT;

/// The variable that carries the [`Jail`] as JSON. Unlike arguments, only root can read it.
const VARIABLE: &str = "HOPMESH_JAIL";
/// The new root is mounted here, in a mount namespace of its own.
const NEW_ROOT: &str = "/tmp";

#[derive(Default, Serialize, Deserialize)]
pub(crate) struct Jail {
    pub(crate) mounts: Vec<Mount>,
    /// Directories that exist even if nothing is mounted there.
    pub(crate) directories: Vec<String>,
    pub(crate) environment: Vec<(String, String)>,
    pub(crate) program: String,
    pub(crate) arguments: Vec<String>,
}

#[derive(Serialize, Deserialize)]
pub(crate) struct Mount {
    pub(crate) source: PathBuf,
    pub(crate) target: String,
    pub(crate) is_read_only: bool,
}

impl Jail {
    /// The command that runs the program inside.
    pub(crate) fn command(&self) -> Result<tokio::process::Command> {
        let mut command = tokio::process::Command::new(PROGRAM);
        command.arg("jail");
        command.env(VARIABLE, serde_json::to_string(self)?);
        command.kill_on_drop(true);
        Ok(command)
    }

    /// Replaces this process, which must have only one thread.
    fn enter(self) -> Result<Infallible> {
        let users = user_namespace(&self.foreign_owners())?;
        self.change_root()?;

        rustix::thread::set_thread_groups(&[])?;
        rustix::thread::move_into_link_name_space(users.as_fd(), Some(LinkNameSpaceType::User))?;
        rustix::thread::set_thread_gid(rustix::process::Gid::ROOT)?;
        rustix::thread::set_thread_uid(rustix::process::Uid::ROOT)?;
        // With either of these, a process can leave its root directory.
        for capability in [CapabilitySet::SYS_ADMIN, CapabilitySet::SYS_CHROOT] {
            rustix::thread::remove_capability_from_bounding_set(capability)?;
        }

        let mut command = Command::new(&self.program);
        command.args(&self.arguments);
        command.env_clear().env("PATH", "/usr/bin");
        let error = command.envs(self.environment).exec();
        Err(error).with_context(|| format!("cannot run {}", self.program))
    }

    /// The dynamic users that own the volumes of programs without an image.
    fn foreign_owners(&self) -> BTreeSet<u32> {
        let sources = self.mounts.iter().flat_map(|it| it.source.metadata());
        let owners = sources.map(|metadata| metadata.uid());
        owners.filter(|id| (1..IDS).contains(id)).collect()
    }

    fn change_root(&self) -> Result<()> {
        #[expect(deprecated, reason = "it is unsound only for the table of descriptors")]
        rustix::thread::unshare(UnshareFlags::NEWNS)?;
        mount_change(
            "/",
            MountPropagationFlags::PRIVATE | MountPropagationFlags::REC,
        )?;
        mount(
            "tmpfs",
            NEW_ROOT,
            "tmpfs",
            MountFlags::NOSUID,
            c"size=1m,nr_inodes=4k",
        )?;
        std::env::set_current_dir(NEW_ROOT)?;

        create_directory("/usr")?;
        bind("/usr".as_ref(), "/usr", MountFlags::RDONLY)?;
        for name in ["bin", "lib", "lib64"] {
            symlink(format!("usr/{name}"), name)?;
        }
        create_directory("/dev")?;
        File::create("dev/null")?;
        mount_bind_recursive("/dev/null", "dev/null")?;

        for directory in &self.directories {
            create_directory(directory)?;
        }
        for Mount {
            source,
            target,
            is_read_only,
        } in &self.mounts
        {
            let mut flags = MountFlags::NOEXEC;
            flags.set(MountFlags::RDONLY, *is_read_only);
            create_directory(target)?;
            bind(source, target, flags)?;
        }

        chroot(".")?;
        Ok(std::env::set_current_dir("/")?)
    }
}

/// The hidden command `jail`.
pub(crate) fn run() -> ExitCode {
    let enter = || serde_json::from_str::<Jail>(&std::env::var(VARIABLE)?)?.enter();
    let Err(error) = enter();
    eprintln!("{error:#}");
    ExitCode::FAILURE
}

/// Creates a directory below the new root. Like an empty volume, it is open to all users.
fn create_directory(path: &str) -> Result<()> {
    let mut current = PathBuf::new();
    for name in path.split('/').skip(1) {
        current.push(name);
        if fs::create_dir(&current).is_ok() {
            chown(&current, Some(ROOT), Some(ROOT))?;
            fs::set_permissions(&current, Permissions::from_mode(0o777))?;
        }
    }
    Ok(())
}

fn bind(source: &Path, target: &str, flags: MountFlags) -> Result<()> {
    let target = target.trim_start_matches('/');
    mount_bind_recursive(source, target)?;
    let always = MountFlags::BIND | MountFlags::NOSUID | MountFlags::NODEV;
    Ok(mount_remount(target, always | flags, "")?)
}

/// Only a process outside a user namespace can give it its IDs, so a child creates it.
fn user_namespace(foreign_ids: &BTreeSet<u32>) -> Result<File> {
    let mut child = Command::new("unshare")
        .args(["--user", "sh", "-c", "echo; read _"])
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .spawn()?;
    let mut output = child.stdout.take().context("unshare has no output")?;
    let created = output.read_exact(&mut [0]);
    created.context("cannot create a user namespace")?;

    let process = PathBuf::from(format!("/proc/{}", child.id()));
    for file in ["uid_map", "gid_map"] {
        fs::write(process.join(file), id_map(foreign_ids))?;
    }
    let namespace = File::open(process.join("ns/user"))?;
    child.wait()?;
    Ok(namespace)
}

/// A container's IDs, in the format of user_namespaces(7). The `foreign` ones stay as they are.
fn id_map(foreign: &BTreeSet<u32>) -> String {
    let mut lines = String::new();
    let mut first = 0;
    for &end in foreign.iter().chain([&IDS]) {
        if first < end {
            lines += &format!("{first} {} {}\n", ROOT + first, end - first);
        }
        if end < IDS {
            lines += &format!("{end} {end} 1\n");
        }
        first = end + 1;
    }
    lines
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_dynamic_user_keeps_its_id_among_those_of_a_container() {
        let expected = format!("0 {ROOT} 7\n7 7 1\n8 8 1\n9 {} 65527\n", ROOT + 9);
        assert_eq!(id_map(&[7, 8].into()), expected);
    }
}
