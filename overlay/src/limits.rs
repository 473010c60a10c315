//! The limits and durations of this crate, each with its reason.

pub(crate) mod discovery;

pub use discovery::*;

use std::time::Duration;
use wire::limiter::Rate;

/// A session is replaced at this age. This is WireGuard's value: keys live for minutes, not hours.
pub const REKEY_AFTER: Duration = Duration::from_secs(120);
/// One side starts a rekey; the other waits this much longer, so that they do not start at once.
pub const RESPONDER_REKEY_DELAY: Duration = Duration::from_secs(10);
/// A session in use stops encrypting and decrypting at this age; a minute of rekey attempts has
/// failed by then.
pub const REJECT_AFTER: Duration = Duration::from_secs(180);
/// A session that has carried no packet is replaced only at this age. With 100 idle peers, rekeying
/// every two minutes caused most of a node's traffic. After its first packet, the usual limits
/// apply.
pub const IDLE_REKEY_AFTER: Duration = Duration::from_secs(1800);
/// Sessions with one peer that only decrypt, besides the one that also encrypts: two from crossed
/// handshakes, and two from the rekeys that follow a key exchange.
pub const OTHER_SESSIONS_MAX: usize = 4;

/// A due rekey waits this long for the ML-KEM exchange that precedes it
/// (`secrecy.rs`), which allows for three lost encapsulation keys. Shorter than
/// [`RESPONDER_REKEY_DELAY`], so that only one side starts.
pub const EXCHANGE_TIME: Duration = Duration::from_secs(8);
/// Two lost keys explain an ML-KEM secret that is missing for this long. After that, it is reported.
pub const KEM_OVERDUE: Duration = Duration::from_secs(5);
/// While packets wait for an ML-KEM secret, a session is replaced at this age plus two round trips.
/// That restarts the exchange at its shortest interval.
pub const KEM_RESTART: Duration = Duration::from_secs(2);
/// First wait for the reply to an encapsulation key; doubles each time.
pub const KEM_RETRY: Duration = Duration::from_secs(1);
/// An encapsulation key is sent at most this many times in a session. These attempts span over four
/// minutes, so a temporarily bad path does not matter.
pub const KEM_ATTEMPTS_MAX: u32 = 9;
/// Encapsulation keys of a peer that we answer in one session. An answer costs 20 µs, a twentieth
/// of the preceding handshake.
pub const KEM_ANSWERS_MAX: u32 = 4;

/// First wait for a response; doubles with every attempt, up to [`HANDSHAKE_RETRY_MAX`].
pub const HANDSHAKE_RETRY: Duration = Duration::from_secs(1);
/// Retry interval for a peer that does not respond. A machine that wakes up sends an initiation
/// itself, but that passes our NAT only about this long after our own datagram.
pub const HANDSHAKE_RETRY_MAX: Duration = Duration::from_secs(30);
/// A response is accepted for this long after its initiation, even if the next initiation has been
/// sent. An overloaded lighthouse answers after more than 5 s, and each wasted response adds to its
/// load.
pub const HANDSHAKE_LIFE: Duration = Duration::from_secs(15);

/// A packet waits this long for a session; then its sender receives an ICMP "host unreachable".
pub const STAGED_LIFE: Duration = Duration::from_secs(3);
/// Staged packets for one peer; the oldest is dropped first.
pub const STAGED_PACKETS_MAX: usize = 64;
/// Staged packets for all peers together.
pub const STAGED_PACKETS_TOTAL_MAX: usize = 1024;

/// Previous runs remembered for each peer, to recognise two machines that use the same keys and
/// alternate.
pub const RUNS_REMEMBERED: usize = 8;

/// Peers that a node talks to at the same time: enough for a server of 10,000 machines, with room
/// in the table of sessions for their rekeys.
pub const PEERS_MAX: usize = 16_384;
/// Idle peers that a node remembers, with their addresses and paths, in about 3 kB each. It
/// removes those that were added or had a session longest ago.
pub const IDLE_PEERS_MAX: usize = 256;
/// Cookie replies to one initiation that we answer: one for each address to which it was sent.
pub const COOKIES_PER_ATTEMPT_MAX: u8 = 8;
/// Paths on which one response is sent, if the one before it has gone unused.
pub const RESPONSE_PATHS_MAX: usize = 4;
/// Such responses that are kept at a time.
pub const REPEATED_RESPONSES_MAX: usize = 16;
/// How long each is kept. All copies of an initiation arrive within this time.
pub const REPEATED_RESPONSE_LIFE: Duration = Duration::from_secs(1);

