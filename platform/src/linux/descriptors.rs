//! Passes file descriptors beside the bytes of a unix stream (SCM_RIGHTS, unix(7)).
//!
//! Each descriptor travels with one byte of the next write, as in Go's grpcfd. So it arrives before
//! any message that was written after it, whatever protocol runs on the stream.
//!
//! A descriptor from another user is dangerous: closing a file of its FUSE server, or a socket with
//! `SO_LINGER`, blocks for as long as that user likes. So a server refuses descriptors until it has
//! authorized its client.

use std::collections::{BTreeMap, VecDeque};
use std::io::{self, IoSlice, IoSliceMut};
use std::mem::MaybeUninit;
use std::os::fd::{AsFd, AsRawFd, OwnedFd};
use std::pin::Pin;
use std::sync::{Arc, Mutex, MutexGuard};
use std::task::{Context, Poll, ready};

use nix::libc;
use rustix::net::{RecvAncillaryBuffer, RecvAncillaryMessage, RecvFlags, ReturnFlags};
use rustix::net::{SendAncillaryBuffer, SendAncillaryMessage, SendFlags};
use tokio::io::{AsyncRead, AsyncWrite, Interest, ReadBuf};
use tokio::net::UnixStream;

use crate::sync::lock;

/// An open file, socket or device that can be passed to another process.
pub type Descriptor = OwnedFd;

/// Linux has this option since version 6.16.
const SO_PASSRIGHTS: libc::c_int = 83;

/// Sets whether a unix socket accepts descriptors. The connections of a listener inherit that. An
/// older kernel always accepts them.
#[expect(unsafe_code, reason = "no library has this option yet")]
pub(crate) fn set_accepted(socket: &impl AsFd, is_accepted: bool) {
    let value = libc::c_int::from(is_accepted);
    let length = size_of_val(&value) as libc::socklen_t;
    let socket = socket.as_fd().as_raw_fd();
    // SAFETY: the kernel only reads `length` bytes of `value`, which outlives the call.
    let _may_be_unknown = unsafe {
        let value = (&raw const value).cast();
        libc::setsockopt(socket, libc::SOL_SOCKET, SO_PASSRIGHTS, value, length)
    };
}

/// A unix stream that sends and receives [`Descriptors`].
#[derive(Debug)]
pub struct DescriptorStream {
    stream: UnixStream,
    descriptors: Descriptors,
    received_max: usize,
    /// Whether the other end has written something. It has then decided whether to accept our
    /// descriptors.
    has_answered: bool,
}

/// The descriptors of one stream. Each direction numbers them from 0. They are closed with the
/// stream.
#[derive(Debug, Clone, Default)]
pub struct Descriptors(Arc<Mutex<Queues>>);

#[derive(Debug, Default)]
struct Queues {
    outbound: VecDeque<OwnedFd>,
    sent: u64,
    inbound: BTreeMap<u64, OwnedFd>,
    received: u64,
    is_closed: bool,
}

impl Descriptors {
    /// Sends a descriptor with the next write, and returns its number.
    pub fn send(&self, descriptor: OwnedFd) -> u64 {
        let mut queues = self.lock();
        if !queues.is_closed {
            queues.outbound.push_back(descriptor);
        }
        queues.sent += 1;
        queues.sent - 1
    }

    /// Takes the received descriptor with this number.
    #[must_use]
    pub fn take(&self, number: u64) -> Option<OwnedFd> {
        self.lock().inbound.remove(&number)
    }

    /// Takes the oldest received descriptor that `is_wanted` accepts.
    pub fn take_where(&self, is_wanted: impl Fn(&OwnedFd) -> bool) -> Option<OwnedFd> {
        self.lock()
            .inbound
            .extract_if(.., |_, descriptor| is_wanted(descriptor))
            .next()
            .map(|(_, found)| found)
    }

    fn lock(&self) -> MutexGuard<'_, Queues> {
        lock(&self.0)
    }
}

impl DescriptorStream {
    /// Keeps the latest `received_max` descriptors that were not taken, and closes older ones.
    #[must_use]
    pub fn new(stream: UnixStream, received_max: usize) -> Self {
        set_accepted(&stream, received_max > 0);
        Self {
            stream,
            descriptors: Descriptors::default(),
            received_max,
            has_answered: false,
        }
    }

    /// A handle that stays usable when another layer owns the stream.
    #[must_use]
    pub fn descriptors(&self) -> Descriptors {
        self.descriptors.clone()
    }

