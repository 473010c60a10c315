//! Limits and deadlines.

use std::time::Duration;

/// Open connections. Each watch, log and command needs one.
pub(crate) const CONNECTIONS_MAX: usize = 128;
/// Bytes in the head of a request, which includes the command line of `kubectl exec`.
pub(crate) const HEAD_MAX: usize = 64 << 10;
/// Bytes in a request body or WebSocket message. No manifest is larger.
pub(crate) const BODY_MAX: usize = 1 << 20;
/// Time for a local client to send the head of a request, or to close a finished WebSocket.
pub(crate) const CLIENT_TIMEOUT: Duration = Duration::from_secs(10);
/// Time until the head of a response. kubectl itself would wait for ever.
pub(crate) const REQUEST_TIMEOUT: Duration = Duration::from_secs(60);
/// Changes by which a watch may lag: a few for each replica of a large workload. A client that lags further
/// must list again.
pub(crate) const HISTORY_MAX: usize = 1024;
/// Field managers of one object. The manifest holds a configuration for each.
pub(crate) const MANAGERS_MAX: usize = 8;
/// Nesting of a stored object. Other machines must be able to parse it, and `serde_json` stops at 128.
pub(crate) const DEPTH_MAX: usize = 32;
/// Bytes in the name of an object, as in a DNS label.
pub(crate) const NAME_MAX: usize = 63;
/// Seconds for which a silent machine keeps its slots, as with `hopmesh work run`.
pub(crate) const GRACE_DEFAULT_S: u32 = 60;
