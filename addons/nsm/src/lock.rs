//! Lets only one task at a time change the end with a given key.

use std::cell::RefCell;
use std::collections::BTreeMap;

use tokio::sync::watch;

use crate::end::{End, Key, Owner};

/// Dropping a sender wakes the tasks that wait for its key.
#[derive(Default)]
pub(crate) struct Locks(RefCell<BTreeMap<Key, watch::Sender<()>>>);

/// The exclusive right to change the end with one key.
pub(crate) struct Lock<'a> {
    locks: &'a Locks,
    key: Key,
}

impl Drop for Lock<'_> {
    fn drop(&mut self) {
        self.locks.0.borrow_mut().remove(&self.key);
    }
}

impl Locks {
    pub(crate) async fn lock(&self, key: &Key) -> Lock<'_> {
        loop {
            let Some(mut holder) = self.0.borrow().get(key).map(watch::Sender::subscribe) else {
                break;
            };
            let _released = holder.changed().await;
        }
        self.0
            .borrow_mut()
            .insert(key.clone(), watch::Sender::new(()));
        Lock {
            locks: self,
            key: key.clone(),
        }
    }

    /// Returns `None` if the end has another owner by then: the request of a restarted program may
    /// hold the lock.
    pub(crate) async fn lock_if_owned(&self, end: &End, owner: Owner) -> Option<Lock<'_>> {
        let lock = self.lock(&end.key).await;
        (end.owner() == owner).then_some(lock)
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;

    use super::*;
    use crate::message::EndState;

    #[test]
    fn an_exited_owner_loses_its_end_to_a_request_that_holds_the_lock() {
        let permit = sdk::Quota::new(1).acquire(0_u32).unwrap();
        let end = End::new(Default::default(), EndState::default(), permit);
        let locks = Locks::default();
        let request = locks.lock(&end.key).now_or_never().unwrap();
        let mut cleanup = Box::pin(locks.lock_if_owned(&end, end.owner()));
        assert!(cleanup.as_mut().now_or_never().is_none());
        end.state.borrow_mut().owner.pid = Some(42);
        drop(request);
        assert!(cleanup.now_or_never().unwrap().is_none());
        assert!(
            locks
                .lock_if_owned(&end, end.owner())
                .now_or_never()
                .unwrap()
                .is_some()
        );
    }
}
