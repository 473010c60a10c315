//! The limits and durations of this crate, each with its reason.

use std::time::Duration;

/// Below this length, the queue to the Node accepts inputs of every class: about 20 ms of its work.
pub const BACKLOG_SHARED: usize = 512;
/// Control messages cannot keep handshakes and notices from taking this many places in that queue.
pub const BACKLOG_URGENT_MIN: usize = 384;
/// Places that handshakes cannot take from control messages, so that their flood does not stop all probes.
pub const BACKLOG_MESSAGES_MIN: usize = 128;

/// Counters of a session must be below this: a word of the replay window stores only 32 bits of a
/// counter's upper part.
pub const REJECT_AFTER_COUNTER: u64 = 1 << 46;

/// MTU of a wire whose ends are both on this node, in bytes: that of Ethernet, which the networks
/// behind it expect.
pub const LOCAL_VWIRE_MTU: u16 = 1500;

/// How long a node uses a cookie from a peer. This is also the minimum interval between changes of
/// the cookie secret.
pub const COOKIE_LIFE: Duration = Duration::from_secs(120);
/// Initiations per second that are processed without a cookie. Each costs about 0.4 ms, so this is
/// 4 % of a core.
pub const INITIATIONS_WITHOUT_COOKIE: u32 = 100;
/// Additional initiations per second that are processed if they have a valid cookie: 6 % of a core.
pub const INITIATIONS_WITH_COOKIE: u32 = 150;
/// Initiations per second with a valid cookie from one IPv4 address or IPv6 /64.
pub const INITIATIONS_PER_PREFIX: u32 = 20;
/// Initiations per second from the address of an existing session when the other budgets are
/// exhausted: one rekey and its retry.
pub const INITIATIONS_PER_SESSION: u32 = 2;
/// Cookie replies per second. High enough that a new member receives one during a flood from
/// spoofed addresses.
pub const COOKIE_REPLIES_MAX: u32 = 20_000;
/// Times per second that the same handshake message is passed to the Node: it may arrive on as many
/// paths.
pub const COPIES_PER_SECOND: u64 = 8;
/// Handshake messages remembered to recognise copies. They take 32 kB and cover half an hour of
/// initiations between 200 peers.
pub const COPIES_REMEMBERED: usize = 4096;
/// Counters for the budgets of address ranges, peers and invites.
pub const SHARES_COUNTED: usize = 4096;

/// Handshake messages under previous secrets that workers may queue each time before the Node runs:
/// a fraction of their channel's capacity. A revoked node can create any number of them.
pub const EARLIER_HANDED_OVER_MAX: u32 = 8;
/// Initiations per second under previous secrets that are processed without a cookie.
pub const EARLIER_WITHOUT_COOKIE: u32 = 10;
/// Additional initiations per second under previous secrets that are processed if they have a valid
/// cookie. Both limits together cost 1 % of a core.
pub const EARLIER_WITH_COOKIE: u32 = 15;
/// Cookie replies per second to initiations under previous secrets: a revoked node can send any
/// number of them.
pub const EARLIER_COOKIE_REPLIES_MAX: u32 = 15;

/// Datagrams of each stage per second that are accepted with one invite. A joiner contacts up to
/// eight addresses twice a second, and an attacker may replay its datagrams.
pub const ENROLMENTS_PER_INVITE: u32 = 64;
/// The part of that for one address or relaying member. Every member can compute the MACs, and must
/// not use it all.
pub const ENROLMENTS_PER_SOURCE: u32 = ENROLMENTS_PER_INVITE / 2;

/// Control messages per second that a peer may send us: enough for two nodes that exchange
/// thousands of records.
pub const CONTROL_PER_SECOND: u32 = 4096;

/// Number of packets per peer and `REJECTION_INTERVAL` that get an answer when the policy rejects
/// them: more than a browser's parallel connections, and far less than a port scan (RFC 4443
/// section 2.4 f).
pub const REJECTIONS_MAX: u32 = 100;

/// Interval at which the budgets for relayed traffic and exit traffic are refilled.
pub const BUDGET_INTERVAL: Duration = Duration::from_millis(50);
/// After this many intervals without traffic, refilling stops.
pub const BUDGET_IDLE_INTERVALS: u32 = 20;

/// Interval at which the rate of the packets to a peer is measured.
pub const SHAPING_REVIEW_INTERVAL: Duration = Duration::from_secs(1);

/// Packets per second that a node broadcasts: plenty for discovery and the lobby of a game, too few
/// for video.
pub const BROADCASTS_PER_SECOND: u32 = 200;
/// Packets per second that a node accepts from one peer. Two seconds of an honest sender can
/// overlap one of ours.
pub const BROADCASTS_ACCEPTED_PER_SECOND: u32 = 2 * BROADCASTS_PER_SECOND;

/// Datagrams with the public link per second that need no proof of work: a few joiners at once.
pub const LINK_WITHOUT_WORK: u32 = 16;
/// Further ones with a proof of work. Each costs up to 1 ms.
pub const LINK_WITH_WORK: u32 = 256;
/// Of those, from one /24 or /48.
pub const LINK_PER_PREFIX: u32 = 8;
/// Of those, from one /16 or /32.
pub const LINK_PER_WIDE_PREFIX: u32 = 32;
/// Of those, with the same proof: the first and the third message.
pub const LINK_PER_PROOF: u32 = 2;
/// Replies to a renewal share [`LINK_WITH_WORK`] in this many groups of sources, so that one sender
/// exhausts only one.
pub const LINK_REPLY_GROUPS: u32 = 8;
/// Challenges change after this many seconds, and the previous one still counts, so work cannot be
/// saved up.
pub const CHALLENGE_LIFE_S: u32 = 4;
