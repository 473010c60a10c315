//! Notifications about changes to the machine's network, its firewall or a file. A burst of changes
//! becomes one notification.

use std::io;
use std::os::fd::OwnedFd;
use std::path::{Path, PathBuf};
use std::time::Duration;

use async_trait::async_trait;
use rustix::fs::inotify::{self, CreateFlags, WatchFlags};
use rustix::io::Errno;
use rustix::net::netlink::{NETFILTER, SocketAddrNetlink};
use rustix::net::{AddressFamily, Protocol, SocketFlags, SocketType, bind, socket_with};
use tokio::io::Interest;
use tokio::io::unix::AsyncFd;
use tokio::time::Instant;

use super::netlink;
use crate::underlay::NetworkChanges;

/// `RTMGRP_*` in linux/rtnetlink.h: links, then addresses, routes and rules of IPv4, then addresses
/// and routes of IPv6. Each value is one bit, at the group's number minus one. The last three have
/// no such names: `RTNLGRP_IPV6_RULE` (19), and the forwarding settings `RTNLGRP_IPV4_NETCONF` (24)
/// and `RTNLGRP_IPV6_NETCONF` (25).
const ROUTING_GROUPS: u32 = 0x1 | 0x10 | 0x40 | 0x80 | 0x100 | 0x400 | 1 << 18 | 1 << 23 | 1 << 24;
/// `NFNLGRP_NFTABLES` of linux/netfilter/nfnetlink.h, 7, as a bit.
const NFTABLES_GROUP: u32 = 1 << 6;
/// Buffer size for one message. A longer one is truncated and still counts.
const NOTICE_LENGTH_MAX: usize = 4096;
/// Waiting time after the first message. A pulled cable or a roaming laptop causes a dozen messages
/// at once, and many programs write a file in several steps.
const SETTLE: Duration = Duration::from_millis(100);
/// Maximum number of messages to read before the caller is notified, so that a flood of them cannot
/// delay it forever.
const NOTICES_MAX: usize = 4096;

/// Receives notifications in a tokio runtime. They do not say what has changed, so the caller has
/// to read the current state.
#[derive(Debug)]
pub(super) struct Changes {
    source: AsyncFd<OwnedFd>,
    /// The watched file. `None` for a netlink socket.
    file: Option<PathBuf>,
    /// Other folders that are watched while they exist.
    folders: &'static [&'static str],
    /// The end of the waiting time after a message.
    settled: Option<Instant>,
}

impl Changes {
    /// Notifies about links, addresses, routes and rules.
    pub(super) fn of_routing() -> io::Result<Self> {
        // `None` means protocol number 0, which is NETLINK_ROUTE.
        Self::of_netlink(None, ROUTING_GROUPS).map_err(netlink::unavailable)
    }

    /// Notifies about the nftables rules of any program. Fails if the kernel has no nftables, or if
    /// we lack permission.
    pub(super) fn of_firewall() -> io::Result<Self> {
        Self::of_netlink(Some(NETFILTER), NFTABLES_GROUP)
    }

