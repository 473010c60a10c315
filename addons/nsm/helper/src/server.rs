//! Answers requests. The permissions of the socket decide who may send them.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::os::fd::OwnedFd;
use std::rc::{Rc, Weak};

use anyhow::{Context, Result};
use api::DescriptorStream;
use futures_util::{TryStreamExt, stream};
use tokio::net::{UnixListener, UnixStream};
use tokio::sync::Mutex;
use tokio::time::timeout;

use crate::limits::{REQUESTS_MAX, TIMEOUT};
use crate::{Cleanup, Request, device, receive, send};

/// The queue of each user who has requests in progress.
#[derive(Default)]
struct Queues(RefCell<BTreeMap<u32, Weak<Mutex<()>>>>);

/// Answers one request of each user at a time. The content of a namespace can make its owner's
/// requests slow, so other users do not wait for them.
///
/// # Errors
/// If the listener fails.
pub async fn serve(listener: UnixListener) -> Result<()> {
    let queues = &Queues::default();
    let callers = stream::poll_fn(|context| listener.poll_accept(context).map(Some));
    let serve_caller = |(stream, _)| async move {
        // A device that its caller does not receive is deleted with the stream.
        let _caller_is_gone = timeout(TIMEOUT, answer(stream, queues)).await;
        Ok(())
    };
    Ok(callers
        .try_for_each_concurrent(REQUESTS_MAX, serve_caller)
        .await?)
}

async fn answer(stream: UnixStream, queues: &Queues) -> Result<()> {
    let mut stream = DescriptorStream::new(stream, 1);
    let (result, device) = match perform(&mut stream, queues).await {
        Ok(device) => (Ok(()), device),
        Err(error) => (Err(format!("{error:#}")), None),
    };
    send(&mut stream, &result, device).await
}

async fn perform(stream: &mut DescriptorStream, queues: &Queues) -> Result<Option<OwnedFd>> {
    let (request, namespace) = receive::<Option<Request>>(stream)
        .await
        .context("the plan is not valid")?;
    let namespace = namespace.context("the request has no namespace")?;
    // Older managers send `null`, which names no user.
    match request.unwrap_or(Request::RemoveRules(Cleanup { uid: 0 })) {
        Request::Create(plan) => queues
            .run(plan.uid, device::create(&namespace, &plan))
            .await
            .map(Some),
        Request::RemoveRules(Cleanup { uid }) => queues
            .run(uid, device::remove_rules(&namespace, uid))
            .await
            .map(|()| None),
    }
}

impl Queues {
    async fn run<T>(&self, uid: u32, work: impl Future<Output = T>) -> T {
        let queue = self.of(uid);
        let _turn = queue.lock().await;
        work.await
    }

    fn of(&self, uid: u32) -> Rc<Mutex<()>> {
        let mut queues = self.0.borrow_mut();
        queues.retain(|_, queue| queue.strong_count() > 0);
        let queue = queues.get(&uid).and_then(Weak::upgrade).unwrap_or_default();
        queues.insert(uid, Rc::downgrade(&queue));
        queue
    }
}

#[cfg(test)]
mod tests {
    use std::fs::File;
    use std::io::ErrorKind;
    use std::path::Path;

    use futures_util::FutureExt;
    use serde_json::{Value, json};

    use super::*;
    use crate::Plan;
    use crate::limits::MESSAGE_MAX;

    async fn with_helper(test: impl AsyncFnOnce(&Path)) {
        let directory = tempfile::tempdir().unwrap();
        let socket = crate::socket(Some(directory.path()));
        let listener = UnixListener::bind(&socket).unwrap();
        tokio::select! {
            failure = serve(listener) => panic!("{failure:?}"),
            () = test(&socket) => {}
        }
    }

    async fn refusal(socket: &Path, request: &Value, file: Option<&str>) -> String {
        let mut stream = DescriptorStream::new(UnixStream::connect(socket).await.unwrap(), 1);
        send(
            &mut stream,
            request,
            file.map(|path| File::open(path).unwrap().into()),
        )
        .await
        .unwrap();
        let (result, device) = receive::<Result<(), String>>(&mut stream).await.unwrap();
        assert!(device.is_none());
        result.unwrap_err()
    }

    #[tokio::test]
    async fn a_malformed_request_is_refused_with_its_reason() {
        let own = Some("/proc/self/ns/net");
        let plan = |key: &str, value: Value| {
            let mut plan = json!(Plan {
                name: "w".into(),
                uid: u32::MAX,
                ..Plan::default()
            });
            plan[key] = value;
            plan
        };
        with_helper(async |socket| {
            for (request, file, reason) in [
                (plan("command", json!("sh")), own, "not valid"),
                (plan("uid", json!(-1)), own, "not valid"),
                (plan("uid", json!(1_u64 << 32)), own, "not valid"),
                (plan("addresses", json!(["10.0.0.1/33"])), own, "not valid"),
                (json!({}), own, "not valid"),
                (plan("name", json!("all")), own, "reserved"),
                (plan("mtu", json!(1280)), None, "no namespace"),
                (
                    plan("mtu", json!(1280)),
                    Some("/dev/null"),
                    "not a network namespace",
                ),
                (Value::Null, Some("/dev/null"), "not a network namespace"),
            ] {
                let error = refusal(socket, &request, file).await;
                assert!(error.contains(reason), "{request}: {error}");
            }
        })
        .await;
    }

    #[tokio::test]
    async fn an_oversized_message_is_not_read_to_its_end() {
        let [mut near, mut far] =
            <[_; 2]>::from(UnixStream::pair().unwrap()).map(|end| DescriptorStream::new(end, 1));
        let text = "x".repeat(MESSAGE_MAX as usize);
        let (_, received) = tokio::join!(send(&mut near, &text, None), receive::<String>(&mut far));
        assert!(received.is_err());
    }

    #[tokio::test]
    async fn a_silent_caller_delays_no_other() {
        with_helper(async |socket| {
            let silent = std::os::unix::net::UnixStream::connect(socket).unwrap();
            refusal(socket, &Value::Null, None).await;
            let unread = rustix::net::recv(&silent, &mut [0], rustix::net::RecvFlags::DONTWAIT);
            assert_eq!(unread.unwrap_err().kind(), ErrorKind::WouldBlock);
        })
        .await;
    }

    #[test]
    fn a_stalled_request_delays_only_its_own_user() {
        let queues = Queues::default();
        let mut stalled = Box::pin(queues.run(1, std::future::pending::<()>()));
        assert!(stalled.as_mut().now_or_never().is_none());
        assert_eq!(
            [1, 2].map(|uid| queues.run(uid, async {}).now_or_never()),
            [None, Some(())]
        );
        drop(stalled);
        assert!(queues.run(1, async {}).now_or_never().is_some());
        assert_eq!(queues.0.borrow().len(), 1);
    }
}
