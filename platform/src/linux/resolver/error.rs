//! Errors when changing the host's DNS, each with a solution.

use std::io;
use std::path::PathBuf;

use rustix::io::Errno;

use crate::host::JournalError;

/// Why the host's DNS could not be changed or restored. In every case, names that resolved before still resolve.
#[derive(Debug, thiserror::Error)]
pub enum ResolverError {
    /// The system bus cannot be reached.
    #[error("the system bus ({address}) does not answer: {source}; start dbus")]
    NoBus {
        /// Address of the bus.
        address: String,
        /// The bus error.
        source: zbus::Error,
    },
    /// A service on the bus rejected a call or did not respond.
    #[error("{method} of {service} failed: {source}; see `journalctl --unit {unit}`")]
    Call {
        /// Name of the service on the bus.
        service: &'static str,
        /// The method that was called.
        method: &'static str,
        /// The service's systemd unit.
        unit: &'static str,
        /// The bus error.
        source: zbus::Error,
    },
    /// A file on the host could not be read or written.
    #[error("cannot change {}: {source}{}", path.display(), advice(source))]
    File {
        /// The file.
        path: PathBuf,
        /// The I/O error.
        source: io::Error,
    },
    /// The file lists no server that could resolve names outside the mesh.
    #[error("{} lists no server except ours, which only knows names of the mesh: add your network's DNS server", path.display())]
    NoOtherServer {
        /// The file.
        path: PathBuf,
    },
    /// The servers are used in rotation.
    #[error(
        "{} has `options rotate`, so other servers would receive queries for names of the mesh: remove this option, or install systemd-resolved",
        path.display()
    )]
    Rotates {
        /// The file.
        path: PathBuf,
    },
    /// Two networks have already added their servers.
    #[error(
        "{} has room for the servers of only two networks: install systemd-resolved, which has no such limit",
        path.display()
    )]
    TooManyNetworks {
        /// The file.
        path: PathBuf,
    },
    /// Another program keeps rewriting the file, or it is larger than any real resolv.conf.
    #[error("{} {what}: check which program writes it, then restart hopmesh", path.display())]
    Unfit {
        /// The file.
        path: PathBuf,
        /// The problem.
        what: &'static str,
    },
    /// Our DNS server does not listen on an address that this resolver can use.
    #[error("our DNS server has no address that {resolver} can use: it needs one {place}")]
    NoServer {
        /// The host's resolver.
        resolver: &'static str,
        /// The kind of address that it needs.
        place: &'static str,
    },
    /// `resolvconf` failed.
    #[error("{} failed: {words}; `{} -l` shows its records", program.display(), program.display())]
    Program {
        /// The program.
        program: PathBuf,
        /// The error output of the program, or the I/O error.
        words: String,
    },
    /// `resolvconf` succeeded, but our server is not the first one.
    #[error(
        "{} does not list our server first, perhaps because of a resolver on this machine or another VPN: configure that one to forward names of the mesh to our server",
        path.display()
    )]
    NotFirst {
        /// The file that lists the servers.
        path: PathBuf,
    },
    /// The privileged helper cannot be reached.
    #[error(
        "cannot reach the helper that changes the resolver for nodes without root ({source}): run `systemctl start hopmesh-resolver.socket`"
    )]
    NoHelper {
        /// The I/O error.
        source: io::Error,
    },
    /// systemd could not start the privileged helper, or ended it because it took too long.
    #[error(
        "the helper that changes the resolver for nodes without root did not respond: see `journalctl --unit 'hopmesh-resolver@*'`"
    )]
    HelperSilent,
    /// The privileged helper rejected the request.
    #[error(
        "the helper rejected the request of this node ({what}): restart the node, as it may have another version"
    )]
    Request {
        /// The problem with the request.
        what: String,
    },
    /// The privileged helper already serves as many networks as it can.
    #[error("the helper cannot serve more networks on this machine: leave one of them with `hopmesh leave`")]
    TooManyInterfaces,
    /// The privileged helper could not make the change.
    #[error("{sentence}")]
    Helper {
        /// The helper's error message.
        sentence: String,
    },
    /// The journal is damaged.
    #[error(
        "the record of earlier changes to the host's DNS is damaged and was moved to {}: if /etc/resolv.conf has lines marked `hopmesh`, or /etc/NetworkManager/dnsmasq.d has a file named after it, remove them",
        aside.display()
    )]
    JournalDamaged {
        /// The file that the journal was moved to.
        aside: PathBuf,
    },
    /// The state directory cannot be read or written.
    #[error(transparent)]
    Store(#[from] JournalError),
}

/// The solution for errors that have a typical cause with resolv.conf.
fn advice(error: &io::Error) -> &'static str {
    match error.raw_os_error().map(Errno::from_raw_os_error) {
        Some(Errno::ROFS) => {
            "; it is read-only: if hopmesh runs as a service, run `systemctl start hopmesh-resolver.socket`; otherwise, add our DNS server to the container's settings"
        }
        Some(Errno::NOSPC | Errno::DQUOT) => "; free some space",
        Some(Errno::PERM | Errno::ACCESS) => {
            "; run hopmesh as root, and run `chattr -i` on the file if it is immutable"
        }
        _ => "",
    }
}