    /// Notifies when a file in the directory of `path` is written, replaced or removed. Only the
    /// directory must exist. Also notifies about the files in `folders`. One that appears later is
    /// watched from the next notification on.
    pub(super) fn of_files(path: &Path, folders: &'static [&'static str]) -> io::Result<Self> {
        let inotify = inotify::init(CreateFlags::CLOEXEC | CreateFlags::NONBLOCK)?;
        let events = WatchFlags::CLOSE_WRITE
            | WatchFlags::MOVED_TO
            | WatchFlags::MOVED_FROM
            | WatchFlags::DELETE;
        inotify::add_watch(&inotify, path.parent().unwrap_or(Path::new("/")), events)?;
        let changes = Self {
            source: register(inotify)?,
            file: Some(path.to_owned()),
            folders,
            settled: None,
        };
        changes.watch_file();
        Ok(changes)
    }

    /// Forgets the pending notifications.
    pub(super) fn discard(&self) {
        let mut buffer = [0; NOTICE_LENGTH_MAX];
        for _ in 0..NOTICES_MAX {
            if rustix::io::read(self.source.get_ref(), &mut buffer).is_err() {
                break;
            }
        }
        self.watch_file();
    }

    fn of_netlink(protocol: Option<Protocol>, groups: u32) -> io::Result<Self> {
        let flags = SocketFlags::CLOEXEC | SocketFlags::NONBLOCK;
        let socket = socket_with(AddressFamily::NETLINK, SocketType::RAW, flags, protocol)?;
        bind(&socket, &SocketAddrNetlink::new(0, groups))?;
        Self::of_socket(socket)
    }

    /// Notifies about the messages of a netlink socket that does not block.
    pub(super) fn of_socket(socket: OwnedFd) -> io::Result<Self> {
        Ok(Self {
            source: register(socket)?,
            file: None,
            folders: &[],
            settled: None,
        })
    }

    /// Watches the file itself too. If it is a mount point, as in containers, writing to it causes
    /// no event in its directory. Neither does replacing the target of a link. That always changes
    /// the old file's number of links, whereas its deletion is not reported while a container has
    /// mounted it.
    fn watch_file(&self) {
        if let Some(path) = &self.file {
            // If the file does not exist, the watch on the directory reports its creation.
            let events = WatchFlags::CLOSE_WRITE | WatchFlags::ATTRIB;
            let _absent = inotify::add_watch(self.source.get_ref(), path, events);
        }
        for folder in self.folders {
            let events = WatchFlags::CREATE
                | WatchFlags::CLOSE_WRITE
                | WatchFlags::MOVE
                | WatchFlags::DELETE;
            let _absent = inotify::add_watch(self.source.get_ref(), *folder, events);
        }
    }

    /// Waits for a message and a moment longer, and then reads all pending ones. Returns whether
    /// one of them is relevant.
    async fn next_batch(&mut self) -> io::Result<bool> {
        let mut readable = self.source.readable().await?;

        // Keep the deadline if the caller cancels the wait. Otherwise, a caller with frequent other
        // events would start again each time.
        let settled = *self.settled.get_or_insert_with(|| Instant::now() + SETTLE);
        tokio::time::sleep_until(settled).await;
        self.settled = None;

        let mut buffer = [0; NOTICE_LENGTH_MAX];
        let mut matters = false;
        for _ in 0..NOTICES_MAX {
            match readable.try_io(|source| Ok(rustix::io::read(source, &mut buffer)?)) {
                Ok(Ok(_)) if self.file.is_some() => matters = true,
                Ok(Ok(length)) => {
                    matters = matters || !netlink::is_route_of_others(&buffer[..length])
                }
                // The socket's buffer has overflowed, so a relevant message may be lost.
                Ok(Err(error)) if Errno::from_io_error(&error) == Some(Errno::NOBUFS) => {
                    matters = true
                }
                Ok(Err(error)) => return Err(error),
                Err(_empty) => break,
            }
        }
        Ok(matters)
    }
}

#[async_trait]
impl NetworkChanges for Changes {
    async fn next(&mut self) -> io::Result<()> {
        while !self.next_batch().await? {}
        self.watch_file();
        Ok(())
    }
}

/// Lets the current tokio runtime wait until a descriptor is readable.
#[expect(
    unsafe_code,
    reason = "tokio asks that the descriptor stays open while it is registered"
)]
pub(super) fn register(descriptor: OwnedFd) -> io::Result<AsyncFd<OwnedFd>> {
    // SAFETY: the `AsyncFd` owns the descriptor from here on, and an `OwnedFd` refers to the same
    // open file until it is dropped.
    Ok(unsafe { AsyncFd::register_with_interest(descriptor, Interest::READABLE) }?)
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    #[tokio::test]
    async fn writing_and_replacing_are_noticed() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("resolv.conf");
        let mut watch = Changes::of_files(&path, &[]).unwrap();
        for way in ["written", "written again", "replaced", "removed"] {
            match way {
                "replaced" => {
                    let other = folder.path().join("other");
                    fs::write(&other, way).unwrap();
                    fs::rename(&other, &path).unwrap();
                }
                "removed" => fs::remove_file(&path).unwrap(),
                _ => fs::write(&path, way).unwrap(),
            }
            tokio::time::timeout(Duration::from_secs(30), watch.next())
                .await
                .expect(way)
                .unwrap();
        }
    }

    #[tokio::test]
    async fn replacing_the_target_of_a_link_is_noticed_while_it_is_in_use() {
        let etc = tempfile::tempdir().unwrap();
        let run = tempfile::tempdir().unwrap();
        let link = etc.path().join("resolv.conf");
        let target = run.path().join("stub-resolv.conf");
        fs::write(&target, "old").unwrap();
        std::os::unix::fs::symlink(&target, &link).unwrap();
        let _in_use = fs::File::open(&target).unwrap();
        let mut watch = Changes::of_files(&link, &[]).unwrap();
        crate::durable::install(&target, "new").unwrap();
        tokio::time::timeout(Duration::from_secs(30), watch.next())
            .await
            .unwrap()
            .unwrap();
    }
}
