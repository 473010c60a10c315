//! Information about the machine for `doctor` and `bug-report`: processes, sockets, interfaces,
//! disk and clock. Never changes anything.

use std::mem::MaybeUninit;
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::{fs, io};

use nix::libc;
use rustix::net::sockopt::socket_peercred;
use tokio::runtime::Builder;

use super::netlink::Netlink;
pub use crate::unix::file::free_space;

/// Maximum number of open files to check per process. A daemon has some dozens.
const OPEN_FILES_MAX: usize = 4096;
/// Maximum number of processes, and of sockets of one protocol, to check.
const LISTED_MAX: usize = 65_536;

/// The process that listens on a unix socket, and its user id. `None` if there is none, or if we
/// lack permission.
#[must_use]
pub fn listener(socket: &Path) -> Option<(u32, u32)> {
    let credentials = socket_peercred(UnixStream::connect(socket).ok()?).ok()?;
    Some((
        u32::try_from(credentials.pid.as_raw_nonzero().get()).ok()?,
        credentials.uid.as_raw(),
    ))
}

/// The inodes of the UDP sockets that are bound to `port`, in both families.
///
/// # Errors
/// When the kernel does not provide the list.
pub fn udp_sockets(port: u16) -> io::Result<Vec<u64>> {
    let mut inodes = sockets_of(&fs::read_to_string("/proc/net/udp")?, port);
    // This file does not exist if the kernel has no IPv6.
    if let Ok(table) = fs::read_to_string("/proc/net/udp6") {
        inodes.extend(sockets_of(&table, port));
    }
    Ok(inodes)
}

fn sockets_of(table: &str, port: u16) -> Vec<u64> {
    let inode = |line: &str| {
        let fields: Vec<&str> = line.split_whitespace().collect();
        let (_, local_port) = fields.get(1)?.rsplit_once(':')?;
        (u16::from_str_radix(local_port, 16) == Ok(port)).then_some(())?;
        fields.get(9)?.parse().ok()
    };
    table
        .lines()
        .skip(1)
        .take(LISTED_MAX)
        .filter_map(inode)
        .collect()
}

/// The processes that have one of these sockets open, with their names, as far as we have
/// permission to see them.
#[must_use]
pub fn holders(inodes: &[u64]) -> Vec<(u32, String)> {
    let wanted: Vec<PathBuf> = inodes
        .iter()
        .map(|inode| PathBuf::from(format!("socket:[{inode}]")))
        .collect();
    let Ok(processes) = fs::read_dir("/proc") else {
        return vec![];
    };
    let pids = processes.filter_map(|entry| entry.ok()?.file_name().to_str()?.parse::<u32>().ok());

    let holds = |pid: &u32| {
        let Ok(files) = fs::read_dir(format!("/proc/{pid}/fd")) else {
            return false;
        };
        let mut targets = files
            .take(OPEN_FILES_MAX)
            .filter_map(|file| fs::read_link(file.ok()?.path()).ok());
        targets.any(|target| wanted.contains(&target))
    };
    let name = |pid| {
        let name = fs::read_to_string(format!("/proc/{pid}/comm")).unwrap_or_default();
        (pid, name.trim().to_owned())
    };

    let mut holders: Vec<_> = pids.take(LISTED_MAX).filter(holds).map(name).collect();
    holders.sort();
    holders
}

/// The MTU of an interface in bytes, or `None` if there is no such interface. Must not be called in
/// a tokio runtime.
#[must_use]
pub fn interface_mtu(interface: &str) -> Option<u32> {
    // Do not use /sys, which may show a different network namespace.
    let runtime = Builder::new_current_thread().enable_all().build().ok()?;
    runtime.block_on(async { Netlink::open().ok()?.mtu(interface).await.ok() })
}

/// Whether the clock is synchronised according to the kernel, or `None` if the kernel does not say.
#[must_use]
#[expect(unsafe_code, reason = "no crate of ours has this system call")]
pub fn is_clock_synchronised() -> Option<bool> {
    let mut state = MaybeUninit::<libc::timex>::zeroed();
    // SAFETY: all zeros is a valid `timex`. Without a mode, the kernel only writes to it, and only
    // during the call.
    let (result, state) = unsafe { (libc::adjtimex(state.as_mut_ptr()), state.assume_init()) };
    (result >= 0).then_some(result != libc::TIME_ERROR && state.status & libc::STA_UNSYNC == 0)
}

#[cfg(test)]
mod tests {
    use std::net::UdpSocket;
    use std::os::unix::net::UnixListener;

    use super::*;

    #[test]
    fn the_process_that_holds_a_port_is_found() {
        for address in ["127.0.0.1:0", "[::1]:0"] {
            let Ok(socket) = UdpSocket::bind(address) else {
                continue;
            };
            let port = socket.local_addr().unwrap().port();
            let inodes = udp_sockets(port).unwrap();
            assert_eq!(inodes.len(), 1, "{address}");
            let holders = holders(&inodes);
            assert!(
                holders.iter().any(|(pid, _)| *pid == std::process::id()),
                "{holders:?}"
            );
        }
        assert_eq!(
            sockets_of("head\n1: 0100007F:A028 0:0 07 0 0 0 0 0 77 2\n", 41000),
            [77]
        );
        assert_eq!(
            sockets_of("head\nshort\n1: 0100007F:A028 0:0\n", 41000),
            Vec::<u64>::new()
        );
    }

    #[test]
    fn reads_information_about_the_own_process() {
        let own = std::process::id();
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("socket");
        assert_eq!(listener(&path), None);
        let _listening = UnixListener::bind(&path).unwrap();
        assert_eq!(
            listener(&path),
            Some((own, crate::process::effective_uid()))
        );
        assert!(free_space(directory.path()).is_ok());
        assert!(free_space(&path.join("absent")).is_err());
    }

    #[test]
    fn interfaces_are_found_by_plain_names_only() {
        assert!(interface_mtu("lo").is_some_and(|mtu| mtu >= 1280));
        for name in ["", "no-such-device", "../net/lo", "./lo"] {
            assert_eq!(interface_mtu(name), None, "{name:?}");
        }
    }

    #[test]
    fn reads_the_clock_state_from_the_kernel() {
        assert!(is_clock_synchronised().is_some());
    }
}
