//! systemd's file descriptor store, which keeps descriptors while a service restarts (sd_notify(3),
//! sd_listen_fds(3)).

mod memory_file;

use std::collections::BTreeMap;
use std::env;
use std::io::{self, IoSlice};
use std::mem::MaybeUninit;
use std::os::fd::{AsFd, FromRawFd, OwnedFd, RawFd};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::net::UnixDatagram;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::sync::{Arc, mpsc};
use std::thread::JoinHandle;
use std::time::Duration;

use rustix::io::{FdFlags, fcntl_setfd, retry_on_intr};
use rustix::net::{
    SendAncillaryBuffer, SendAncillaryMessage, SendFlags, SocketAddrUnix, sendmsg_addr,
};

pub use memory_file::MemoryFile;

/// The first descriptor that systemd passes.
const FIRST: RawFd = 3;
/// How long a message waits for a busy systemd, which does not read while it reloads.
const SEND_TIMEOUT: Duration = Duration::from_secs(10);

/// The descriptors that systemd has passed to this process, by name.
pub type Inherited = BTreeMap<String, OwnedFd>;
type Message = (String, Option<Arc<dyn AsFd + Send + Sync>>);

/// Takes the inherited descriptors; later calls return none. Call it before starting a child, which
/// would inherit them.
#[expect(unsafe_code, reason = "inherited descriptors are only numbers")]
pub fn inherit() -> Inherited {
    static IS_TAKEN: AtomicBool = AtomicBool::new(false);
    let [pid, count, names] = ["LISTEN_PID", "LISTEN_FDS", "LISTEN_FDNAMES"]
        .map(|name| env::var(name).unwrap_or_default());
    if pid.parse() != Ok(std::process::id()) || IS_TAKEN.swap(true, Relaxed) {
        return Inherited::new();
    }
    let own = |(name, number): (&str, RawFd)| {
        // SAFETY: the service manager has opened these descriptors for this process, and only this
        // one call takes them.
        let descriptor = unsafe { OwnedFd::from_raw_fd(number) };
        let _is_valid = fcntl_setfd(&descriptor, FdFlags::CLOEXEC);
        (name.to_owned(), descriptor)
    };
    names
        .split(':')
        .zip(FIRST..)
        .take(count.parse().unwrap_or(0))
        .map(own)
        .collect()
}

/// Sends changes of the store in order, from a thread of its own.
#[derive(Debug)]
pub struct DescriptorStore {
    messages: mpsc::SyncSender<Message>,
    thread: JoinHandle<()>,
}

impl DescriptorStore {
    /// Starts the thread, with room for `waiting_max` changes. `None` without a service manager.
    ///
    /// # Errors
    /// If the manager's address is invalid, or the process lacks resources.
    pub fn open(waiting_max: usize) -> io::Result<Option<Self>> {
        let Some(path) = env::var_os("NOTIFY_SOCKET").filter(|path| !path.is_empty()) else {
            return Ok(None);
        };
        let address = match path.as_bytes().strip_prefix(b"@") {
            Some(name) => SocketAddrUnix::new_abstract_name(name)?,
            None => SocketAddrUnix::new(&path)?,
        };
        let socket = UnixDatagram::unbound()?;
        socket.set_write_timeout(Some(SEND_TIMEOUT))?;
        let (messages, queue) = mpsc::sync_channel(waiting_max);
        let thread = std::thread::Builder::new()
            .name("fd-store".to_owned())
            .spawn(move || {
                for error in queue
                    .iter()
                    .filter_map(|message| send(&socket, &address, &message).err())
                {
                    tracing::warn!(%error, "cannot update systemd's file descriptor store");
                }
            })?;
        Ok(Some(Self { messages, thread }))
    }

    /// Stores a descriptor.
    pub fn add(&self, name: &str, descriptor: Arc<dyn AsFd + Send + Sync>) {
        self.queue((format!("FDSTORE=1\nFDNAME={name}"), Some(descriptor)));
    }

    /// Removes the descriptors with this name.
    pub fn remove(&self, name: &str) {
        self.queue((format!("FDSTOREREMOVE=1\nFDNAME={name}"), None));
    }

    /// Waits until all changes are sent.
    pub fn close(self) {
        drop(self.messages);
        let _panicked = self.thread.join();
    }

    fn queue(&self, message: Message) {
        if self.messages.try_send(message).is_err() {
            tracing::warn!("systemd does not accept changes of its file descriptor store");
        }
    }
}

fn send(
    socket: &UnixDatagram,
    to: &SocketAddrUnix,
    (text, descriptor): &Message,
) -> io::Result<usize> {
    let rights = descriptor.as_ref().map(|descriptor| [descriptor.as_fd()]);
    let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(1))];
    let mut control = SendAncillaryBuffer::new(&mut space);
    if let Some(rights) = &rights {
        control.push(SendAncillaryMessage::ScmRights(rights));
    }
    let text = [IoSlice::new(text.as_bytes())];
    Ok(retry_on_intr(|| {
        sendmsg_addr(socket, to, &text, &mut control, SendFlags::NOSIGNAL)
    })?)
}
