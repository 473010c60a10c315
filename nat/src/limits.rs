//! Every limit and duration of this crate, with its reason.

use std::time::Duration;

/// Probe interval for a path that carries traffic: it may have failed in one direction.
pub const PROBE_ACTIVE_INTERVAL: Duration = Duration::from_millis(700);
/// The same while its losses may decide between it and a detour. The 64 probes that are compared
/// then take 20 s instead of 50.
pub(crate) const PROBE_CONTESTED_INTERVAL: Duration = Duration::from_millis(250);
/// How often the traffic counters of an active path are checked. If we still send but no longer
/// receive, the path is probed at once. Together with [`SILENCE_TIMEOUT_MIN`], this detects a
/// silent failure of a path in use within half a second.
pub(crate) const TRAFFIC_CHECK_ACTIVE: Duration = Duration::from_millis(150);
/// Margin for the answer to such a probe, on top of twice the last round trip.
pub(crate) const SILENCE_MARGIN: Duration = Duration::from_millis(100);
/// Minimum timeout of such a probe. If other traffic arrives meanwhile, the path was only slow.
pub(crate) const SILENCE_TIMEOUT_MIN: Duration = Duration::from_millis(200);
/// A node that is awake anyway probes an idle path up to this much early. The probes of many idle
/// peers then coincide, and the machine can sleep in between. It is less than the interval of the
/// caller's review, which would otherwise shorten every pause.
pub const PROBE_SLACK: Duration = Duration::from_secs(4);
/// The slack is at most this part of the probe interval, so that it adds few probes.
pub(crate) const PROBE_SLACK_PARTS: u32 = 5;
/// Probe interval for an idle path: Linux drops an idle UDP mapping after 30 s.
pub const PROBE_IDLE_INTERVAL: Duration = Duration::from_secs(25);
/// While the peer probes an idle path, we do so only once in this many intervals, to measure
/// the round trip.
pub(crate) const OWN_PROBE_EVERY: u32 = 4;
/// Maximum time to wait for an answer; longer than any round trip on earth, satellites included.
pub const PROBE_TIMEOUT: Duration = Duration::from_secs(1);
/// Margin for an answer, on top of twice the last round trip.
pub(crate) const PROBE_MARGIN: Duration = Duration::from_millis(200);
/// Minimum time to wait for an answer, because machines pause.
pub const PROBE_TIMEOUT_MIN: Duration = Duration::from_millis(400);
/// A path is lost after the first probe and this many retries had no answer. Retries follow each
/// other quickly, and there are many of them because a hop may only just have learnt our new
/// address.
pub const PROBE_TRIES: u32 = 12;
/// A slow path gets this many round trips before it counts as overdue if it is idle, or as lost if it is
/// in use. That is TCP's timeout after a single measurement (RFC 6298, section 2.2). On an idle path, a round
/// trip counts only up to [`PROBE_IDLE_PAUSE_MAX`].
pub(crate) const PATIENCE_ROUND_TRIPS: u32 = 3;
/// Interval of retries on an idle path. Unless they back off, it is lost after 7 s, so that a busy
/// machine does not lose it.
pub(crate) const PROBE_IDLE_PAUSE: Duration = Duration::from_millis(500);
/// The longest such interval, on a path whose last answer came late or whose retries back off.
pub(crate) const PROBE_IDLE_PAUSE_MAX: Duration = Duration::from_secs(4);
/// Every so many retries, all addresses are probed; otherwise only the primary path and its
/// fallbacks.
pub(crate) const PROBE_ALL_EVERY: u32 = 4;
/// Time for the primary path to answer when a peer sends from another address that does answer.
/// Longer than most round trips, and short enough to follow a peer that has moved within a second.
pub const CHALLENGE_TIME: Duration = Duration::from_millis(300);
/// When the round trip is known, the limit is one and a half round trips plus this margin. If the
/// answer arrives later still, we have merely moved from one working path to another, and may have
/// counted one loss too many.
pub(crate) const CHALLENGE_MARGIN: Duration = Duration::from_millis(100);
/// While neither path has answered and the peer keeps sending, both are probed again at this
/// interval: an answer may have gone to our previous address.
pub(crate) const CHALLENGE_RETRY: Duration = Duration::from_millis(100);
/// Minimum interval between challenges by the same address. It must be short: a path that has just
/// lost a challenge may be the only one left a moment later, and traffic must resume within a
/// second.
pub(crate) const CHALLENGE_INTERVAL: Duration = Duration::from_millis(500);
/// Probes of a lossy primary path in a challenge. With a tenth of the datagrams lost, all of them
/// fail in one of 750 challenges.
pub(crate) const LOSSY_CHALLENGE_PROBES: usize = 4;
/// Maximum number of challengers within [`CHALLENGE_INTERVAL`]: one address per family, and one
/// circuit from each side.
pub(crate) const CHALLENGERS_MAX: usize = 4;
/// A challenger that lost to the primary path is ignored for this long, unless a probe of the
/// primary path is unanswered. Regular probes check the primary path often enough while packets
/// arrive from elsewhere.
pub(crate) const FAILED_CHALLENGER_PAUSE: Duration = Duration::from_secs(60);
/// A probe counts as lost if one that was sent at least this much later is answered before it.
pub(crate) const REORDERING_MAX: Duration = Duration::from_millis(30);
/// Maximum number of outstanding probes per peer, enough for two rounds to all targets. The oldest
/// is dropped first.
pub(crate) const PROBES_MAX: usize = 24;
/// Maximum number of remembered addresses at which a peer was reached.
pub(crate) const REMEMBERED_MAX: usize = 4;
/// Maximum number of addresses per source, which is also the maximum in a record.
pub(crate) const PER_SOURCE_MAX: usize = 8;
/// Maximum number of addresses for a handshake or a round of probes, taken from all sources.
pub(crate) const DIALLED_MAX: usize = 12;
/// Datagrams sent to an unverified network before the first pause: an initiation, and its
/// repetition to some of the addresses there. If twenty members look for a peer that announced a
/// victim's addresses, the victim receives a hundred datagrams in the first minute.
pub(crate) const UNVERIFIED_BURST: u32 = 3;
/// The same limit for a node without other peers, because no other node can help it find this peer.
/// Two such nodes behind NATs try each other every 2 s for 30 s.
pub(crate) const UNVERIFIED_BURST_ISOLATED: u32 = 30;
/// The first pause. Each further pause is twice as long.
pub(crate) const UNVERIFIED_PAUSE: Duration = Duration::from_secs(10);
/// Datagrams after the first pause, the last one some hours later. After that, the peer has to
/// connect to us.
pub(crate) const UNVERIFIED_TRIES_MAX: u32 = 10;
/// A newer address record resets these counters, at most this often.
pub(crate) const UNVERIFIED_RENEW_AFTER: Duration = Duration::from_secs(60);
/// Maximum number of networks tracked per peer; more than a peer has addresses.
pub(crate) const UNVERIFIED_NETWORKS_MAX: usize = 24;
/// Maximum number of addresses that a punch probes.
pub(crate) const TARGETS_MAX: usize = 8;
/// Maximum number of hops in a circuit.
pub const HOPS_MAX: usize = 4;
/// Up to this many nodes, the search for a route reads the links of all. It runs for each circuit,
/// and a lighthouse knows thousands.
pub(crate) const SEARCHED_NODES_MAX: usize = 64;
/// Cost of a hop in addition to its round trips: processing, and one more node that may fail.
pub(crate) const HOP_COST_MS: u32 = 5;
/// Additional cost of a hop whose circuit failed; more than any detour on earth.
pub(crate) const PENALTY_MS: u32 = 2_000;
/// How long this penalty lasts.
pub(crate) const PENALTY_TIME: Duration = Duration::from_secs(30);

