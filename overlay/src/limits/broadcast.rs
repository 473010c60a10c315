//! Limits of broadcast and multicast.

/// Packets per second that a node broadcasts: plenty for discovery and the lobby of a game, too few
/// for video.
pub const BROADCASTS_PER_SECOND: u32 = 200;
/// Copies per second that a node sends of them, so that a larger network does not fill its uplink.
pub const BROADCAST_COPIES_PER_SECOND: u32 = 2000;
/// Packets per second that a node accepts from one peer. Two seconds of an honest sender can
/// overlap one of ours.
pub const BROADCASTS_ACCEPTED_PER_SECOND: u32 = 2 * BROADCASTS_PER_SECOND;
/// Up to this many other invited members, a broadcast opens sessions with all of them, which costs
/// 200 kB. In a larger network it uses only the open sessions: one chatty program on each machine
/// would otherwise keep a full mesh alive.
pub const BROADCAST_DIALLED_MAX: usize = 100;
/// Broadcasts that wait for sessions; the oldest is dropped first. A program that starts sends
/// about ten.
pub const BROADCASTS_STAGED_MAX: usize = 32;
