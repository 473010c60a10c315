//! The checks that precede any change to a namespace.
//!
//! Any local user chooses the descriptor, the names and the content of the namespace. A program on
//! another machine chooses addresses, routes and rules.

use std::fs::File;
use std::os::fd::{AsFd, AsRawFd};

use anyhow::{Result, ensure};
use rustix::fs::{AtFlags, StatxFlags, statx};
use rustix::thread::{CapabilitySet, CapabilitySets, Uid, set_capabilities, set_thread_res_uid};
use socket2::{Domain, Socket, Type};

use crate::Plan;
use crate::limits::{NAME_MAX, RULES_MAX};

/// The kernel refuses `.` and `..`. In `/proc/sys/net/ipv6/conf`, `all` and `default` hold the
/// settings of all devices.
const RESERVED_NAMES: [&str; 4] = [".", "..", "all", "default"];

/// Opens the namespace behind a descriptor, which may be an `O_PATH` one. Opening any other file as
/// root could have effects, or block.
pub(crate) fn open_namespace(descriptor: impl AsFd) -> Result<File> {
    let own = File::open("/proc/self/ns/net")?;
    ensure!(
        file_system(&descriptor)? == file_system(own)?,
        "the descriptor is not a network namespace"
    );
    Ok(File::open(format!(
        "/proc/self/fd/{}",
        descriptor.as_fd().as_raw_fd()
    ))?)
}

/// Reads only cached attributes. statfs(2) would wait for the server of a hostile FUSE file system.
fn file_system(file: impl AsFd) -> Result<(u32, u32)> {
    let status = statx(
        file,
        "",
        AtFlags::EMPTY_PATH | AtFlags::STATX_DONT_SYNC,
        StatxFlags::empty(),
    )?;
    Ok((status.stx_dev_major, status.stx_dev_minor))
}

/// Permanently gives this thread a user's rights, and tries an operation that needs a capability in
/// its namespace. Call it with [`crate::inside`].
///
/// # Errors
/// If the user does not own the namespace. Root owns all.
pub fn require_owner(uid: u32) -> Result<()> {
    // For the kernel, this ID means "unchanged".
    ensure!(uid != u32::MAX, "there is no user {uid}");
    if uid == 0 {
        return Ok(());
    }
    // A user can signal any thread with that user's real or saved ID, and SIGSTOP would stop the
    // whole helper.
    set_thread_res_uid(None, Uid::from_raw(uid), None)?;
    // With SECBIT_NO_SETUID_FIXUP, the change of the ID leaves the capabilities.
    let none = CapabilitySet::empty();
    set_capabilities(
        None,
        CapabilitySets {
            effective: none,
            permitted: none,
            inheritable: none,
        },
    )?;
    let is_owner = Socket::new(Domain::IPV4, Type::DGRAM, None)?
        .set_mark(1)
        .is_ok();
    ensure!(
        is_owner,
        "user {uid} does not own this network namespace: use sudo, or join the group hopmesh"
    );
    Ok(())
}

/// Checks the parts of a plan that do not depend on the namespace.
pub(crate) fn plan(plan: &Plan) -> Result<()> {
    let name = &plan.name;
    ensure!(
        (1..=NAME_MAX).contains(&name.len())
            && name
                .bytes()
                .all(|byte| byte.is_ascii_alphanumeric() || b"._-".contains(&byte)),
        "{name:?} is not an interface name: use 1 to {NAME_MAX} letters, digits, '.', '_' and '-'"
    );
    ensure!(
        !RESERVED_NAMES.contains(&name.as_str()) && !name.starts_with('-'),
        "the interface name {name:?} is reserved, or looks like an option: choose another name"
    );
    if let Some(bridge) = &plan.bridge {
        ensure!(
            plan.is_ethernet,
            "only a wire with the payload ETHERNET can join a bridge"
        );
        // The kernel would end the name at a zero byte.
        ensure!(
            (1..=NAME_MAX).contains(&bridge.len()) && !bridge.contains('\0'),
            "the name of a bridge has 1 to {NAME_MAX} characters"
        );
    }
    ensure!(
        plan.rules.len() <= RULES_MAX as usize,
        "a wire may have {RULES_MAX} routing policies"
    );
    Ok(())
}

