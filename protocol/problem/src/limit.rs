//! The limits on the size of a network.

use serde::Serialize;

/// Something of which a node or a network can have only so much.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum Limit {
    /// The machines that this one talks to at the same time.
    Peers,
    /// The labels of the circuits that end at this node or pass through it.
    Circuits,
    /// The IPv4 addresses in the network's range.
    Addresses,
    /// The bytes of all entries in the ledger.
    Ledger,
    /// The bytes of the entries that this admin has signed.
    OwnEntries,
    /// This admin's invites that are open or have recently expired.
    Invites,
    /// The members whose addresses all nodes know.
    Announcements,
    /// The guests of all members.
    Guests,
    /// The names that programs have reserved.
    Reservations,
    /// The members that have offered routes or an exit.
    Routers,
    /// The members that announce DNS names or URLs at which they can be dialled.
    Endpoints,
    /// The names of services that this admin has confirmed.
    Attestations,
    /// The records about services in a shard that too few members could take over.
    Services,
    /// The pairs of machines for which this node asks Rego documents about ports.
    RegoPairs,
    /// The machines whose grants Rego documents decide.
    RegoGrants,
}

const REVOKE_MACHINES: &str = "Revoke the machines that you no longer need: `hopmesh machines` shows when each was last seen.";

impl Limit {
    /// The problem's summary and its remedy.
    pub(crate) fn words(self, used: usize, max: usize) -> (String, &'static str) {
        let (used_mb, max_mb) = (used >> 20, max >> 20);
        match self {
            Self::Peers => (
                format!(
                    "This machine talks to {used} others. Beyond {max}, further ones cannot connect."
                ),
                "Spread its services over more machines.",
            ),
            Self::Circuits => (
                format!(
                    "This machine uses {used} of its {max} labels for relayed paths. Beyond that, it \
                     opens and relays no further ones."
                ),
                "Add another machine with a public address.",
            ),
            Self::Addresses => (
                format!(
                    "The network uses {used} of its {max} IPv4 addresses. Beyond that, no machine \
                     can join."
                ),
                REVOKE_MACHINES,
            ),
            Self::Ledger => (
                format!(
                    "The network's ledger has {used_mb} MiB of at most {max_mb}. Beyond that, only \
                     the root key can take decisions."
                ),
                "Move the machines to a new network. Give short-lived ones ephemeral invites, which need no entries.",
            ),
            Self::OwnEntries => (
                format!(
                    "This admin has signed {used_mb} MiB of at most {max_mb}. Near that limit, it \
                     can only take access away."
                ),
                "Give it new keys with `hopmesh rotate-key`, or use another admin.",
            ),
            Self::Invites => (
                format!(
                    "This admin has {used} invites that are open or have recently expired. Beyond \
                     {max}, it can make no more."
                ),
                "Use one invite for many machines, with `hopmesh invite --reusable`.",
            ),
            Self::Announcements => (
                format!(
                    "{used} members have announced their addresses. Beyond {max}, some cannot be \
                     dialled."
                ),
                REVOKE_MACHINES,
            ),
            Self::Guests => (
                format!("The network has {used} guests. Beyond {max}, some cannot be reached."),
                "Remove the guests that you no longer need.",
            ),
            Self::Reservations => (
                format!(
                    "Programs have reserved {used} names. Beyond {max}, some are not protected."
                ),
                "Delete the workloads that you no longer need.",
            ),
            Self::Routers => (
                format!("{used} members have offered routes. Beyond {max}, some are not used."),
                REVOKE_MACHINES,
            ),
            Self::Endpoints => (
                format!(
                    "{used} members have announced DNS names or URLs. Beyond {max}, some cannot be \
                     dialled there."
                ),
                REVOKE_MACHINES,
            ),
            Self::Attestations => (
                format!(
                    "This admin has confirmed {used} names of services, including recently ended \
                     ones. Beyond {max}, further names remain `claimed`."
                ),
                "Make another machine an admin, or publish several instances under one name.",
            ),
            Self::Services => (
                format!(
                    "This machine holds {used} records of services, and too few members could \
                     share them. Beyond {max}, some services cannot be found."
                ),
                "Increase `registry.full_replication_max` on all machines.",
            ),
            Self::RegoPairs => (
                format!(
                    "Rego decides about {used} pairs of machines here, two for each peer. Beyond \
                     {max}, further pairs get no access from it."
                ),
                "Replace the Rego documents with rules in `policy.toml`.",
            ),
            Self::RegoGrants => (
                format!(
                    "Rego decides the grants of {used} machines. Beyond {max}, further machines \
                     get none from it."
                ),
                "Move the grants to the rules of `policy.toml`.",
            ),
        }
    }
}