// The choice of paths for packets (`paths::choice`, `paths::uplinks`).

/// Interval of the probes on other paths while packets flow. A probe without an answer by then is
/// lost.
pub(crate) const CHOICE_ROUND: Duration = PROBE_TIMEOUT;
/// A path with a shorter round trip is on a local network, where TCP repairs losses faster than we
/// could.
pub(crate) const SLOW_ROUND_TRIP: Duration = Duration::from_millis(5);
/// So many of the latest 64 probes may be lost on a good path.
pub(crate) const LOSSES_BY_CHANCE: u32 = 2;
/// For this long after a lossy direct path was replaced, the next direct path starts with its
/// losses. If that one is clean, packets stay on a detour until it has answered 64 probes.
pub(crate) const INHERITED_LOSS_LIFE: Duration = Duration::from_secs(30);
/// The cost of a path that loses all probes: one per cent counts like 10 ms.
pub(crate) const LOSS_COST: Duration = Duration::from_secs(1);
/// A lossy primary path gives way to another, and a stalled one to its fallback, only after this
/// many unanswered retries.
pub(crate) const PATIENT_RETRIES: u32 = 5;
/// Maximum number of paths beside the primary one: the uplinks of both sides, circuits, and some
/// addresses.
pub(crate) const OTHER_PATHS_MAX: usize = 16;
/// Such a path is no longer used after this many unanswered rounds.
pub(crate) const MISSED_ROUNDS_MAX: u32 = 3;
/// Probes that both the primary path and a detour need before they are compared.
pub(crate) const DETOUR_PROBES_MIN: u32 = 4;
/// A detour must gain more than this, because it loads another machine, which may fail.
pub(crate) const DETOUR_MARGIN: Duration = Duration::from_millis(15);
/// Interval at which a route for a detour is computed, while the primary path is poor and in use.
pub(crate) const DETOUR_SEARCH_PAUSE: Duration = Duration::from_secs(15);
/// A detour that limits the rate also costs the time for this many bytes, the size of a picture.
pub(crate) const DETOUR_TRANSFER_BYTES: u64 = 128 << 10;
/// Its rate is known after this many rounds at the limit, when the slow start is over.
pub(crate) const DETOUR_SATURATED_ROUNDS: u32 = 4;
/// How long that rate is expected of detours to the same peer.
pub(crate) const DETOUR_RATE_LIFE: Duration = Duration::from_secs(600);
/// A working path stays in use for this long after a change. The time doubles with each further
/// change.
pub(crate) const CHOICE_HOLD: Duration = Duration::from_secs(10);
/// The maximum of that time.
pub(crate) const CHOICE_HOLD_MAX: Duration = Duration::from_secs(600);
/// A detour ends after this time without packets.
pub(crate) const CHOICE_IDLE_TIME: Duration = Duration::from_secs(30);
/// Minimum interval between reactions to stalls.
pub(crate) const STALL_INTERVAL: Duration = Duration::from_secs(1);
/// Time for the stalled path to answer after an alternative has. A pause of a shared link delays
/// both answers alike.
pub(crate) const STALL_GRACE: Duration = Duration::from_millis(10);
/// Maximum number of combined uplinks.
pub const UPLINKS_MAX: usize = 4;
/// Every so many rounds, an uplink without a path tries all addresses of the peer.
pub(crate) const UPLINK_SEARCH_EVERY: u32 = 4;
/// An uplink of the peer is used for this long after its latest offer, some of which may be lost.
pub(crate) const OFFER_LIFE: Duration = Duration::from_secs(5);