/// Whether the other end may configure a device with IPv6 router advertisements. Only a client on a
/// LAN needs them. Elsewhere they would add addresses and routes that the plan has left out, even
/// at an endpoint.
pub(crate) fn accepts_advertisements(plan: &Plan) -> bool {
    plan.is_bare() && !plan.ignores_advertisements
}

#[cfg(test)]
mod tests {
    use rustix::fs::{Mode, OFlags};

    use super::*;
    use crate::Rule;

    fn named(name: &str) -> Plan {
        Plan {
            name: name.into(),
            is_ethernet: true,
            ..Plan::default()
        }
    }

    #[test]
    fn only_a_namespace_is_opened() {
        let open =
            |path| open_namespace(rustix::fs::open(path, OFlags::PATH, Mode::empty()).unwrap());
        assert!(open("/proc/self/ns/net").is_ok());
        for path in ["/dev/null", "/", "/proc/self/ns", "/proc/self/exe"] {
            assert!(
                open(path)
                    .unwrap_err()
                    .to_string()
                    .contains("not a network namespace"),
                "{path}"
            );
        }
        let link = rustix::fs::open(
            "/proc/self/ns/net",
            OFlags::PATH | OFlags::NOFOLLOW,
            Mode::empty(),
        );
        assert!(open_namespace(link.unwrap()).is_err());
        assert!(open_namespace(std::io::pipe().unwrap().0).is_err());
    }

    #[test]
    fn the_id_that_keeps_roots_rights_is_no_user() {
        assert!(
            require_owner(u32::MAX)
                .unwrap_err()
                .to_string()
                .contains("there is no user")
        );
    }

    #[test]
    fn a_name_is_no_pattern_path_option_or_sysctl_of_all_devices() {
        for name in ["a", "hw-93f04d12", "eth0.7_x", "123456789012345"] {
            assert!(plan(&named(name)).is_ok(), "{name}");
        }
        let hostile = [
            "",
            "1234567890123456",
            "a%d",
            "../lo",
            "a b",
            "a:1",
            "lo\0x",
            "a\n",
            "ä",
            "-a",
        ];
        for name in hostile.into_iter().chain([".", "..", "all", "default"]) {
            let error = plan(&named(name)).expect_err(name).to_string();
            assert!(!error.contains(char::is_control), "{error:?}");
        }
    }

    #[test]
    fn a_bridge_needs_ethernet_and_a_name_that_the_kernel_reads_whole() {
        let port = |bridge: &str| Plan {
            bridge: Some(bridge.into()),
            ..named("w")
        };
        assert!(plan(&port("br+0")).is_ok());
        assert!(
            plan(&Plan {
                is_ethernet: false,
                ..port("br0")
            })
            .is_err()
        );
        for bridge in ["", "br0\0x", &"b".repeat(1 << 16)] {
            assert!(plan(&port(bridge)).is_err());
        }
    }

    #[test]
    fn rules_stay_within_the_tables_of_their_device() {
        let from = Default::default();
        let rule = Rule {
            from,
            protocol: None,
            source_ports: None,
            destination_ports: None,
            routes: vec![],
        };
        let with = |count| Plan {
            rules: vec![rule.clone(); count],
            ..named("w")
        };
        assert!(plan(&with(RULES_MAX as usize)).is_ok());
        assert!(plan(&with(RULES_MAX as usize + 1)).is_err());
    }

    #[test]
    fn only_a_client_on_a_lan_accepts_router_advertisements() {
        assert!(accepts_advertisements(&named("w")));
        for other in [
            Plan {
                is_ethernet: false,
                ..named("w")
            },
            Plan {
                ignores_advertisements: true,
                ..named("w")
            },
            Plan {
                addresses: vec!["10.0.0.1/32".parse().unwrap()],
                ..named("w")
            },
            Plan {
                bridge: Some("br0".into()),
                ..named("w")
            },
        ] {
            assert!(!accepts_advertisements(&other), "{other:?}");
        }
    }
}