/// Each retry to an unresponsive peer also tries this many previous secrets, in turn, because the
/// peer may have been offline during a revocation. Eight retries cover all sixteen; after that,
/// each retry tries one. A peer that knows the permanent secret needs only the first retries.
pub const EARLIER_TRIED: usize = 2;
/// After this many unanswered initiations to a peer with a session, previous secrets are tried as
/// well: the peer may have lost the session and its latest secret.
pub const EARLIER_IN_USE_AFTER: usize = 3;

/// The interface's MTU is lowered only after this delay, so that a peer that keeps reconnecting
/// does not change it each time. Meanwhile, packets that are too long are segmented or rejected.
pub const INTERFACE_MTU_HOLD_TIME: Duration = Duration::from_secs(600);

/// Connected replicas for each half of our shard. If several members have just died, one of three
/// is probably still alive.
pub const REPLICAS_TARGET: usize = 3;

/// Interval at which we ask a member to send us a datagram from its second port.
pub const DIAL_BACK_INTERVAL: Duration = Duration::from_secs(600);
/// That datagram must arrive within this time plus two round trips.
pub const DIAL_BACK_TIME: Duration = Duration::from_secs(2);
/// For this long after a member has first reported our address, we wake up to see whether it can dial
/// back. Its link state and a direct path take some seconds.
pub const DIAL_BACK_HURRY: Duration = Duration::from_secs(30);
/// Interval at which we query a member at its second port: as long as its reply is valid.
pub const OTHER_PORT_PAUSE: Duration = Duration::from_secs(600);
/// Members asked for such a datagram at the same time.
pub const DIAL_BACKS_MAX: usize = 3;
/// Datagrams from the second ports of members in two networks make a node an anchor for this long.
/// They are requested again before it ends.
pub const ANCHOR_LIFE: Duration = Duration::from_secs(900);
/// Anchors with which an anchor keeps sessions, so that circuits through anchors connect all nodes.
pub const ANCHOR_CONNECTIONS_MAX: usize = 16;
/// Interval at which a node reviews which peers it still needs.
pub const CONNECTIONS_INTERVAL: Duration = Duration::from_secs(5);
/// A session is kept for this long after the last packet or ping: programs often continue, and a
/// new session costs 2 kB of handshakes.
pub const USED_SESSION_LIFE: Duration = Duration::from_secs(180);
/// A session without traffic is kept for this long after its handshake: a node that looks for
/// neighbours only connects briefly.
pub const UNUSED_SESSION_LIFE: Duration = Duration::from_secs(30);
/// A node that no longer needs a session proposes to close it until the peer agrees. This is the
/// first pause; each further one is twice as long.
pub const REST_INTERVAL: Duration = Duration::from_secs(60);
/// Upper limit of that pause, so that a lost proposal is repeated.
pub const REST_INTERVAL_MAX: Duration = Duration::from_secs(960);
/// Newly opened sockets have this long to learn their reflexive addresses.
pub const SAMPLE_TIME: Duration = Duration::from_millis(800);
/// Sockets opened at the same time for this: enough to find the limits of a NAT's port block.
pub const SAMPLES_MAX: u16 = 48;
/// Time from the reply to a punch request to the first probe. Openers are sent before it.
pub const PUNCH_START_DELAY: Duration = Duration::from_millis(200);
/// The same for the node that has requested a punch between two ordinary NATs. Each side sends at
/// most eight openers, a millisecond apart.
pub const PLAIN_PUNCH_START_DELAY: Duration = Duration::from_millis(10);
/// Sockets of a punch stay open for this long after it ends. The peer may have selected a different
/// one, and learns which to use within [`nat::CHALLENGE_TIME`].
pub const PUNCH_CLOSE_DELAY: Duration = Duration::from_secs(2);
/// A punch request fails if there is no reply within this time: enough for four hops and for the
/// peer to sample its NAT first.
pub const PUNCH_REQUEST_TIMEOUT: Duration = Duration::from_secs(3);
/// Pause after a punch request without a reply.
pub const PUNCH_REQUEST_PAUSE: Duration = Duration::from_secs(5);
/// A hard punch costs both sides hundreds of datagrams. It is tried only if traffic with the peer
/// has been relayed for this long.
pub const RELAYED_BEFORE_HARD: Duration = Duration::from_secs(10);
/// After this long without a response over UDP, a node tries TCP.
pub const STREAM_AFTER: Duration = Duration::from_secs(3);
/// So many initiations to a peer behind a NAT are sent only through hops, if there are any. Later
/// ones go to its addresses too.
pub const INITIATIONS_THROUGH_HOPS: u32 = 3;
/// Replaces [`INITIATIONS_THROUGH_HOPS`] in a full mesh, while no packet waits for the peer and no
/// circuit leads to it. The pauses double then, so two initiations leave 3 s for a route to appear.
pub const IDLE_INITIATIONS_WITHOUT_CIRCUIT: u32 = 2;
/// URLs that a node dials in addition. One that works is enough.
pub const STREAM_URL_DIALS_MAX: usize = 3;
/// After this long, a node dials the next addresses.
pub const STREAM_RETRY: Duration = Duration::from_secs(10);
/// While a node has some peers, the pause doubles up to this one. The missing ones may just be off,
/// and an attempt with TLS can cost 6 kB.
pub const STREAM_RETRY_MAX: Duration = Duration::from_secs(120);
/// A stream is closed if it has carried neither a session nor a joiner's message by then, because a
/// node accepts and dials only a few. Allows for three lost packets in a handshake.
pub const STREAM_PROOF_TIME: Duration = Duration::from_secs(15);
/// Afterwards, streams are checked at this interval.
pub const STREAM_CHECK_INTERVAL: Duration = Duration::from_secs(60);
/// The TCP port that nearly every network allows.
pub const STREAM_PORT: u16 = 443;
/// Interval at which UDP is tried for peers that are connected over TCP.
pub const UDP_RETRY: Duration = Duration::from_secs(60);

