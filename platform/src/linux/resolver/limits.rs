//! Every deadline and limit of this folder, with its reason.

use std::time::Duration;

/// Timeout of a call on the system bus. A service that the call starts needs a second or two, and a
/// service that never responds must not block the start of the daemon.
pub(super) const BUS_WAIT: Duration = Duration::from_secs(5);
/// Timeout of `resolvconf`: Debian's waits up to 10 s for another run of itself.
pub(super) const PROGRAM_WAIT: Duration = Duration::from_secs(15);
/// How long to wait for a response of the privileged helper. systemd ends the helper sooner
/// (`RuntimeMaxSec=`): after the time for two calls on the system bus and two runs of `resolvconf`,
/// the second of which undoes a failed change.
pub(super) const HELPER_WAIT: Duration = Duration::from_secs(45);
/// Interfaces for which the privileged helper keeps changes at the same time: no machine is in this
/// many networks.
pub(super) const HELPER_INTERFACES_MAX: usize = 16;
/// Maximum size of a message to or from the privileged helper, in bytes: a plan has at most about
/// 130 zones of 80 bytes.
pub(super) const HELPER_MESSAGE_LENGTH_MAX: u64 = 64 << 10;
/// Maximum length of another program's error output that we repeat, in characters.
pub(super) const ERROR_TEXT_LENGTH_MAX: usize = 120;
/// Maximum size of a resolv.conf that we edit, in bytes: real ones have a few hundred.
pub(super) const FILE_SIZE_MAX: usize = 64 << 10;
/// Number of servers in resolv.conf that the C library uses (`MAXNS` in resolv.h). It ignores the
/// rest.
pub(super) const SERVERS_MAX: usize = 3;
/// How often to retry an edit of resolv.conf if another program writes it at the same time.
pub(super) const EDITS_MAX: usize = 3;
