//! Tells the Node that an idle path carries packets again, so that it need not poll the counters.

use crate::tables::{PeerShared, Tables};
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, OnceLock};

/// The alarm that all peers share.
#[derive(Debug, Default)]
pub struct TrafficAlarm {
    /// Cleared by the Node.
    is_raised: AtomicBool,
    /// Cleared by the worker that wakes the Node.
    needs_wake: AtomicBool,
}

impl TrafficAlarm {
    /// Whether a watched peer has had a packet since the last call.
    pub fn take(&self) -> bool {
        take(&self.is_raised)
    }
}

/// Whether the next packet of one peer raises the alarm.
#[derive(Debug, Default)]
pub struct TrafficWatch {
    is_armed: AtomicBool,
    alarm: OnceLock<Arc<TrafficAlarm>>,
}

impl TrafficWatch {
    /// Lets the next packet raise the alarm. One that is counted at this very moment may fail to;
    /// the Node then notices it at its next review.
    pub fn arm(&self, alarm: &Arc<TrafficAlarm>) {
        self.alarm.get_or_init(|| alarm.clone());
        self.is_armed.store(true, Relaxed);
    }

    pub fn is_armed(&self) -> bool {
        self.is_armed.load(Relaxed)
    }

    #[inline]
    fn note_packet(&self) {
        if self.is_armed() {
            self.raise();
        }
    }

    #[cold]
    fn raise(&self) {
        self.is_armed.store(false, Relaxed);
        if let Some(alarm) = self.alarm.get() {
            alarm.is_raised.store(true, Relaxed);
            alarm.needs_wake.store(true, Relaxed);
        }
    }
}

impl PeerShared {
    /// Counts inner packets to the peer.
    #[inline]
    pub(crate) fn count_sent(&self, packets: u64, bytes: u64) {
        self.tx_bytes.fetch_add(bytes, Relaxed);
        self.tx_packets.fetch_add(packets, Relaxed);
        self.watch.note_packet();
    }

    /// Counts an inner packet from the peer.
    #[inline]
    pub(crate) fn count_received(&self, bytes: usize) {
        self.rx_bytes.fetch_add(bytes as u64, Relaxed);
        self.rx_packets.fetch_add(1, Relaxed);
        self.watch.note_packet();
    }
}

impl Tables {
    /// Whether the Node must be polled, because an idle path carries packets again. Call it after
    /// each batch of packets. Only one caller gets `true`.
    #[must_use]
    #[inline]
    pub fn take_traffic_alarm(&self) -> bool {
        take(&self.traffic_alarm.needs_wake)
    }
}

/// Clears a flag, and returns whether it was set. Reading first keeps its cache line shared.
#[inline]
fn take(flag: &AtomicBool) -> bool {
    flag.load(Relaxed) && flag.swap(false, Relaxed)
}
