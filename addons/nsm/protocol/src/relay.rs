//! Keeps the connections of unprivileged users away from the main thread.
//!
//! A user can pass any descriptor, and merely closing one can take for ever: the kernel waits for
//! the server of a FUSE file system, or for a socket that lingers. So two threads of its own carry
//! each such connection, and pass on only harmless descriptors. A thread that is stuck counts
//! against the limit of its user.

use std::fs::File;
use std::io::{self, IoSlice, IoSliceMut, Write};
use std::mem::MaybeUninit;
use std::net::Shutdown;
use std::os::fd::{AsFd, AsRawFd, OwnedFd};
use std::os::unix::net::UnixStream;
use std::sync::{Arc, LazyLock, Mutex, PoisonError};

use rustix::fs::{OFlags, fcntl_getfl};
use rustix::net::sockopt::set_socket_send_buffer_size;
use rustix::net::{
    RecvAncillaryBuffer, RecvAncillaryMessage, RecvFlags, ReturnFlags, SendAncillaryBuffer,
    SendAncillaryMessage, SendFlags, recvmsg, sendmsg,
};
use rustix::process::{Signal, kill_process};
use sdk::{Permit, Quota};
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::oneshot;
use tokio::time::timeout;

use crate::limits::{LINGER_MAX, RELAY_BUFFER, RELAY_STACK, RELAYS_MAX, USER_RELAYS_MAX};
use crate::{account, inode};

/// Takes over a user's connection, and returns one with the same bytes and descriptors. Both end at
/// the first descriptor that is neither a namespace nor opened with `O_PATH`.
pub(crate) fn start(
    stream: tokio::net::UnixStream,
    uid: u32,
) -> io::Result<tokio::net::UnixStream> {
    let permit = match acquire(uid) {
        Ok(permit) => permit,
        Err(error) => {
            refuse(stream);
            return Err(error);
        }
    };
    let outer = stream.into_std()?;
    outer.set_nonblocking(false)?;
    let (inner, ours) = UnixStream::pair()?;
    // Descriptors in transit count against our own limit, and the smallest buffer holds only a few.
    set_socket_send_buffer_size(&inner, 0)?;

    // The sockets close first, because closing the user's can block too.
    let inbound = Arc::new((outer, inner, permit));
    let outbound = inbound.clone();
    spawn(move || forward(&inbound.0, &inbound.1))?;
    spawn(move || forward(&outbound.1, &outbound.0))?;
    into_tokio(ours)
}

/// Closes a connection that has no relay. That also closes the descriptors in its unread data, and
/// one of them may be a socket that lingers. A signal ends such a wait, so these threads need no
/// limit.
pub(crate) fn refuse(stream: tokio::net::UnixStream) {
    // The signal has an effect only with a handler, which stays for the life of the process.
    drop(signal(SignalKind::from_raw(Signal::URG.as_raw())));
    let stream = stream.into_std();
    let (sender, started) = oneshot::channel();
    let (running, mut ended) = oneshot::channel::<()>();
    let _closed_here = spawn(move || {
        let _cancelled = sender.send(rustix::thread::gettid());
        drop(stream);
        drop(running);
    });
    tokio::spawn(async move {
        let Ok(thread) = started.await else { return };
        while timeout(LINGER_MAX, &mut ended).await.is_err() {
            // Linux delivers it to the thread with this ID.
            let _ended = kill_process(thread, Signal::URG);
        }
    });
}

/// Connects to a user's socket file, which may be on a file system that never answers.
pub(crate) async fn connect(socket_file: OwnedFd, uid: u32) -> io::Result<tokio::net::UnixStream> {
    let permit = acquire(uid)?;
    let (sender, connected) = oneshot::channel();
    spawn(move || {
        let _cancelled = sender.send(UnixStream::connect(path_of(&socket_file)));
        drop(permit);
    })?;
    into_tokio(connected.await.map_err(io::Error::other)??)
}

/// A path to the file of a descriptor.
pub(crate) fn path_of(file: &OwnedFd) -> String {
    format!("/proc/self/fd/{}", file.as_raw_fd())
}

