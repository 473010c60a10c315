//! Every limit and deadline of this crate, with its reason.

use std::time::Duration;

/// Maximum number of entries in `from` or `to`. Longer lists are easier to read as a tag.
pub const LIST_LENGTH_MAX: usize = 64;
/// Maximum number of destinations in all rules. The first packet of a flow may be compared with
/// each of them.
pub const DESTINATIONS_MAX: usize = 4096;
/// Maximum number of expectations. Every node checks them after each change.
pub const EXPECTATIONS_MAX: usize = 1024;
/// Maximum length of a resource's name or filter, in bytes. A wildcard covers longer topics.
pub(crate) const PATTERN_LENGTH_MAX: usize = 256;
/// Maximum length of an account's name, in bytes: enough for `name@domain` of a directory service.
pub(crate) const ACCOUNT_LENGTH_MAX: usize = 64;
/// Maximum number of concurrent versions that are merged: more admins than ever edit during one
/// partition.
pub(crate) const HEADS_MAX: usize = wire::record::REPORTED_VERSIONS_MAX;
/// Characters of a rule that the description of a conflict quotes: a few lines on a terminal.
pub(crate) const QUOTED_RULE_LENGTH_MAX: usize = 200;

/// Number of flows whose verdict is remembered, per direction (32 KiB). Other flows only cost a
/// lookup in the rules.
pub(crate) const VERDICTS_MAX: usize = 4096;
/// Number of flows in a [`crate::FlowTable`], per kind (128 KiB). A new flow displaces an old one.
pub(crate) const FLOWS_MAX: usize = 16_384;
/// How often the owner of a [`crate::Filter`] calls [`crate::Filter::age_flows`].
pub const FLOW_AGE_INTERVAL: Duration = Duration::from_secs(60);
/// Number of these intervals after which replies to a UDP flow or ping are no longer accepted: at
/// least two minutes after the last request, as in a NAT (RFC 4787 section 4.3).
pub(crate) const FLOW_LIFE_INTERVALS: u64 = 3;
/// Lowest port that Linux, macOS and Windows assign to clients.
pub(crate) const EPHEMERAL_PORT_MIN: u16 = 32_768;

/// Names with DNS records in the zone. Every version of the policy contains all of them, and so
/// many take about half of its room.
pub const DNS_NAMES_MAX: usize = 2048;
/// Domains with their own name servers, and separately, names with records outside the zone. The
/// host's resolver needs a route for each, and systemd-resolved takes 256 per link, of which the
/// reverse zones may need half.
pub const DNS_DOMAINS_MAX: usize = 48;
/// DNS records of one name: so many addresses fit a response of 512 bytes.
pub const DNS_VALUES_MAX: usize = 16;
/// Name servers of one domain: as many as the C library tries.
pub const DNS_SERVERS_MAX: usize = 3;
/// Length of a TXT record, in bytes: enough for a DKIM key of 4096 bits.
pub const DNS_TEXT_LENGTH_MAX: usize = 1024;
/// The work that one [`crate::Comparer`] spends on void versions, as
/// [`wire::policy::CompressedFiles::cost`] counts it. That suffices for the largest policy, with the
/// 32 differences that admins write between two whole versions.
pub const VOID_BYTES_READ_MAX: usize = 10 << 20;

/// Maximum number of ranked routers of a subnet. Sites rarely have more than three.
pub const RANKED_ROUTERS_MAX: usize = 8;
