//! Listeners, streams and UDP sockets. Each closes when Python and its operations no longer refer
//! to it.

use std::future::poll_fn;
use std::io;
use std::pin::Pin;
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll, Waker, ready};

use pyo3::prelude::*;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use crate::fork::OfProcess;
use crate::node::{identity, pair, parse_ip};
use crate::operation::{Operation, lock};

/// Bytes that one call reads. Every datagram fits.
const READ_LENGTH_MAX: usize = 64 << 10;

#[pyclass(frozen, module = "hopmesh._native")]
pub(crate) struct Listener(OfProcess<Arc<hopmesh::Listener>>);

impl Listener {
    pub(crate) fn new(listener: hopmesh::Listener) -> Self {
        Self(OfProcess::new(Arc::new(listener)))
    }
}

#[pymethods]
impl Listener {
    fn port(&self) -> u16 {
        self.0.port()
    }

    fn accept(&self) -> Operation {
        let listener = self.0.clone();
        Operation::new(async move {
            let (stream, caller) = listener.accept().await?;
            Ok((Stream::new(stream), identity(caller)))
        })
    }
}

#[pyclass(frozen, module = "hopmesh._native")]
pub(crate) struct Stream(OfProcess<Arc<Mutex<hopmesh::TcpStream>>>);

impl Stream {
    pub(crate) fn new(stream: hopmesh::TcpStream) -> Self {
        Self(OfProcess::new(Arc::new(Mutex::new(stream))))
    }

    fn operation<T>(
        &self,
        poll: impl Fn(Pin<&mut hopmesh::TcpStream>, &mut Context<'_>) -> Poll<io::Result<T>>
        + Send
        + 'static,
    ) -> Operation
    where
        T: for<'py> IntoPyObject<'py> + 'static,
    {
        let stream = self.0.clone();
        Operation::new(poll_fn(move |cx| {
            poll(Pin::new(&mut *lock(&stream)), cx).map_err(hopmesh::Error::Io)
        }))
    }
}

#[pymethods]
impl Stream {
    fn peer_address(&self) -> (String, u16) {
        pair(lock(&self.0).peer_addr())
    }

    fn local_address(&self) -> (String, u16) {
        pair(lock(&self.0).local_addr())
    }

    /// The result is empty at the end of the stream.
    fn read(&self) -> Operation {
        self.operation(|stream, cx| {
            let mut buffer = Box::new_uninit_slice(READ_LENGTH_MAX);
            let mut buffer = ReadBuf::uninit(&mut buffer);
            ready!(stream.poll_read(cx, &mut buffer))?;
            Poll::Ready(Ok(buffer.filled().to_vec()))
        })
    }

    /// The result is the number of bytes that were written.
    fn write(&self, data: &[u8]) -> Operation {
        let data = data.to_vec();
        self.operation(move |stream, cx| stream.poll_write(cx, &data))
    }

    /// Writes as much as fits now, which may be nothing. No `write` may be pending.
    fn try_write(&self, data: &[u8]) -> io::Result<usize> {
        match Pin::new(&mut *lock(&self.0))
            .poll_write(&mut Context::from_waker(Waker::noop()), data)
        {
            Poll::Ready(written) => written,
            Poll::Pending => Ok(0),
        }
    }

    fn write_eof(&self) -> Operation {
        self.operation(|stream, cx| stream.poll_shutdown(cx))
    }

    fn reset(&self) {
        lock(&self.0).reset();
    }
}

#[pyclass(frozen, module = "hopmesh._native")]
pub(crate) struct UdpSocket(OfProcess<Arc<hopmesh::UdpSocket>>);

impl UdpSocket {
    pub(crate) fn new(socket: hopmesh::UdpSocket) -> Self {
        Self(OfProcess::new(Arc::new(socket)))
    }
}

#[pymethods]
impl UdpSocket {
    fn port(&self) -> u16 {
        self.0.port()
    }

    fn send_to(&self, datagram: &[u8], ip: &str, port: u16) -> Operation {
        let socket = self.0.clone();
        let datagram = datagram.to_vec();
        let ip = parse_ip(ip);
        Operation::new(async move { Ok(socket.send_to(&datagram, (ip?, port).into()).await?) })
    }

    fn recv_from(&self) -> Operation {
        let socket = self.0.clone();
        Operation::new(async move {
            let mut datagram = vec![0; READ_LENGTH_MAX];
            let (length, from) = socket.recv_from(&mut datagram).await?;
            datagram.truncate(length);
            Ok((datagram, pair(from)))
        })
    }
}