// Throttled UDP (`paths::throttling`). The rate is measured once a second.

/// A stream is tried after UDP has limited the packets for this many seconds. Short transfers would
/// gain nothing.
pub(crate) const THROTTLED_SECONDS: u32 = 10;
/// The first of them do not count for UDP's rate, because a policer lets a burst through.
pub(crate) const THROTTLED_BURST_SECONDS: u32 = 3;
/// So many seconds after a saturated one are limited too, if their rate stays the same.
pub(crate) const THROTTLED_GRACE_SECONDS: u32 = 3;
/// The same rate means a difference of less than this.
pub(crate) const THROTTLED_MARGIN_PERCENT: u64 = 20;
/// From this many bytes per second on, 50 Mbit/s, UDP counts as not throttled.
pub(crate) const THROTTLED_RATE_MAX: u64 = 6_250_000;
/// Time for either end to open the stream.
pub(crate) const TRIAL_DIAL_TIME: Duration = Duration::from_secs(10);
/// Minimum interval between changes of a peer's request for a stream.
pub(crate) const STREAM_REQUEST_PAUSE: Duration = Duration::from_secs(1);
/// Minimum interval between dials that a peer requests. Its URL could name a victim. An honest
/// peer waits [`THROTTLED_SECONDS`] before it asks again.
pub(crate) const TRIAL_DIAL_PAUSE: Duration = Duration::from_secs(10);
/// Time for the stream to show its rate. After a policer, BBR keeps its rate for up to 48 round
/// trips, and the stream is idle meanwhile.
pub(crate) const TRIAL_TIME: Duration = Duration::from_secs(20);
/// A trial ends earlier after so many seconds in which the paths have limited TCP without doubling
/// the rate. The stream fills the link's queue in those seconds.
pub(crate) const TRIAL_LOSING_SECONDS: u32 = 6;
/// The stream wins if both paths together deliver this many times UDP's rate. On a link that is
/// merely shared with others, a second flow gains less.
pub(crate) const TRIAL_GAIN: u64 = 2;
/// The seconds in a row for which that must hold. A stream that has won loses again if it limits
/// the packets to less than this gain for [`THROTTLED_SECONDS`].
pub(crate) const TRIAL_WINNING_SECONDS: u32 = 3;
/// Addresses of a peer that get a trial each before a lost one expires.
pub(crate) const TRIAL_ADDRESSES_MAX: usize = 4;
/// How long the result of a trial holds. The time doubles each time that it is repeated.
pub(crate) const TRIAL_HOLD: Duration = Duration::from_secs(600);
/// The maximum of that time.
pub(crate) const TRIAL_HOLD_MAX: Duration = Duration::from_secs(3 * 3600);

