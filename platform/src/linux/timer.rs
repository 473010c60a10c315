//! A timer that wakes its thread once (timerfd_create(2)).
//!
//! Tokio's timer wakes it at each level of its wheel, so twice in a sleep of one second.
//! Wake-ups are most of an idle node's CPU time.

use std::io;
use std::os::fd::OwnedFd;
use std::time::{Duration, Instant};

use rustix::time::{Itimerspec, TimerfdClockId, TimerfdFlags, TimerfdTimerFlags, Timespec};
use rustix::time::{timerfd_create, timerfd_settime};
use tokio::io::Interest;
use tokio::io::unix::AsyncFd;

use super::clock;

/// The timer is late by this time, so that deadlines that are close together share a wake-up.
const SLACK: Duration = Duration::from_micros(500);

/// A timer of the current tokio runtime.
#[derive(Debug)]
pub struct Timer(AsyncFd<OwnedFd>);

impl Timer {
    /// Creates a timer. Fails if the process has no free descriptors.
    pub fn new() -> io::Result<Self> {
        let timer =
            timerfd_create(TimerfdClockId::Monotonic, TimerfdFlags::CLOEXEC | TimerfdFlags::NONBLOCK)?;
        // SAFETY: the `AsyncFd` owns the descriptor from here on.
        #[expect(unsafe_code, reason = "tokio asks that the descriptor stays open while it is registered")]
        Ok(Self(unsafe { AsyncFd::register_with_interest(timer, Interest::READABLE) }?))
    }

    /// Waits until `deadline`. Cancel-safe.
    pub async fn sleep_until(&mut self, deadline: Instant) {
        let wait = deadline.saturating_duration_since(clock::now());
        // Even a deadline in the past must let the other tasks of the runtime run, which tokio's timer ensures.
        if wait.is_zero() || self.sleep(wait + SLACK).await.is_err() {
            tokio::time::sleep_until(deadline.into()).await;
        }
    }

    async fn sleep(&self, time: Duration) -> io::Result<usize> {
        let it_value = time.try_into().map_err(io::Error::other)?;
        // This also discards an expiry that a cancelled call has not read.
        timerfd_settime(
            &self.0,
            TimerfdTimerFlags::empty(),
            &Itimerspec { it_value, it_interval: Timespec::default() },
        )?;
        self.0.async_io(Interest::READABLE, |timer| Ok(rustix::io::read(timer, &mut [0; 8])?)).await
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures_util::FutureExt;

    #[tokio::test]
    async fn a_cancelled_sleep_does_not_end_the_next_one_early() {
        const STEP: Duration = Duration::from_millis(20);
        let mut timer = Timer::new().unwrap();
        let _cancelled = timer.sleep_until(clock::now() + STEP).now_or_never();
        tokio::time::sleep(2 * STEP).await;
        let deadline = clock::now() + STEP;
        timer.sleep_until(deadline).await;
        assert!(clock::now() >= deadline);
        timer.sleep_until(deadline).await;
    }
}
