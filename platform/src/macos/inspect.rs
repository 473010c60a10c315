//! The parts of [`crate::inspect`] that differ from Windows.

use std::os::unix::net::UnixStream;
use std::path::Path;

use nix::sys::socket::getsockopt;
use nix::sys::socket::sockopt::{LocalPeerCred, LocalPeerPid};

use crate::subprocess;
pub use crate::unix::file::free_space;

/// The process that listens on a unix socket, and its user id. `None` if there is none, or if we
/// lack permission.
#[must_use]
pub fn listener(socket: &Path) -> Option<(u32, u32)> {
    let stream = UnixStream::connect(socket).ok()?;
    let pid = getsockopt(&stream, LocalPeerPid).ok()?;
    Some((
        pid.try_into().ok()?,
        getsockopt(&stream, LocalPeerCred).ok()?.uid(),
    ))
}

/// The MTU of an interface in bytes, or `None` if there is no such interface.
#[must_use]
pub fn interface_mtu(interface: &str) -> Option<u32> {
    // The first line is like `utun4: flags=8051<UP,POINTOPOINT,RUNNING,MULTICAST> mtu 1420`.
    let text = subprocess::run("ifconfig", &[interface]).ok()?;
    text.split_whitespace()
        .skip_while(|word| *word != "mtu")
        .nth(1)?
        .parse()
        .ok()
}