// Path MTU discovery (`path_mtu`), after RFC 8899 section 5.1.

/// MAX_PROBES: a length does not fit after this many unanswered probes, since a single one may be
/// lost by chance.
pub(crate) const MTU_PROBES_MAX: u32 = 3;
/// Margin for the answer to a probe, on top of twice the round trip. The probe is longer than the
/// one that measured the round trip, and machines pause.
pub(crate) const MTU_PROBE_MARGIN: Duration = Duration::from_millis(200);
/// PROBE_TIMER: maximum time to wait for an answer.
pub(crate) const MTU_PROBE_TIMEOUT_MAX: Duration = Duration::from_secs(1);
/// The search stops when its bounds are this close, in bytes: another probe is not worth half a per
/// cent of a packet.
pub(crate) const MTU_STEP: u16 = 8;
/// PMTU_RAISE_TIMER: how often a path in use is tested for a larger MTU.
pub(crate) const MTU_RAISE_INTERVAL: Duration = Duration::from_secs(600);
/// The first such interval after the MTU has fallen, which a short overload may have caused.
pub(crate) const MTU_RAISE_INTERVAL_MIN: Duration = Duration::from_secs(5);
/// CONFIRMATION_TIMER: while packets are sent, full-length packets are confirmed to arrive at this
/// interval.
pub(crate) const MTU_CONFIRM_INTERVAL: Duration = Duration::from_secs(10);
/// The same interval while enough bytes are sent for long packets. A steady flow of short ones hides
/// that those no longer arrive.
pub(crate) const MTU_CONFIRM_BUSY: Duration = Duration::from_secs(4);
/// The same interval if long packets pause or get no replies: a connection stalls like that when
/// they no longer fit.
pub(crate) const MTU_CONFIRM_SILENT: Duration = Duration::from_secs(2);
/// The minimum length of such a pause or silence.
pub(crate) const MTU_SILENCE: Duration = Duration::from_millis(500);

// Our own address as others observe it (`observe`).

/// Lifetime of an observation. Anchors repeat theirs far more often, and the restart of a NAT
/// becomes visible in time.
pub(crate) const OBSERVATION_LIFE: Duration = Duration::from_secs(600);
/// Maximum number of observations per family, for the main socket and for samples separately. The
/// oldest is dropped first. A round of samples produces 48.
pub(crate) const OBSERVATIONS_MAX: usize = 64;
/// Number of recent votes that count, one per observer and network. Three anchors that are queried
/// continuously can therefore outvote peers that saw our previous address.
pub(crate) const VOTES_MAX: usize = 5;
/// Number of observers in different networks that must agree before we advertise an address as
/// ours.
pub(crate) const VOTES_MIN: usize = 2;
/// Number of remote addresses needed to classify a mapping: two may agree by chance.
pub(crate) const CLASS_MIN: usize = 3;
/// Maximum number of addresses per family that are based on a single observer.
pub(crate) const TENTATIVE_MAX: usize = 4;
/// Lifetime of a dial-back result. The filtering of a NAT changes only when its owner reconfigures
/// it.
pub(crate) const DIAL_BACK_LIFE: Duration = Duration::from_secs(1800);
/// Number of fresh sockets that shows whether ports are assigned sequentially.
pub(crate) const SAMPLES_FEW: u16 = 4;
/// Number of fresh sockets that shows the bounds of a port block. With two observers each, they
/// yield 48 ports.
pub(crate) const SAMPLES_MANY: u16 = 24;
/// Minimum interval between rounds of fresh sockets, since each socket costs the NAT a mapping.
pub(crate) const SAMPLES_INTERVAL: Duration = Duration::from_secs(60);
/// Behind a sequential NAT, the next port can be predicted only if fresh sockets were sampled this
/// recently.
pub(crate) const SEQUENCE_FRESH: Duration = Duration::from_secs(3);
/// All observations of one round of fresh sockets arrive within this time.
pub(crate) const SAMPLES_ROUND: Duration = Duration::from_secs(1);
/// Maximum distance between two sequential ports. It allows for mappings that other hosts behind
/// the NAT open.
pub(crate) const SEQUENCE_GAP_MAX: i16 = 32;
/// Maximum size of a port block. Wider blocks have no advantage over trying all ports.
pub(crate) const BLOCK_MAX: u32 = 16_384;

