//! Chooses the size of a connection's buffers, and estimates the memory that they use.

use crate::stack::limits::{
    BUFFER_LENGTH_MAX, BUFFER_LENGTH_MIN, BUFFER_SHARE_DIVISOR, BUFFERS_BUDGET,
    UNUSED_BUFFER_DIVISOR,
};

/// The two ring buffers of a connection. The system provides each of their pages when it is first
/// written.
#[derive(Debug)]
pub(super) struct Usage {
    /// Bytes of each buffer.
    pub(super) length: usize,
    /// Bytes that have passed through each buffer.
    pub(super) received: u64,
    pub(super) sent: u64,
}

impl Usage {
    /// The buffers for a new connection, if the others have this [`Usage::cost`] together.
    pub(super) fn for_new(others: usize) -> Self {
        let share = BUFFERS_BUDGET.saturating_sub(others) / BUFFER_SHARE_DIVISOR;
        Self {
            length: 1 << share.clamp(BUFFER_LENGTH_MIN, BUFFER_LENGTH_MAX).ilog2(),
            received: 0,
            sent: 0,
        }
    }

    /// The bytes that count against the budget.
    pub(super) fn cost(&self) -> usize {
        let used = [self.received, self.sent].map(|passed| passed.min(self.length as u64) as usize);
        used.iter()
            .map(|used| used + (self.length - used) / UNUSED_BUFFER_DIVISOR)
            .sum()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::stack::limits::CONNECTIONS_MAX;

    /// The buffer lengths of connections that open one after the other, and each pass this many
    /// bytes both ways.
    fn lengths(count: usize, passed: u64) -> Vec<usize> {
        let mut cost = 0;
        let open = |_| {
            let usage = Usage {
                received: passed,
                sent: passed,
                ..Usage::for_new(cost)
            };
            cost += usage.cost();
            usage.length
        };
        (0..count).map(open).collect()
    }

    #[test]
    fn idle_connections_leave_large_buffers_and_busy_ones_stay_within_a_bound() {
        assert!(lengths(70, 1000)[69] >= BUFFER_LENGTH_MAX / 2);
        assert!(2 * lengths(1000, u64::MAX).iter().sum::<usize>() < 70 << 20);
        assert!(2 * lengths(CONNECTIONS_MAX, 0).iter().sum::<usize>() < 200 << 20);
    }
}