    fn receive(&self, buffer: &mut [u8]) -> io::Result<usize> {
        // An older kernel then discards descriptors without asking their file system.
        if self.received_max == 0 {
            return Ok(rustix::io::read(&self.stream, buffer)?);
        }

        let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(1))];
        let mut control = RecvAncillaryBuffer::new(&mut space);
        let message = rustix::net::recvmsg(
            &self.stream,
            &mut [IoSliceMut::new(buffer)],
            &mut control,
            RecvFlags::CMSG_CLOEXEC,
        )?;

        // After a lost descriptor, all later numbers would name the wrong one.
        if message.flags.contains(ReturnFlags::CTRUNC) {
            return Err(io::Error::other(
                "cannot receive a descriptor: raise the limit of open files",
            ));
        }

        for rights in control.drain() {
            let RecvAncillaryMessage::ScmRights(descriptors) = rights else {
                continue;
            };
            let queues = &mut *self.descriptors.lock();
            for descriptor in descriptors {
                queues.inbound.insert(queues.received, descriptor);
                queues.received += 1;
                if queues.inbound.len() > self.received_max {
                    queues.inbound.pop_first();
                }
            }
        }
        Ok(message.bytes)
    }

    fn send(&self, bytes: &[u8]) -> io::Result<usize> {
        let outbound = &mut self.descriptors.lock().outbound;
        let (Some(descriptor), Some(byte)) = (outbound.front(), bytes.get(..1)) else {
            return Ok(rustix::net::send(&self.stream, bytes, SendFlags::NOSIGNAL)?);
        };
        let rights = [descriptor.as_fd()];
        let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(1))];
        let mut control = SendAncillaryBuffer::new(&mut space);
        control.push(SendAncillaryMessage::ScmRights(&rights));
        let sent = rustix::net::sendmsg(
            &self.stream,
            &[IoSlice::new(byte)],
            &mut control,
            SendFlags::NOSIGNAL,
        )?;
        outbound.pop_front();
        Ok(sent)
    }
}

impl AsyncRead for DescriptorStream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        loop {
            ready!(self.stream.poll_read_ready(context))?;
            match self.stream.try_io(Interest::READABLE, || {
                self.receive(buffer.initialize_unfilled())
            }) {
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
                result => {
                    self.has_answered = true;
                    return Poll::Ready(result.map(|length| buffer.advance(length)));
                }
            }
        }
    }
}

impl AsyncWrite for DescriptorStream {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        loop {
            ready!(self.stream.poll_write_ready(context))?;
            match self.stream.try_io(Interest::WRITABLE, || self.send(bytes)) {
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
                // The server may accept our descriptor once it has accepted the connection.
                Err(error)
                    if error.kind() == io::ErrorKind::PermissionDenied && !self.has_answered =>
                {
                    ready!(self.stream.poll_read_ready(context))?;
                    self.has_answered = true;
                }
                result => return Poll::Ready(result),
            }
        }
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(context)
    }
}

impl Drop for DescriptorStream {
    fn drop(&mut self) {
        *self.descriptors.lock() = Queues {
            is_closed: true,
            ..Queues::default()
        };
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::fs::File;
    use tokio::io::{AsyncReadExt, AsyncWriteExt};

    #[tokio::test]
    async fn a_descriptor_waits_until_the_server_has_accepted_its_client() {
        let (near, far) = UnixStream::pair().unwrap();
        set_accepted(&far, false);
        near.writable().await.unwrap();
        let mut client = DescriptorStream::new(near, 0);
        let file = tempfile::tempfile().unwrap();
        client.descriptors().send(file.into());

        let serve = async {
            let mut server = DescriptorStream::new(far, 1);
            server.write_u8(0).await.unwrap();
            server.read_u8().await.unwrap();
            server.descriptors().take(0)
        };
        let (written, received) = tokio::join!(biased; client.write_u8(7), serve);
        assert!(written.is_ok() && received.is_some());
    }

    #[tokio::test]
    async fn descriptors_arrive_by_number_and_only_the_latest_are_kept() {
        let (near, far) = UnixStream::pair().unwrap();
        let mut near = DescriptorStream::new(near, 0);
        let mut far = DescriptorStream::new(far, 2);
        for length in 0..3 {
            let file = tempfile::tempfile().unwrap();
            file.set_len(length).unwrap();
            assert_eq!(near.descriptors().send(file.into()), length);
        }
        near.write_u64(7).await.unwrap();
        assert_eq!(far.read_u64().await.unwrap(), 7);
        let length = |number| {
            far.descriptors()
                .take(number)
                .map(|file| File::from(file).metadata().unwrap().len())
        };
        assert_eq!([0, 2, 1, 1].map(length), [None, Some(2), Some(1), None]);
    }
}
