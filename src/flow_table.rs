//! The flows of one UDP socket. Each has a task of its own, and a queue of datagrams for it.

use std::collections::BTreeMap;
use std::ops::RangeBounds;

use tokio::sync::mpsc;
use tokio::task::{AbortHandle, JoinSet, yield_now};
use tokio::time::Instant;

/// UDP flows by their `Key`, each with the caller's `State`.
///
/// The caller limits their number. Dropping the table ends all of them.
pub struct FlowTable<Key, State, Datagram> {
    flows: BTreeMap<Key, Flow<State, Datagram>>,
    tasks: JoinSet<()>,
    /// Most datagrams that wait for one flow.
    waiting_max: usize,
}

struct Flow<State, Datagram> {
    state: State,
    queue: mpsc::Sender<Datagram>,
    task: AbortHandle,
    used: Instant,
}

impl<State, Datagram> Drop for Flow<State, Datagram> {
    fn drop(&mut self) {
        self.task.abort();
    }
}

impl<Key: Ord + Clone, State, Datagram> FlowTable<Key, State, Datagram> {
    /// An empty table, in which at most `waiting_max` datagrams wait for each flow.
    #[must_use]
    pub fn new(waiting_max: usize) -> Self {
        Self {
            flows: BTreeMap::new(),
            tasks: JoinSet::new(),
            waiting_max,
        }
    }

    /// The number of flows.
    #[must_use]
    pub fn count(&self) -> usize {
        self.flows.len()
    }

    /// The state of a flow, unless it has ended.
    pub fn state_mut(&mut self, key: &Key) -> Option<&mut State> {
        if self.flows.get(key)?.queue.is_closed() {
            self.end(key);
        }
        self.flows.get_mut(key).map(|flow| &mut flow.state)
    }

    /// Starts a flow, which lasts until the future of `serve` ends. It replaces one with that key.
    pub fn start<F>(
        &mut self,
        key: Key,
        state: State,
        serve: impl FnOnce(mpsc::Receiver<Datagram>) -> F,
    ) where
        F: Future<Output = ()> + Send + 'static,
    {
        let (queue, datagrams) = mpsc::channel(self.waiting_max);
        let flow = Flow {
            state,
            queue,
            task: self.tasks.spawn(serve(datagrams)),
            used: Instant::now(),
        };
        self.flows.insert(key, flow);
    }

    /// Passes a datagram to its flow. Drops it if there is no such flow, or if its queue is full.
    pub async fn send(&mut self, key: &Key, datagram: Datagram) {
        let Some(flow) = self.flows.get_mut(key) else {
            return;
        };
        flow.used = Instant::now();
        let _is_queued = flow.queue.try_send(datagram).is_ok();

        if flow.queue.capacity() == 0 {
            // The flow's task runs on this thread, and must get its turn before the rest of a
            // burst is lost.
            yield_now().await;
        }
    }

    /// Ends a flow. Its state is dropped at once, even if the task ends later.
    pub fn end(&mut self, key: &Key) {
        self.flows.remove(key);
    }

    /// Ends the least recently used flow among `keys`. Returns `false` if there is none.
    pub fn end_oldest(&mut self, keys: impl RangeBounds<Key>) -> bool {
        let oldest = self.flows.range(keys).min_by_key(|(_, flow)| flow.used);
        let Some(key) = oldest.map(|(key, _)| key.clone()) else {
            return false;
        };
        self.end(&key);
        true
    }

    /// Waits until a flow ends by itself, and removes it. This is cancel safe.
    pub async fn remove_ended(&mut self) {
        let Some(ended) = self.tasks.join_next_with_id().await else {
            return std::future::pending().await;
        };
        let id = match ended {
            Ok((id, ())) => id,
            // We have removed that flow already.
            Err(error) if error.is_cancelled() => return,
            Err(error) => error.id(),
        };
        self.flows.retain(|_, flow| flow.task.id() != id);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    async fn until_a_zero(mut datagrams: mpsc::Receiver<u8>) {
        while datagrams.recv().await.is_some_and(|byte| byte != 0) {}
    }

    #[tokio::test]
    async fn a_flow_is_removed_when_its_task_ends() {
        let mut table = FlowTable::new(4);
        table.start('a', (), until_a_zero);
        table.start('b', (), until_a_zero);

        table.send(&'a', 0).await;
        table.remove_ended().await;

        assert_eq!(table.count(), 1);
        assert!(table.state_mut(&'b').is_some());
    }

    #[tokio::test]
    async fn only_the_least_recently_used_flow_in_the_range_makes_room() {
        let mut table = FlowTable::new(4);
        for key in ['a', 'b', 'c'] {
            table.start(key, (), until_a_zero);
        }
        // The clock may not have advanced since `c` was started.
        let started = Instant::now();
        while Instant::now() == started {}
        table.send(&'b', 1).await;

        assert!(table.end_oldest('b'..));
        assert!(!table.end_oldest('c'..));
        assert_eq!(table.count(), 2);
    }
}