fn acquire(uid: u32) -> io::Result<Permit> {
    static RELAYS: LazyLock<Mutex<Quota<String>>> =
        LazyLock::new(|| Quota::with_total(USER_RELAYS_MAX, RELAYS_MAX).into());
    let relays = RELAYS.lock().unwrap_or_else(PoisonError::into_inner);
    Ok(relays
        .acquire(account::of(uid))
        .ok_or(io::ErrorKind::QuotaExceeded)?)
}

fn spawn(work: impl FnOnce() + Send + 'static) -> io::Result<()> {
    let thread = std::thread::Builder::new().stack_size(RELAY_STACK);
    thread.spawn(work).map(drop)
}

fn into_tokio(stream: UnixStream) -> io::Result<tokio::net::UnixStream> {
    stream.set_nonblocking(true)?;
    tokio::net::UnixStream::from_std(stream)
}

/// Copies one direction. Its end also ends the other direction, which reads from `to`.
fn forward(from: &UnixStream, to: &UnixStream) {
    let mut buffer = [0; RELAY_BUFFER];
    while let Ok(1..) = rustix::io::retry_on_intr(|| forward_once(from, to, &mut buffer)) {}
    let _closed = to.shutdown(Shutdown::Both);
}

/// Returns the number of bytes, or 0 if the connection must end.
fn forward_once(
    from: &UnixStream,
    mut to: &UnixStream,
    buffer: &mut [u8],
) -> rustix::io::Result<usize> {
    let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(1))];
    let mut control = RecvAncillaryBuffer::new(&mut space);
    let slices = &mut [IoSliceMut::new(buffer)];
    let message = recvmsg(from, slices, &mut control, RecvFlags::CMSG_CLOEXEC)?;
    let mut descriptors = vec![];
    for rights in control.drain() {
        if let RecvAncillaryMessage::ScmRights(received) = rights {
            descriptors.extend(received);
        }
    }
    if message.flags.contains(ReturnFlags::CTRUNC) || !descriptors.iter().all(is_harmless) {
        return Ok(0);
    }

    let bytes = &buffer[..message.bytes];
    let rights: Vec<_> = descriptors.iter().map(AsFd::as_fd).collect();
    let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(1))];
    let mut control = SendAncillaryBuffer::new(&mut space);
    if !rights.is_empty() && !control.push(SendAncillaryMessage::ScmRights(&rights)) {
        return Ok(0);
    }
    let send = || {
        sendmsg(
            to,
            &[IoSlice::new(bytes)],
            &mut control,
            SendFlags::NOSIGNAL,
        )
    };
    let sent = rustix::io::retry_on_intr(send)?;
    Ok(to.write_all(&bytes[sent..]).map_or(0, |()| bytes.len()))
}

/// Whether closing the descriptor waits for nobody. All namespaces are on one file system.
fn is_harmless(descriptor: &OwnedFd) -> bool {
    let namespaces = || File::open("/proc/self/ns/net").and_then(inode::device);
    let is_namespace = |device| namespaces().is_ok_and(|own| own == device);
    fcntl_getfl(descriptor).is_ok_and(|flags| flags.contains(OFlags::PATH))
        || inode::device(descriptor).is_ok_and(is_namespace)
}

#[cfg(test)]
mod tests {
    use rustix::fs::Mode;

    use super::*;
    use crate::peer::{Peer, dial_descriptor};

    #[tokio::test]
    async fn an_operators_endpoint_is_reachable_when_users_hold_all_relays() {
        let _held = Vec::from_iter((0..u32::MAX).map_while(|number| acquire(number + 2000).ok()));
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("endpoint");
        let _endpoint = tokio::net::UnixListener::bind(&path).unwrap();
        let file = rustix::fs::open(&path, OFlags::PATH, Mode::empty()).unwrap();
        let (ours, _theirs) = tokio::net::UnixStream::pair().unwrap();
        let operator = Peer::identify(&ours, None).unwrap();
        dial_descriptor(file, &operator).await.unwrap();
    }

    #[test]
    fn the_unit_allows_the_threads_of_all_relays() {
        let unit = include_str!("../../systemd/hopmesh-nsm@.service");
        let tasks = unit.lines().find_map(|line| line.strip_prefix("TasksMax="));
        assert!(tasks.unwrap().parse::<usize>().unwrap() > 2 * RELAYS_MAX);
    }
}