/// Labels that a node stores: one for each end of its own circuits and two for each circuit that it
/// relays.
pub const LABELS_MAX: usize = 4096;
/// Circuits to one peer: the one in use, the spare, and the one being opened. More stay open only
/// while a side uses them.
pub const CIRCUITS_PER_PEER_MAX: usize = 3;
/// Circuits that we relay for one neighbour.
pub const RELAYED_CIRCUITS_PER_NEIGHBOUR_MAX: usize = 512;
/// Longest time for opening a circuit: a round trip over four hops of 250 ms.
pub const CIRCUIT_OPEN_TIME: Duration = Duration::from_secs(2);
/// Shortest timeout for opening a circuit, if the round-trip times are low.
pub const CIRCUIT_OPEN_TIME_MIN: Duration = Duration::from_millis(400);
/// Minimum time between two requests for a circuit to the same peer. After roaming, the first reply
/// may still go to our previous address while the hop validates the new one. With the second,
/// packets must flow again within a second.
pub const CIRCUIT_RETRY: Duration = Duration::from_millis(500);
/// A peer that can be dialled directly has this long to respond before a circuit is requested:
/// longer than a handshake around the world. Otherwise every new session would involve a third
/// node.
pub const DIRECT_DIAL_HEAD_START: Duration = Duration::from_millis(400);
/// The same for an anchor beyond a full mesh, while no packet waits. If it answers late, it is
/// probably busy.
pub const ANCHOR_DIAL_HEAD_START: Duration = Duration::from_secs(5);
/// A circuit over which no session was established within this time is closed: longer than two
/// handshakes over four hops, one of them lost.
pub const CIRCUIT_TRIAL: Duration = Duration::from_secs(4);
/// Longest interval between requests for a circuit to a peer that no hop reaches.
pub const CIRCUIT_RETRY_MAX: Duration = Duration::from_secs(20);
/// Longest interval between requests for a circuit beyond a full mesh, while no packet waits for it.
pub const BACKGROUND_CIRCUIT_RETRY_MAX: Duration = Duration::from_secs(60);
/// First hops that are remembered as unable to reach a peer.
pub const TRIED_HOPS_MAX: usize = 8;
/// A relayed circuit without traffic is closed after this long: longer than the longest probe
/// interval of a path in use.
pub const RELAY_IDLE_TIME: Duration = Duration::from_secs(120);
/// Links are advertised this long after a change, so that a burst causes one record.
pub const LINK_STATE_DELAY: Duration = Duration::from_millis(100);
/// Minimum time between two link-state records. It doubles while links keep changing: every record
/// is flooded to all nodes, and while a network starts, all of them have changes.
pub const LINK_STATE_PAUSE: Duration = Duration::from_millis(400);
/// Upper limit of that pause: other nodes must learn of a new route in time to replace a lost one.
pub const LINK_STATE_PAUSE_MAX: Duration = Duration::from_millis(3200);
/// Longest pause between link states beyond a full mesh. Links that keep changing there are a sign
/// of overload, which their records would prolong.
pub const LINK_STATE_PAUSE_MAX_PARTIAL: Duration = Duration::from_secs(60);
/// This long after the end of a pause, the next one is the shortest again.
pub const LINK_STATE_REST: Duration = Duration::from_secs(5);
/// Unimportant changes are advertised at most this often, because each record is flooded to all
/// nodes. These are round-trip times, which vary constantly on Wi-Fi and on busy machines, and beyond
/// a full mesh also links, while half of the advertised ones still exist.
/// The pause is multiplied by the number of peers divided by `FULL_MESH_MAX`.
pub const LINK_DETAILS_PAUSE: Duration = Duration::from_secs(1800);
/// Nodes in the view of the mesh: more cannot be displayed usefully, and the reply stays below a
/// megabyte.
pub const MESH_SHOWN_MAX: usize = 256;
/// Interval at which round-trip times are checked for changes.
pub const LINK_STATE_INTERVAL: Duration = Duration::from_secs(30);
/// The same without connected peers. A new link is still advertised after [`LINK_STATE_DELAY`].
pub const LINK_STATE_INTERVAL_ALONE: Duration = Duration::from_secs(3600);

