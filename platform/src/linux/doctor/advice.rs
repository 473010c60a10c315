//! Remedies that name the programs of this system.

/// Corrects the clock.
pub const SET_CLOCK: &str =
    "set it with `timedatectl set-ntp true`, or with `date --set` if there is no network yet";
/// Keeps the clock synchronised.
pub const SYNCHRONISE_CLOCK: &str =
    "turn on a time service: `timedatectl set-ntp true` (systemd-timesyncd), or install chrony";
/// Gives the machine a resolver that the daemon can configure.
pub const INSTALL_RESOLVER: &str = "install systemd-resolved, or see docs/guide/service.md for \
    other resolvers that the daemon can configure";
/// Why the host does not redirect a port.
pub const NO_REDIRECT: &str = "that needs nftables: install it and restart the node,";
/// Finds the cause of an I/O error.
pub const CHECK_DISK: &str = "check `dmesg`: the disk may be damaged";

/// The command that sets the MTU of `interface`, in bytes.
#[must_use]
pub fn set_mtu(interface: &str, mtu: u32) -> String {
    format!("ip link set {interface} mtu {mtu}")
}

/// The command that lists the processes that use a TCP or UDP port.
#[must_use]
pub fn list_port_users(port: u16) -> String {
    format!("ss -lnp sport = :{port}")
}
