//! Every deadline and maximum of this crate, with its reason.

use std::time::Duration;

/// Pause before the next attempt to reach the daemon or to accept a connection. A daemon restarts
/// within a second.
pub(crate) const RETRY: Duration = Duration::from_millis(250);
/// Pause before the next attempt to listen on a port that another program holds. Each attempt logs
/// a warning.
pub(crate) const BIND_RETRY: Duration = Duration::from_secs(10);
/// Connections that the kernel queues for a listener. All clients of a restarted program return at
/// once.
pub(crate) const BACKLOG: i32 = 1024;
/// Lease of the record that announces a program. A shorter lease causes more idle traffic; a longer
/// one keeps peers dialling a dead machine.
pub(crate) const PRESENCE_TTL: Duration = Duration::from_secs(1200);
/// Time to wait for the record of a peer that has already connected. Gossip takes 1.7 s at the 99th
/// percentile.
pub(crate) const PRESENCE_TIMEOUT: Duration = Duration::from_secs(3);
/// Connections from one other machine. An instance needs one, and more while failed ones time out.
pub(crate) const PEER_CONNECTIONS_MAX: usize = 8;
/// Time to wait for the request on a control socket. Commands send it at once.
pub(crate) const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
/// Time to wait for the reply on a control socket. After that, the command reports that the program
/// hangs.
pub(crate) const REPLY_TIMEOUT: Duration = Duration::from_secs(60);
/// Maximum length of a request from a user who is not an operator, in bytes.
pub(crate) const REQUEST_MAX: u32 = 16 << 10;
/// Maximum length of any other message on a control socket, in bytes: enough for a list of 100,000
/// names.
pub(crate) const MESSAGE_MAX: u32 = 32 << 20;
/// Connections of one user to a control socket, so that no user can lock the others out.
pub(crate) const CONTROL_CONNECTIONS_MAX: usize = 256;
/// Machines whose grants are cached: more than one instance talks to at a time. The oldest reply
/// makes room.
pub(crate) const CACHED_MACHINES_MAX: usize = 4096;
/// Time to wait for the report of a service. It is well below the 10 s after which Prometheus
/// abandons a scrape.
pub(crate) const REPORT_TIMEOUT: Duration = Duration::from_secs(3);
/// Maximum length of a report, in bytes: its problems and a thousand metrics.
pub(crate) const REPORT_MAX: u32 = 256 << 10;
/// Problems in a report. A hub has one for each unreachable hub, and its own `status` shows all.
pub(crate) const REPORT_PROBLEMS_MAX: usize = 20;
/// Maximum length of one problem, in columns. A problem may quote another machine.
pub(crate) const REPORT_PROBLEM_LENGTH_MAX: usize = 1000;
