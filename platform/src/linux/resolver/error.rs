//! The error for a file. All errors of this folder name a solution.

use std::io;
use std::path::Path;

use anyhow::{Error, anyhow};
use rustix::io::Errno;

/// The error for a file that cannot be read or written, with the solution if it has a typical cause
/// with resolv.conf.
pub(super) fn file_error(path: &Path, error: &io::Error) -> Error {
    let advice = match Errno::from_io_error(error) {
        Some(Errno::ROFS) => {
            "; it is read-only: if hopmesh runs as a service, run \
             `systemctl start hopmesh-resolver.socket`; otherwise, add our DNS server to the \
             container's settings"
        }
        Some(Errno::NOSPC | Errno::DQUOT) => "; free some space",
        Some(Errno::PERM | Errno::ACCESS) => {
            "; run hopmesh as root, and run `chattr -i` on the file if it is immutable"
        }
        _ => "",
    };
    anyhow!("cannot change {}: {error}{advice}", path.display())
}