// One hole punching attempt (`punch`).

/// The last openers with a low TTL are sent this long before the start.
pub(crate) const OPENER_LEAD: Duration = Duration::from_millis(150);
/// TTL that leaves our own NAT but does not reach the peer's.
pub(crate) const OPENER_TTL: u8 = 2;
/// Interval between openers from many sockets, because the NAT creates a mapping for each.
pub(crate) const OPENER_GAP: Duration = Duration::from_millis(1);
/// Number of rounds to all targets at each of the three paces.
pub(crate) const ROUNDS_PER_PACE: u32 = 10;
/// Interval between rounds: short around the start, longer for late answers.
pub(crate) const PACES: [Duration; 3] = [
    Duration::from_millis(50),
    Duration::from_millis(100),
    Duration::from_millis(200),
];
/// Interval between probes of many ports: 400 a second, which home routers can handle.
pub(crate) const SPRAY_GAP: Duration = Duration::from_micros(2500);
/// A caller that polls late may catch up on probes of at most this time.
pub(crate) const CATCH_UP: Duration = Duration::from_millis(20);
/// Number of sockets on the side with random ports. With 1,024 ports tried, 98 % of attempts
/// succeed.
pub(crate) const BIRTHDAY_SOCKETS: u16 = 256;
/// Number of ports tried against them in the first attempt.
pub(crate) const BIRTHDAY_PORTS: u16 = 1024;
/// Number of ports tried after that attempt failed.
pub(crate) const BIRTHDAY_PORTS_WIDE: u16 = 2048;
/// The lowest port that NATs assign.
pub(crate) const PORT_MIN: u16 = 1024;
/// Number of ports after the last known one that are tried against a sequential NAT.
pub(crate) const SEQUENCE_PORTS: u16 = 40;
/// How often each of them is tried, since packets get lost.
pub(crate) const SEQUENCE_PASSES: u32 = 4;
/// The side behind the sequential NAT sends with full TTL only this long after the start. If it
/// sent first, the other NAT might treat the packet as an attack.
pub(crate) const SEQUENCE_HOLD: Duration = Duration::from_millis(300);
/// Number of sockets on each side when both NATs are sequential.
pub(crate) const SEQUENCE_SOCKETS: u16 = 25;
/// Distance from the last known port to the port that both sides aim at. Other traffic may take the
/// ports in between.
pub(crate) const SEQUENCE_AIM: i16 = 20;
/// Interval between probes of sequential ports: 200 a second, since there are few of them.
pub(crate) const SEQUENCE_GAP: Duration = Duration::from_millis(5);
/// How often each of these sockets sends.
pub(crate) const SEQUENCE_ROUNDS: u32 = 10;
/// The largest product of two block sizes with a success rate of 98 %. It also limits the number of
/// probes.
pub(crate) const BLOCK_PRODUCT: u64 = 8_000_000;
/// Up to this product, the same number of probes succeeds in 62 % of attempts, which is worth the
/// cost. Beyond it, no attempt is made.
pub(crate) const BLOCK_PRODUCT_WEAK: u64 = 64_512 * 512;
/// Maximum number of sockets that one side opens to search port blocks.
pub(crate) const BLOCK_SOCKETS_MAX: u16 = 256;
/// Maximum number of sources of authenticated probes that are probed back in one attempt. One or
/// two are enough.
pub(crate) const ANSWERED_MAX: usize = 16;
/// How often each of them is probed.
pub(crate) const ANSWERED_PROBES: u32 = 5;
/// Interval between these probes; longer than most round trips.
pub(crate) const ANSWERED_GAP: Duration = Duration::from_millis(200);
/// Time to wait after the last probe: answers may still arrive, and the peer may have started
/// later.
pub(crate) const LINGER: Duration = Duration::from_millis(1500);

