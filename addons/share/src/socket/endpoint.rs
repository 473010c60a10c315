//! The socket as quinn sees it. quinn's task receives all datagrams, also those that are not QUIC.

use std::io::{self, IoSliceMut};
use std::net::{Ipv6Addr, SocketAddr};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use quinn::udp::{RecvMeta, Transmit};
use tokio::io::ReadBuf;

use super::{OWNER, Socket, canonical, is_alias};
use crate::message::{Kind, Message, to_ipv6};

impl quinn::AsyncUdpSocket for Socket {
    fn create_io_poller(self: Arc<Self>) -> Pin<Box<dyn quinn::UdpPoller>> {
        Box::pin(AlwaysWritable)
    }

    fn try_send(&self, transmit: &Transmit<'_>) -> io::Result<()> {
        self.send(transmit.destination, transmit.contents);
        Ok(())
    }

    fn poll_recv(
        &self,
        context: &mut Context<'_>,
        buffers: &mut [IoSliceMut<'_>],
        metas: &mut [RecvMeta],
    ) -> Poll<io::Result<usize>> {
        let mut buffer = ReadBuf::new(&mut buffers[0]);
        let from = ready!(self.poll_any(context, &mut buffer))?;
        let quic_part = from.and_then(|from| self.demultiplex(from, buffer.filled()));
        // quinn skips an empty datagram but counts it as work, so a flood cannot starve other
        // tasks.
        let (from, len) = quic_part.map_or((OWNER, 0), |(from, quic)| (from, quic.len()));
        let start = buffer.filled().len() - len;
        buffer.filled_mut().copy_within(start.., 0);
        let addr = (to_ipv6(from.ip()), from.port()).into();
        metas[0] = RecvMeta {
            addr,
            len,
            stride: len,
            ecn: None,
            dst_ip: None,
        };
        Poll::Ready(Ok(1))
    }

    /// The address is always IPv6, because quinn would otherwise reject the aliases.
    fn local_addr(&self) -> io::Result<SocketAddr> {
        Ok((Ipv6Addr::UNSPECIFIED, self.local.port()).into())
    }
}

impl Socket {
    /// Receives a datagram from any socket. It has no source if it pretends to be from an alias.
    fn poll_any(
        &self,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<Option<SocketAddr>>> {
        let mut paths = self.paths();
        paths.reads_spares_first ^= true;
        for is_spare in [paths.reads_spares_first, !paths.reads_spares_first] {
            if is_spare && let Poll::Ready((alias, datagram)) = paths.spares.poll_recv(context) {
                buffer.put_slice(&datagram[..datagram.len().min(buffer.remaining())]);
                return Poll::Ready(Ok(Some(alias)));
            }
            if !is_spare && let Poll::Ready(from) = self.udp.poll_recv_from(context, buffer) {
                return Poll::Ready(
                    from.map(|from| Some(canonical(from)).filter(|&from| !is_alias(from))),
                );
            }
        }
        Poll::Pending
    }

    /// Returns the source and the QUIC part of a datagram, or queues the datagram for another task.
    fn demultiplex<'d>(
        &self,
        mut from: SocketAddr,
        mut datagram: &'d [u8],
    ) -> Option<(SocketAddr, &'d [u8])> {
        if let Some((
            header @ Message {
                kind: Kind::Deliver,
                ..
            },
            payload,
        )) = Message::decode(datagram)
        {
            if self.paths().gateways.contains(&from) {
                self.add_relayed(from, header);
            }
            from = self.alias(from, header.id, header.address);
            datagram = payload;
            self.paths().relayed.get(&from)?;
        }
        if let Some((message, payload)) = Message::decode(datagram) {
            let _no_reader = self
                .messages
                .send((from, message, Bytes::copy_from_slice(payload)));
            return None;
        }
        if let (SocketAddr::V4(from), true) = (from, dht::is_krpc(datagram)) {
            self.krpc
                .try_reserve()
                .ok()?
                .send((from, datagram.to_vec()));
            return None;
        }
        Some((
            if self.paths().owner.is_some() {
                OWNER
            } else {
                from
            },
            datagram,
        ))
    }
}

#[derive(Debug)]
struct AlwaysWritable;

impl quinn::UdpPoller for AlwaysWritable {
    fn poll_writable(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }
}
