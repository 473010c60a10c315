//! The TUN device, through which packets enter and leave the machine's network stack.

use std::num::NonZeroUsize;

pub use crate::network::tun::Tun;

/// Maximum length of an interface name in bytes (IFNAMSIZ without the terminating zero).
pub const NAME_LENGTH_MAX: usize = 15;

/// The number of threads that read and write a TUN interface.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Queues {
    One,
    /// Several, each with its own queue ([`crate::device::Device::another_queue`]). Only Linux has
    /// them. It sends a flow's packets to the queue that last received the flow's other direction.
    /// For such a device, the kernel allocates a queueing discipline for each of 256 queues.
    Several,
}

impl Queues {
    /// The queues for this number of workers.
    #[must_use]
    pub fn for_workers(workers: NonZeroUsize) -> Self {
        if workers.get() > 1 {
            Self::Several
        } else {
            Self::One
        }
    }
}