// An attempt without a common start (`punch::plan::repeated`).

/// Interval between the rounds of a search. Even the worst NATs keep a mapping four times as long.
pub(crate) const REPEAT_INTERVAL: Duration = Duration::from_secs(5);
/// The TTLs of openers, two in each round. They pass a home's routers first, and then a carrier's NAT
/// behind a hotspot. The six rounds are the budget of a search: 6,144 ports, of which the first 1,024
/// find one of 256 sockets in 98 % of attempts.
pub(crate) const REPEAT_TTLS: [Option<u8>; 7] =
    [Some(3), Some(5), Some(8), Some(12), None, None, None];
/// The search begins this much later than the openers of a peer that starts at the same time.
pub(crate) const REPEAT_SPRAY_LAG: Duration = Duration::from_millis(500);
/// Interval between plain probes in the first second, and afterwards.
pub(crate) const REPEAT_PLAIN_GAPS: [Duration; 2] =
    [Duration::from_millis(250), Duration::from_secs(1)];
/// A path on which a knock was answered gets initiations for this long, without the limit of
/// unverified addresses.
pub(crate) const OPENED_LIFE: Duration = Duration::from_secs(30);

// The sequence of attempts (`escalation`).

/// Pause after a successful attempt, and after a failed easy one if there is a higher level to try.
pub(crate) const EASY_PAUSE: Duration = Duration::from_secs(5);
/// Pauses after easy attempts without a higher level. The last pause repeats for ever, because
/// networks change and a path that has just failed often recovers soon. An attempt is some hundred
/// probes, 13 kB. At one a minute with each neighbour, attempts were two thirds of the traffic of
/// an idle node.
pub(crate) const EASY_PAUSES: [Duration; 6] = [
    Duration::from_secs(5),
    Duration::from_secs(15),
    Duration::from_secs(60),
    Duration::from_secs(5 * 60),
    Duration::from_secs(15 * 60),
    Duration::from_secs(60 * 60),
];
/// Maximum pause between easy attempts while packets are relayed.
pub(crate) const EASY_PAUSE_IN_USE: Duration = Duration::from_secs(60);
/// Pauses after hard attempts, which cost NATs hundreds of mappings.
pub(crate) const HARD_PAUSES: [Duration; 4] = [
    Duration::from_secs(60),
    Duration::from_secs(5 * 60),
    Duration::from_secs(15 * 60),
    Duration::from_secs(60 * 60),
];
/// Minimum time between our last easy attempt and one that the peer requests.
pub(crate) const ANSWER_PAUSE: Duration = Duration::from_secs(1);
/// A peer may request a hard attempt this much before our own next one is due, because each side
/// counts from its own end of the last attempt.
pub(crate) const ANSWER_SLACK: Duration = Duration::from_secs(10);
/// Number of past attempts kept for diagnosis.
pub(crate) const HISTORY_MAX: usize = 16;

// Lifetime of NAT mappings (`lifetime`).

/// Keepalive intervals, shortest first. A node starts with [`KEEPALIVE_FIRST`].
pub(crate) const KEEPALIVES: [Duration; 6] = [
    Duration::from_secs(4),
    Duration::from_secs(8),
    Duration::from_secs(15),
    Duration::from_secs(25),
    Duration::from_secs(55),
    Duration::from_secs(110),
];
/// Index of the first interval in [`KEEPALIVES`]: half of the 30 s after which Linux drops a
/// mapping.
pub(crate) const KEEPALIVE_FIRST: usize = 2;
/// A mapping must outlive the interval by this margin, or by a quarter of the interval if that is
/// less.
pub(crate) const KEEPALIVE_MARGIN: Duration = Duration::from_secs(2);
/// The spare socket is primed twice, this far apart. Linux keeps a mapping longer once traffic in
/// both directions has lasted 2 s.
pub(crate) const PRIME_GAP: Duration = Duration::from_secs(3);
/// An unanswered ping or dial-back request is repeated after this time.
pub(crate) const MEASURE_TIMEOUT: Duration = Duration::from_secs(2);
/// Attempts of each before it counts as failed, since packets get lost.
pub(crate) const MEASURE_TRIES: u32 = 3;
/// Pause after a failed measurement: the anchor did not answer, or was busy.
pub(crate) const MEASURE_RETRY: Duration = Duration::from_secs(60);
/// Pause after a completed measurement.
pub(crate) const MEASURE_PAUSE: Duration = Duration::from_secs(3600);
