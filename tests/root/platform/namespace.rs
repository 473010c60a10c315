//! Runs threads in separate network and mount namespaces.

use std::process::Command;
use std::thread;

use rustix::mount::{MountPropagationFlags, mount_change};
use rustix::thread::UnshareFlags;

/// Runs `body` in new namespaces, with only a loopback interface that is down, and with private
/// mounts.
pub(crate) fn alone<T: Send>(body: impl FnOnce() -> T + Send) -> T {
    let enter = || {
        let flags = UnshareFlags::NEWNET | UnshareFlags::NEWNS;
        #[expect(
            deprecated,
            reason = "it became unsafe for UnshareFlags::FILES, which is not used here"
        )]
        rustix::thread::unshare(flags).expect("these tests need root: run them with sudo");
        mount_change(
            "/",
            MountPropagationFlags::PRIVATE | MountPropagationFlags::REC,
        )
        .unwrap();
        body()
    };
    thread::scope(|scope| scope.spawn(enter).join())
        .unwrap_or_else(|panic| std::panic::resume_unwind(panic))
}

/// Runs the command `ip` and returns its output.
pub(crate) fn ip(arguments: &str) -> String {
    let output = Command::new("ip")
        .args(arguments.split(' '))
        .output()
        .expect("iproute2 is installed");
    assert!(
        output.status.success(),
        "ip {arguments}: {}",
        String::from_utf8_lossy(&output.stderr)
    );
    String::from_utf8(output.stdout).unwrap()
}