/// From this rate on, packets are not shaped: 460 Mbit/s of full ones. Shaping would cost a
/// noticeable part of a core.
pub const FAST_PACKETS_PER_SECOND: f64 = 40_000.0;
/// Shaping ends only if the path has also carried this much, so that a flood of packets does not
/// end it on a slow link.
pub const FAST_BYTES_PER_SECOND: u64 = 25_000_000;
/// On a long path, they are still shaped if more than this share needs a repair.
pub const FAST_REPAIR_SHARE: f64 = 1e-4;
/// Shaping sleeps for this long after such a second, so that it does not wake between two
/// transfers.
pub const FAST_HOLD: Duration = Duration::from_secs(30);

/// At this interval, a leaf exchanges one of its lighthouses if another has a nearer id.
pub const REBALANCING_INTERVAL: Duration = Duration::from_secs(60);

/// A member gives up a call after this long.
pub const CALL_TIME: Duration = Duration::from_secs(45);
/// Pauses between the calls to a peer. The last one repeats. A peer that returns calls us.
pub const CALL_PAUSES: [Duration; 3] = [
    Duration::from_secs(2),
    Duration::from_secs(60),
    Duration::from_secs(1800),
];
/// Simultaneous calls. One peer that answers can introduce the others.
pub const CALLS_MAX: usize = 3;
/// A call that we find as we begin to listen has waited in the DHT, unless its date is within this
/// many seconds of ours. A caller with a wrong clock is heard when it repeats the call.
pub const CALL_AGE_MAX_S: u64 = 20;
/// Keys that are tried on one call. Each of a peer takes an X25519 operation, so 5 ms in all.
pub const CALL_KEYS_MAX: usize = 100;
/// Slots of absent issuers at which a member listens.
pub const STAND_IN_SLOTS_MAX: usize = 2;

/// `status` and `why` report a failed meeting for this long. A peer that is still running has called
/// again by then.
pub const MEETING_MEMORY: Duration = Duration::from_secs(45 * 60);
/// Simultaneous meetings.
pub const MEETINGS_MAX: usize = 8;
/// Searches for ports. One that fails sends 1 MB, and costs our NAT 6,000 mappings.
pub const SEARCH_RATE: Rate = Rate::every(Duration::from_secs(300), 10);

const YEAR_S: u64 = 365 * 24 * 3600;

/// Largest error of a clock that a node copes with, in seconds. A machine without a battery starts
/// in 1970.
pub const CLOCK_ERROR_S_MAX: u64 = 200 * YEAR_S;
/// A peer without a session votes on the time for this long after its last handshake, which covers
/// a short outage.
pub const CLOCK_READING_LIFE: Duration = Duration::from_secs(600);
/// An address record with an earlier date than the latest one is ignored for this long. Afterwards
/// it counts, because its node's clock may have been set back.
pub const ADDRESS_RECORD_ORDER_TIME: Duration = Duration::from_secs(60);
/// After this many searches (about two minutes), nodes that miss each other also use the undated
/// keys of the DHT. DHT nodes can recognize those keys on later days, so they are the last resort.
pub const UNDATED_AFTER_SEARCHES: usize = 4;

/// Stored contacts that a node dials while it is alone: all that an enrolment provides, and a few
/// more.
pub const CONTACTS_DIALLED_MAX: usize = 8;
/// Unlisted peers of one node. The rest of [`crate::limits::PEERS_MAX`] is reserved for listed
/// members.
pub const UNLISTED_PEERS_MAX: usize = 1536;
/// An unlisted member keeps a session for this long after its last packet, because the other end
/// cannot dial it.
pub const UNLISTED_USED_SESSION_LIFE: Duration = Duration::from_secs(1800);
/// Circuits from unknown nodes that wait for a handshake: a second's worth of initiations.
pub const STRANGER_CIRCUITS_MAX: usize = 256;
/// Interval at which a node forgets public members that have gone. It is longer than any handshake.
pub const SWEEP_INTERVAL: Duration = Duration::from_secs(30);

/// Interval at which entry nodes announce themselves: DHT nodes forget announcements after 15 to 30
/// minutes.
pub const ENTRY_NODE_ANNOUNCE_INTERVAL: Duration = Duration::from_secs(600);
