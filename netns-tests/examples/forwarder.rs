//! A plain forwarder, the baseline of `netns-tests/bench hop`. `forwarder PORT ADDRESS` sends
//! datagrams from ADDRESS to the most recent other sender, and all others to ADDRESS. It uses the
//! daemon's sockets, batches and loop, but does none of a hop's other work.

use std::error::Error;
use std::net::SocketAddr;

use platform::poll::{Poll, Wake};
use platform::udp::{Family, ReceiveBuffers, SocketId, Udp};

/// Batches taken before the loop sleeps again, as the daemon's worker does.
const BATCHES_MAX: usize = 4;

fn main() -> Result<(), Box<dyn Error>> {
    let mut arguments = std::env::args().skip(1);
    let (Some(port), Some(address)) = (arguments.next(), arguments.next()) else {
        return Err("Usage: forwarder PORT ADDRESS".into());
    };
    let udp = Udp::bind(port.parse()?)?;
    let founder = address.parse()?;
    let wake = Wake::new()?;
    let mut buffers = ReceiveBuffers::new();
    let mut poll = Poll::new(None, &udp, &wake)?;
    println!("forwards to {founder}");
    let mut other = None;
    loop {
        if !poll.wait(None)?.sockets.is_empty() {
            drain(&udp, founder, &mut other, &mut buffers);
        }
    }
}

fn drain(
    udp: &Udp,
    founder: SocketAddr,
    other: &mut Option<SocketAddr>,
    buffers: &mut ReceiveBuffers,
) {
    for _ in 0..BATCHES_MAX {
        // An error only reports the failure of an earlier send.
        let batches = udp
            .receive_batch(SocketId::MAIN, Family::V4, buffers)
            .unwrap_or(0);
        if batches == 0 {
            return;
        }
        for position in 0..batches {
            let segment_batch = buffers.segment_batch(position);
            let to = if segment_batch.remote == founder {
                *other
            } else {
                Some(founder)
            };
            if segment_batch.remote != founder {
                *other = Some(segment_batch.remote);
            }
            if let Some(to) = to {
                let bytes = &buffers.bytes()[segment_batch.range.clone()];
                // Datagrams that do not fit into the socket's buffer are dropped, as at a hop.
                let _lost = udp.send_segments(SocketId::MAIN, to, bytes, segment_batch.stride);
            }
        }
    }
}
