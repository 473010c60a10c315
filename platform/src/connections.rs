//! Limits the connections of a server so that idle ones never block a new one.
//!
//! A server accepts every connection at once and adds it here. If one caller has too many
//! connections, or all callers together do, an open connection is closed in favour of the new one.
//! A caller with many connections can therefore harm only itself.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

use tokio::task::AbortHandle;

/// Open connections, the oldest first. `K` identifies a caller.
#[derive(Debug)]
pub struct Connections<K> {
    open: Vec<Open<K>>,
    per_caller_max: usize,
    all_max: usize,
}

#[derive(Debug)]
struct Open<K> {
    caller: K,
    task: AbortHandle,
    calls: Calls,
}

impl<K: Copy + PartialEq> Connections<K> {
    /// Allows this many connections for each caller, and this many in total. Both must be at
    /// least 1.
    #[must_use]
    pub fn new(per_caller_max: usize, all_max: usize) -> Self {
        Self {
            open: vec![],
            per_caller_max,
            all_max,
        }
    }

    /// Adds a connection that `task` serves and on which `calls` are answered. Closes another
    /// connection if a limit is reached.
    pub fn add(&mut self, caller: K, task: AbortHandle, calls: Calls) {
        self.open.retain(|open| !open.task.is_finished());
        let crowded = if self.count(caller) >= self.per_caller_max {
            Some(caller)
        } else if self.open.len() >= self.all_max {
            self.open
                .iter()
                .map(|open| open.caller)
                .max_by_key(|caller| self.count(*caller))
        } else {
            None
        };
        if let Some(crowded) = crowded {
            self.close_one(crowded);
        }
        self.open.push(Open {
            caller,
            task,
            calls,
        });
    }

    /// The caller's limit, if it has reached that and none of its connections is idle.
    #[must_use]
    pub fn busy_at_limit(&self, caller: K) -> Option<usize> {
        let is_busy = |open: &&Open<K>| open.caller == caller && open.calls.0.load(Relaxed) > 0;
        let busy = self.open.iter().filter(is_busy).count();
        (busy >= self.per_caller_max).then_some(self.per_caller_max)
    }

    fn count(&self, caller: K) -> usize {
        self.open
            .iter()
            .filter(|open| open.caller == caller)
            .count()
    }

    /// Closes the oldest idle connection of a caller, or its oldest connection if none is idle.
    fn close_one(&mut self, caller: K) {
        let is_idle = |open: &Open<K>| open.caller == caller && open.calls.0.load(Relaxed) == 0;
        let place = self.open.iter().position(is_idle);
        if let Some(place) =
            place.or_else(|| self.open.iter().position(|open| open.caller == caller))
        {
            self.open.remove(place).task.abort();
        }
    }
}

/// Counts the calls that are being answered on a connection. It is idle if there are none.
#[derive(Debug, Clone, Default)]
pub struct Calls(Arc<AtomicUsize>);

impl Calls {
    /// Counts a call until the returned value is dropped.
    #[must_use]
    pub fn begin(&self) -> Call {
        self.0.fetch_add(1, Relaxed);
        Call(self.clone())
    }
}

/// A call that is being answered.
#[derive(Debug)]
pub struct Call(Calls);

impl Drop for Call {
    fn drop(&mut self) {
        self.0.0.fetch_sub(1, Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::task::JoinHandle;

    /// A server's connections, numbered in the order of their arrival.
    struct Server {
        connections: Connections<char>,
        served: Vec<(JoinHandle<()>, Calls)>,
    }

    impl Server {
        fn accept(&mut self, callers: &str) {
            for caller in callers.chars() {
                let task = tokio::spawn(std::future::pending());
                let calls = Calls::default();
                self.connections
                    .add(caller, task.abort_handle(), calls.clone());
                self.served.push((task, calls));
            }
        }

        async fn closed(&self) -> Vec<usize> {
            // An aborted task ends only when the runtime polls it again.
            tokio::task::yield_now().await;
            (0..self.served.len())
                .filter(|number| self.served[*number].0.is_finished())
                .collect()
        }
    }

    fn server() -> Server {
        Server {
            connections: Connections::new(3, 6),
            served: vec![],
        }
    }

    #[tokio::test]
    async fn a_caller_over_its_limit_loses_its_oldest_idle_connection() {
        let mut server = server();
        server.accept("abaa");
        assert!(server.closed().await.is_empty());
        let call = server.served[0].1.begin();
        server.accept("a");
        assert_eq!(
            server.closed().await,
            [2],
            "only the caller's oldest idle connection may be closed"
        );
        drop(call);
        server.accept("a");
        assert_eq!(server.closed().await, [0, 2]);
        assert_eq!(server.connections.busy_at_limit('a'), None);
        let calls: Vec<_> = server
            .served
            .iter()
            .map(|(_, calls)| calls.begin())
            .collect();
        assert_eq!(server.connections.busy_at_limit('a'), Some(3));
        assert_eq!(server.connections.busy_at_limit('b'), None);
        server.accept("a");
        assert_eq!(
            server.closed().await,
            [0, 2, 3],
            "the oldest connection must be closed if all are busy"
        );
        drop(calls);
    }

    #[tokio::test]
    async fn a_full_server_closes_a_connection_of_the_caller_with_the_most() {
        let mut server = server();
        server.accept("baaacd");
        assert!(server.closed().await.is_empty());
        server.accept("e");
        assert_eq!(server.closed().await, [1]);
        server.served[0].0.abort();
        server.closed().await;
        server.accept("f");
        assert_eq!(
            server.closed().await,
            [0, 1],
            "a finished connection must not count"
        );
    }
}
