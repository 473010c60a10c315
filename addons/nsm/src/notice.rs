//! The notices for the managers of clients. Only a client's manager makes calls, so it must fetch them.

use std::cell::RefCell;
use std::collections::BTreeMap;

use tokio::sync::watch;
use tokio::time::timeout;

use crate::end::{CloseReason, End};
use crate::limits::{RENEW_INTERVAL, VWIRES_MAX};
use crate::message::{Notice, excerpt};

#[derive(Default)]
pub(crate) struct Notices {
    /// One queue per node ID. If a notice about a closed end is lost, the next renewal reports that end.
    queues: RefCell<BTreeMap<String, watch::Sender<Vec<Notice>>>>,
}

impl Notices {
    /// Queues the notice that an endpoint's end has closed, or with `None` that it needs a refresh.
    pub(crate) fn push(&self, end: &End, closed: Option<&CloseReason>) {
        self.queue(&end.vwire.peer_id).send_modify(|notices| {
            notices.truncate(VWIRES_MAX - 1);
            notices.push(Notice {
                number: end.vwire.number,
                closed: closed.map(|reason| excerpt(reason.text())),
            });
        });
    }

    /// Removes and returns the notices for a node.
    pub(crate) fn take(&self, node: &str) -> Vec<Notice> {
        self.queue(node).send_replace(vec![])
    }

    /// Like [`Self::take`], but waits up to the interval of renewals for a first notice.
    pub(crate) async fn poll(&self, node: &str) -> Vec<Notice> {
        let mut queue = self.queue(node).subscribe();
        drop(timeout(RENEW_INTERVAL, queue.wait_for(|notices| !notices.is_empty())).await);
        self.take(node)
    }

    fn queue(&self, node: &str) -> watch::Sender<Vec<Notice>> {
        self.queues.borrow_mut().entry(node.into()).or_default().clone()
    }
}
