//! Checks the MTU of our interface and of the underlay.

use config::MTU_MIN;
use platform::doctor::{self, advice};
use platform::inspect;
use wire::datagram::OVERHEAD;

use super::{Inputs, Outcome};

/// The minimum MTU for mesh packets on every path, in bytes.
const MESH_MTU_MIN: u32 = MTU_MIN as u32;
/// Minimum MTU of the underlay interface, in bytes, without IP fragmentation: the smallest mesh
/// MTU, our header and tag, and the headers of UDP and IPv4.
const UNDERLAY_MTU_MIN: u32 = MESH_MTU_MIN + OVERHEAD as u32 + 8 + 20;

/// Facts about MTUs, in bytes.
#[derive(Debug, Default)]
struct MtuFacts {
    interface: String,
    /// The MTU that the daemon has set.
    wanted: u32,
    /// Whether the configuration is known to leave the MTU to the daemon, which lowers it with a
    /// delay.
    is_automatic: bool,
    /// The current MTU of the interface; `None` if the interface does not exist.
    actual: Option<u32>,
    /// The largest MTU measured on a path to a peer.
    widest: Option<u32>,
    /// Name and MTU of the interface for packets to other networks.
    underlay: Option<(String, u32)>,
}

pub(super) fn check(inputs: &Inputs, status: &api::StatusReply) -> Outcome {
    let api::Interface { name, mtu } = status.interface.clone().unwrap_or_default();
    let found = status
        .peers
        .iter()
        .filter_map(|peer| peer.path.as_ref()?.mtu);
    judge(&MtuFacts {
        actual: inspect::interface_mtu(&name),
        interface: name,
        wanted: mtu,
        is_automatic: inputs
            .settings
            .as_ref()
            .is_ok_and(|settings| settings.interface.mtu.is_none()),
        widest: found.max(),
        underlay: doctor::default_interface()
            .and_then(|name| Some((name.clone(), inspect::interface_mtu(&name)?))),
    })
}

fn judge(facts: &MtuFacts) -> Outcome {
    let MtuFacts {
        interface,
        wanted,
        is_automatic,
        actual,
        widest,
        underlay,
    } = facts;

    let mut found = Vec::new();
    match actual {
        None => found.push(Outcome::failed(
            format!("there is no interface {interface}"),
            "run this command in the daemon's network namespace, or restart the daemon",
        )),
        Some(actual) if actual != wanted => found.push(Outcome::failed(
            format!("{interface} has an MTU of {actual}, but the daemon set {wanted}"),
            format!(
                "run `{}`, and stop other programs from changing it",
                advice::set_mtu(interface, *wanted)
            ),
        )),
        Some(_) => {}
    }

    if !is_automatic
        && let Some(widest) = widest.filter(|widest| *widest >= MESH_MTU_MIN && widest < wanted)
    {
        found.push(Outcome::warning(
            format!("{interface} has an MTU of {wanted}, but no path supports more than {widest}"),
            "if this lasts for more than ten minutes, remove `[interface] mtu` from the \
             configuration",
        ));
    }

    if let Some((name, mtu)) = underlay.as_ref().filter(|(_, mtu)| *mtu < UNDERLAY_MTU_MIN) {
        found.push(Outcome::warning(
            format!("{name} has an MTU of {mtu}, so datagrams are fragmented, which is slow"),
            format!("increase it to at least {UNDERLAY_MTU_MIN}, if that network supports this"),
        ));
    }

    Outcome::worst(found, || match widest {
        Some(widest) => Outcome::ok(format!(
            "{interface} has {wanted}, the widest path supports {widest}"
        )),
        None => Outcome::ok(format!(
            "{interface} has {wanted}; no path has been measured yet"
        )),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn facts(wanted: u32, actual: Option<u32>, widest: Option<u32>, underlay: u32) -> MtuFacts {
        let underlay = Some(("eth0".to_owned(), underlay));
        MtuFacts {
            interface: "hm-home".to_owned(),
            wanted,
            is_automatic: false,
            actual,
            widest,
            underlay,
        }
    }

    #[test]
    fn an_mtu_mismatch_is_named() {
        assert_eq!(
            judge(&facts(1440, Some(1440), Some(1440), 1500)).word(),
            "ok"
        );
        assert_eq!(judge(&facts(1420, Some(1420), None, 1500)).word(), "ok");
        let changed = judge(&facts(1440, Some(9000), Some(1440), 1500));
        assert!(
            changed.word() == "failed" && changed.reason().contains("9000"),
            "{changed:?}"
        );
        assert_eq!(judge(&facts(1440, None, None, 1500)).word(), "failed");
        assert_eq!(
            judge(&facts(1440, Some(1440), Some(1280), 1500)).word(),
            "warning"
        );
        let narrow = judge(&facts(1420, Some(1420), None, 1300));
        assert!(
            narrow.word() == "warning" && narrow.reason().contains("eth0"),
            "{narrow:?}"
        );
    }

    #[test]
    fn an_mtu_that_the_daemon_will_lower_by_itself_is_no_fault() {
        let facts = MtuFacts {
            is_automatic: true,
            ..facts(1440, Some(1440), Some(1420), 1500)
        };
        assert_eq!(judge(&facts).word(), "ok");
    }
}
