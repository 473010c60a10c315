//! The cache of grants. It avoids a call to the daemon for each request, and keeps answering while
//! the daemon restarts.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;

use api::GrantsReply;
use tokio::sync::Mutex;
use tonic::{Code, Result};

use crate::Node;
use crate::limits::CACHED_MACHINES_MAX;

/// The replies of [`Node::grants`]. Each is valid until [`Node::changes`] reports the next change.
#[derive(Debug)]
pub struct GrantCache {
    node: Node,
    replies: Replies,
}

impl GrantCache {
    /// An empty cache.
    #[must_use]
    pub fn new(node: Node) -> Self {
        Self {
            node,
            replies: Replies::default(),
        }
    }

    /// The grants and mesh addresses of a machine, by name, address or ID. Empty means this node.
    ///
    /// # Errors
    /// `NOT_FOUND` if the machine is not a member. Another code if the daemon must be asked and
    /// does not answer.
    pub async fn current(&self, machine: &str) -> Result<Rc<GrantsReply>> {
        let version = *self.node.changes().borrow();
        self.replies
            .load(machine, version, self.node.grants(machine))
            .await
    }

    /// Like [`Self::current`], but an outdated reply stays in force while the daemon is down.
    ///
    /// # Errors
    /// `NOT_FOUND` if the machine is not a member. Another code if there is no reply at all.
    pub async fn current_or_last(&self, machine: &str) -> Result<Rc<GrantsReply>> {
        self.current(machine)
            .await
            .or_else(|error| self.replies.last(machine).ok_or(error))
    }
}

/// A version is a value of [`Node::changes`].
#[derive(Debug, Default)]
struct Replies {
    /// The version and the reply, by machine.
    machines: RefCell<BTreeMap<String, (u64, Rc<GrantsReply>)>>,
    /// Held during a call to the daemon, so that many requests after a change cause one call.
    fetching: Mutex<()>,
}

impl Replies {
    /// Awaits `fetch` only if there is no reply of at least this version.
    async fn load(
        &self,
        machine: &str,
        version: u64,
        fetch: impl Future<Output = Result<GrantsReply>>,
    ) -> Result<Rc<GrantsReply>> {
        if let Some(reply) = self.since(machine, version) {
            return Ok(reply);
        }

        // Another caller may fetch the reply while we wait for the lock.
        let _fetching = self.fetching.lock().await;
        if let Some(reply) = self.since(machine, version) {
            return Ok(reply);
        }

        let fetched = fetch.await;
        let mut machines = self.machines.borrow_mut();
        if fetched
            .as_ref()
            .is_err_and(|error| error.code() == Code::NotFound)
        {
            machines.remove(machine);
        }
        let reply = Rc::new(fetched?);

        if machines.len() >= CACHED_MACHINES_MAX && !machines.contains_key(machine) {
            let oldest = machines
                .iter()
                .min_by_key(|(_, (version, _))| *version)
                .map(|(name, _)| name.clone());
            machines.remove(&oldest.unwrap_or_default());
        }
        machines.insert(machine.to_owned(), (version, reply.clone()));
        Ok(reply)
    }

    fn since(&self, machine: &str, oldest: u64) -> Option<Rc<GrantsReply>> {
        let machines = self.machines.borrow();
        machines
            .get(machine)
            .filter(|(version, _)| *version >= oldest)
            .map(|(_, reply)| reply.clone())
    }

    fn last(&self, machine: &str) -> Option<Rc<GrantsReply>> {
        self.since(machine, 0)
    }
}

#[cfg(test)]
mod tests {
    use tonic::Status;

    use super::*;

    async fn reply(address: &str) -> Result<GrantsReply> {
        tokio::task::yield_now().await;
        Ok(GrantsReply {
            addresses: vec![address.into()],
            grants: vec![],
        })
    }

    #[tokio::test]
    async fn a_reply_is_reused_until_the_next_change() {
        let replies = Replies::default();
        replies.load("a", 1, reply("first")).await.unwrap();
        assert_eq!(
            replies
                .load("a", 1, reply("second"))
                .await
                .unwrap()
                .addresses,
            ["first"]
        );
        assert_eq!(
            replies
                .load("a", 2, reply("third"))
                .await
                .unwrap()
                .addresses,
            ["third"]
        );
    }

    #[tokio::test]
    async fn concurrent_requests_share_one_call() {
        let replies = Replies::default();
        let both = tokio::join!(
            replies.load("a", 1, reply("first")),
            replies.load("a", 1, reply("second"))
        );
        assert_eq!(both.0.unwrap(), both.1.unwrap());
    }

    #[tokio::test]
    async fn a_failed_call_keeps_the_last_reply_and_is_repeated() {
        let replies = Replies::default();
        replies.load("a", 1, reply("old")).await.unwrap();
        assert!(
            replies
                .load("a", 2, async { Err(Status::unavailable("")) })
                .await
                .is_err()
        );
        assert_eq!(replies.last("a").unwrap().addresses, ["old"]);
        assert_eq!(
            replies.load("a", 2, reply("new")).await.unwrap().addresses,
            ["new"]
        );
    }

    #[tokio::test]
    async fn a_former_member_loses_its_last_reply() {
        let replies = Replies::default();
        replies.load("a", 1, reply("old")).await.unwrap();
        assert!(
            replies
                .load("a", 2, async { Err(Status::not_found("")) })
                .await
                .is_err()
        );
        assert!(replies.last("a").is_none());
    }

    #[tokio::test]
    async fn the_last_reply_survives_changes_until_the_cache_is_full() {
        let replies = Replies::default();
        replies.load("oldest", 1, reply("")).await.unwrap();
        for number in 2..=CACHED_MACHINES_MAX as u64 {
            replies
                .load(&number.to_string(), number, reply(""))
                .await
                .unwrap();
        }
        assert!(replies.last("oldest").is_some());
        replies.load("newest", u64::MAX, reply("")).await.unwrap();
        assert!(replies.last("oldest").is_none());
    }
}
