//! The flow-control windows of HTTP/2 (RFC 9113 section 5.2), which the node may have to buffer.

use tokio::sync::{Semaphore, SemaphorePermit};

use crate::proxy::limits::{
    LARGE_WINDOWS_MAX, STREAM_WINDOW_LARGE, STREAM_WINDOW_SMALL, WINDOWS_PER_CONNECTION,
};

static LARGE: Semaphore = Semaphore::const_new(LARGE_WINDOWS_MAX);

/// The windows of one connection. Keep this as long as the connection.
pub(super) struct Windows {
    large: Option<SemaphorePermit<'static>>,
}

impl Windows {
    /// Large windows if any are left.
    pub(super) fn take() -> Self {
        Self {
            large: LARGE.try_acquire().ok(),
        }
    }

    /// In bytes.
    pub(super) fn of_stream(&self) -> u32 {
        match self.large {
            Some(_) => STREAM_WINDOW_LARGE,
            None => STREAM_WINDOW_SMALL,
        }
    }

    /// In bytes.
    pub(super) fn of_connection(&self) -> u32 {
        WINDOWS_PER_CONNECTION * self.of_stream()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_limited_number_of_connections_have_large_windows() {
        let mut open: Vec<Windows> = (0..LARGE_WINDOWS_MAX).map(|_| Windows::take()).collect();
        assert!(open.iter().all(|it| it.of_stream() == STREAM_WINDOW_LARGE));
        assert_eq!(Windows::take().of_stream(), STREAM_WINDOW_SMALL);

        open.pop();
        assert_eq!(Windows::take().of_stream(), STREAM_WINDOW_LARGE);
    }
}
