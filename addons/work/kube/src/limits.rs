//! Limits and deadlines.

use std::time::Duration;

/// Open connections. Each watch, log and command needs one.
pub(crate) const CONNECTIONS_MAX: usize = 128;
/// Open connections of one pod. A program that watches every kind needs about 30.
pub(crate) const POD_CONNECTIONS_MAX: usize = 48;
/// Time between two connections of one pod, and between two of its requests. The agent's work is
/// outside the offer.
pub(crate) const POD_PAUSE: Duration = Duration::from_millis(20);
/// Bytes in the head of a request, which includes the command line of `kubectl exec`.
pub(crate) const HEAD_MAX: usize = 64 << 10;
/// Bytes in a request body or WebSocket message. No manifest is larger.
pub(crate) const BODY_MAX: usize = 1 << 20;
/// Time for a local client to send the head of a request, or to close a finished WebSocket.
pub(crate) const CLIENT_TIMEOUT: Duration = Duration::from_secs(10);
/// Time until the head of a response. kubectl itself would wait for ever.
pub(crate) const REQUEST_TIMEOUT: Duration = Duration::from_secs(60);
/// Changes by which a watch may lag: a few for each replica of a large workload. A client that lags
/// further must list again.
pub(crate) const HISTORY_MAX: usize = 1024;
/// Field managers of one object. The manifest holds a configuration for each.
pub(crate) const MANAGERS_MAX: usize = 8;
/// Nesting of a stored object. Other machines must be able to parse it, and `serde_json` stops
/// at 128.
pub(crate) const DEPTH_MAX: usize = 32;
/// Bytes in the name of an object, as in Kubernetes. The agent allows less for most kinds.
pub(crate) const NAME_MAX: usize = 253;
/// Problems or warnings in one reply. Each warning is a header.
pub(crate) const PROBLEMS_MAX: usize = 50;
/// Earlier templates of a workload, as by default in Kubernetes.
pub(crate) const REVISIONS_MAX: usize = 10;
/// Bytes of those templates. Every host stores them with the manifest.
pub(crate) const REVISIONS_BYTES_MAX: usize = 256 << 10;
/// Bytes of the copies of one template in its pods. That allows 2 KiB for each of 1,000 replicas.
pub(crate) const POD_TEMPLATES_BYTES_MAX: usize = 2 << 20;
/// Seconds without progress after which a rollout counts as failed, as by default in Kubernetes.
pub(crate) const PROGRESS_DEADLINE_S: u32 = 600;
/// Seconds between SIGTERM and SIGKILL, as by default in Kubernetes.
pub(crate) const STOP_GRACE_DEFAULT_S: u32 = 30;
/// Connections of one `kubectl port-forward`. Each is a call to the pod's machine, which
/// allows 256.
pub(crate) const FORWARDS_MAX: usize = 64;
/// Frames that wait in each direction of a forwarded connection.
pub(crate) const FORWARD_QUEUE: usize = 4;
/// Bytes of the headers of a SPDY stream. kubectl sends about 60.
pub(crate) const STREAM_HEADERS_MAX: usize = 4096;
/// Seconds for which a silent machine keeps its slots, as with `hopmesh work run`.
pub(crate) const GRACE_DEFAULT_S: u32 = 60;
