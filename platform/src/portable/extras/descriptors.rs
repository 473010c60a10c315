//! The stream of a control connection. Only virtual wires pass descriptors beside its bytes, and
//! they need Linux.

use std::fmt::Debug;
use std::io;
use std::pin::Pin;
use std::task::{Context, Poll};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

/// An open file or device.
#[cfg(unix)]
pub type Descriptor = std::os::fd::OwnedFd;
/// An open file or device.
#[cfg(windows)]
pub type Descriptor = std::os::windows::io::OwnedHandle;

/// Either end of a named pipe or a unix socket.
pub(crate) trait Pipe: AsyncRead + AsyncWrite + Debug + Send + Sync + Unpin {}

impl<T: AsyncRead + AsyncWrite + Debug + Send + Sync + Unpin> Pipe for T {}

/// Does nothing, because no stream reads descriptors.
#[cfg(unix)]
pub(crate) fn set_accepted<Socket>(_: &Socket, _is_accepted: bool) {}

/// A stream that carries only bytes.
#[derive(Debug)]
pub struct DescriptorStream(Box<dyn Pipe>);

/// The descriptors of one stream.
#[derive(Debug, Clone, Default)]
pub struct Descriptors(());

impl Descriptors {
    /// Closes the descriptor. The daemon rejects a request that names its number.
    pub fn send(&self, _descriptor: Descriptor) -> u64 {
        0
    }

    /// Always `None`.
    #[must_use]
    pub fn take(&self, _number: u64) -> Option<Descriptor> {
        None
    }
}

impl DescriptorStream {
    pub(crate) fn new(stream: impl Pipe + 'static, _received_max: usize) -> Self {
        Self(Box::new(stream))
    }

    /// A handle that stays usable when another layer owns the stream.
    #[must_use]
    pub fn descriptors(&self) -> Descriptors {
        Descriptors(())
    }
}

impl AsyncRead for DescriptorStream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_read(context, buffer)
    }
}

impl AsyncWrite for DescriptorStream {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.0).poll_write(context, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_shutdown(context)
    }
}
