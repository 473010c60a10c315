//! Every deadline and maximum of this crate, with its reason.

use std::time::Duration;

use sdk::{BlockSize, Rate};

// Links and shares.

/// The agent's UDP port. It is fixed, so that a firewall can allow it and links survive a restart.
pub(crate) const PORT: u16 = 7890;
/// A gateway's other UDP port, at which visitors and owners measure their NATs. It is fixed for
/// firewalls, and lies below [`PORT`], because the agents of further networks tend to get the ports
/// above.
pub(crate) const OTHER_PORT: u16 = 7889;
/// Lifetime of a private link without `--for`, in seconds: a forgotten link must not stay open.
pub(crate) const LIFETIME_DEFAULT_S: u64 = 86_400;
/// Longest limited lifetime, in seconds. The expiry in a link has 32 bits.
pub(crate) const LIFETIME_MAX_S: u64 = 3650 * 86_400;
/// Addresses of each role in a link. Each one enlarges the QR code, and a visitor sends datagrams
/// to all.
pub(crate) const ADDRESSES_MAX: usize = 2;
/// Bytes that `open` reads from standard input: a link within a message.
pub(crate) const INPUT_BYTES_MAX: u64 = 16 << 10;
/// Lines of that input. The text is parsed again after each one.
pub(crate) const INPUT_LINES_MAX: usize = 100;
/// Characters of a link: twice the length of the longest link. Each word in that range may cost a
/// signature check.
pub(crate) const LINK_DIGITS_MAX: usize = 900;
/// Shares of an agent, including ended ones. Each has a record in the DHT.
pub(crate) const SHARES_MAX: usize = 64;
/// An ended share is kept this many seconds, so that the owner sees its visits and late visitors
/// get the reason.
pub(crate) const ENDED_RETENTION_S: u64 = 86_400;
/// An ended share stays registered at gateways for this many seconds. After that, its link no
/// longer shows that the owner is online.
pub(crate) const ENDED_REGISTERED_S: u64 = 600;
/// Private shares with a rendezvous key of their own. Each key costs almost three DHT queries a
/// second.
pub(crate) const PRIVATE_RENDEZVOUS_MAX: usize = 4;
/// Largest value of `--uses`. The agent stores each use.
pub(crate) const USES_MAX: i64 = 1000;
/// Visitors of one share at a time. Each QUIC connection counts, because it has its own buffers.
pub(crate) const VISITORS_MAX: usize = 256;
/// Entries in the log of a share: all connected visitors, and as many earlier ones.
pub(crate) const VISITS_MAX: usize = 2 * VISITORS_MAX;
/// Pause between writes of the log, so that visitors cannot keep the disk busy.
pub(crate) const SAVE_INTERVAL: Duration = Duration::from_secs(5);
/// Interval for reading the wall clock and the local addresses. Both change without notice, and an
/// expiry may take 2 s.
pub(crate) const CHECK_INTERVAL: Duration = Duration::from_millis(500);
/// Time for the DHT and the gateways to answer before a new link is printed without them.
pub(crate) const READY_TIMEOUT: Duration = Duration::from_secs(6);
/// Interval for checking whether the DHT and the gateways have answered. It is short, because the
/// user is waiting.
pub(crate) const READY_INTERVAL: Duration = Duration::from_millis(50);
/// Time for a service to appear after `publish` has returned. A mistyped name is reported this
/// late.
pub(crate) const PUBLISH_TIMEOUT: Duration = Duration::from_secs(2);
/// The address of a published service is reused this long, so that visitors cannot keep the node
/// busy.
pub(crate) const TARGET_TTL: Duration = Duration::from_secs(1);
/// Time for the node or the service to answer. Both run on this machine.
pub(crate) const TARGET_TIMEOUT: Duration = Duration::from_secs(5);

// The socket and the DHT.

/// Requested size of the socket's buffers: one socket carries the bursts of all visitors.
pub(crate) const SOCKET_BUFFER_BYTES: usize = 2 << 20;
/// Bytes of a received datagram: more than QUIC sends, and enough for the responses of the DHT.
pub(crate) const DATAGRAM_BYTES_MAX: u16 = 2048;
/// Datagrams or events that are queued for a task. Further ones are dropped.
pub(crate) const QUEUE_MAX: usize = 1024;
/// Relayed paths that a socket remembers. The next datagram restores an evicted one.
pub(crate) const RELAYED_MAX: usize = 4096;
/// Time for resolving the names of bootstrap nodes before a search starts without them.
pub(crate) const RESOLVE_TIMEOUT: Duration = Duration::from_secs(3);
/// Pause before resolving names again, or before retrying a record that no node has stored.
pub(crate) const DHT_RETRY: Duration = Duration::from_secs(10);
/// Pause between a visitor's lookups. libtorrent blocks clients that send five queries a second.
pub(crate) const LOOKUP_PAUSE: Duration = Duration::from_secs(2);
/// Pause between a visitor's lookups after a long outage, so that a forgotten `open` does not
/// burden the DHT.
pub(crate) const LOOKUP_PAUSE_MAX: Duration = Duration::from_secs(30);
/// Head start of public addresses and gateways. If they answer, the DHT does not learn of the
/// visit.
pub(crate) const LOOKUP_DELAY: Duration = Duration::from_millis(750);

// Paths.

/// TTL of the openers of an introduction. It passes a home router and a carrier's NAT, but does not
/// reach the other side's NAT. It exceeds the TTL between members, because a visitor may send
/// nothing else until a punch arrives.
pub(crate) const INTRODUCTION_TTL: u8 = 4;
/// Probes to one unverified address, which may be a victim's. That makes five in an attempt.
pub(crate) const INTRODUCTION_RATE: Rate = Rate::per_second(1, 2);
/// Introductions that a visitor starts for the address in a relayed Pong. Each gateway causes one
/// such Pong a second, but a hostile one can send any number.
pub(crate) const REFERRAL_RATE: Rate = Rate::per_second(1, 2);
/// Time from the first openers to the first probes. It lets the other side send its openers.
pub(crate) const PUNCH_DELAY: Duration = Duration::from_millis(200);
/// Addresses that an owner punches at a time. Anyone can supply an address, so this bounds the
/// traffic that an attacker can cause.
pub(crate) const PUNCHES_MAX: usize = 256;
/// Ports of one subscriber that an owner punches at a time, so that this traffic cannot all go to
/// one victim.
pub(crate) const SOURCE_PUNCHES_MAX: usize = SOURCE_CONNECTIONS_MAX;
/// Time for the owner to read its mailbox. After it, a visitor pings the owner's NAT without having
/// received a punch.
pub(crate) const PUNCH_TIMEOUT: Duration = Duration::from_secs(4);
/// Duration of the attempt to replace a relayed path. It covers all punches.
pub(crate) const SEARCH_BURST: Duration = Duration::from_secs(5);
/// Interval of pings. It does not shrink during a search, because the owner may be silent from
/// overload.
pub(crate) const PING_INTERVAL: Duration = Duration::from_secs(1);
/// A path has failed after this silence: two lost pings and a slow answer.
pub(crate) const PATH_TIMEOUT: Duration = Duration::from_secs(3);
/// A direct path that a search cannot find again is pinged until this long after its last answer.
/// Its connection has ended by then.
pub(crate) const SILENT_PATH_TIMEOUT: Duration = Duration::from_millis(IDLE_TIMEOUT_MS as u64);
/// A path on which the handshake has failed is avoided this long, so that another one gets its
/// turn.
pub(crate) const PATH_PENALTY: Duration = Duration::from_secs(3);
/// Time for the first connection of `open`: several lookups in the public DHT.
pub(crate) const OPEN_TIMEOUT: Duration = Duration::from_secs(30);
/// Time for measuring the latency of a link: one lookup and the punches.
pub(crate) const PROBE_TIMEOUT: Duration = Duration::from_secs(6);

// Negotiated attempts.

/// Time on a relayed path before the first offer. By then, the introduction has had its chance, and
/// the owner has admitted the visitor.
pub(crate) const OFFER_DELAY: Duration = Duration::from_secs(2);
/// Time for the owner to measure its NAT and to answer.
pub(crate) const OFFER_TIMEOUT: Duration = Duration::from_secs(4);
/// Longest pause between offers without an answer, and the pause if the NATs seem to allow no
/// direct path. Each offer needs a survey, and an old owner never answers.
pub(crate) const OFFER_PAUSE_MAX: Duration = Duration::from_secs(900);
/// Longest round trip that an owner believes. A visitor must not keep it waiting.
pub(crate) const ROUND_TRIP_MAX: Duration = Duration::from_secs(1);
/// Time for the gateways to answer one round of a survey.
pub(crate) const SURVEY_ROUND_TIMEOUT: Duration = Duration::from_millis(800);
/// Pause before a survey repeats the Hellos without an answer. It allows three tries in a round.
pub(crate) const SURVEY_RESEND: Duration = Duration::from_millis(270);
/// Rounds of a survey: the main socket, a few fresh sockets, and many.
pub(crate) const SURVEY_ROUNDS_MAX: u8 = 3;
/// Datagrams of the longest survey. Repeated ones need no new mapping, and do not count.
pub(crate) const SURVEY_COST: u64 = 60;
/// The number of a survey's first socket. All of them lie below [`ATTEMPT_SOCKETS`].
pub(crate) const SURVEY_FIRST_SOCKET: u16 = 1;
/// The addresses that one operator may control. `nat` counts one observer in each.
pub(crate) const OPERATOR: BlockSize = BlockSize::new(16, 32);
/// Socket numbers that an attempt of `nat` may use. Each attempt starts at a multiple of it.
pub(crate) const ATTEMPT_SOCKETS: u16 = 256;
/// Datagrams of an owner's surveys and negotiated attempts. The burst covers about 12 attempts. The
/// rate covers one 2,048-port search a minute.
pub(crate) const NEGOTIATION_RATE: Rate = Rate::per_second(NEGOTIATION_SECOND_COST, 8192);
/// While this much of [`NEGOTIATION_RATE`] is left, a subscriber may exceed its probes, because a
/// school has many visitors behind one address. It is three quarters, and more than the largest
/// attempt.
pub(crate) const NEGOTIATION_RESERVE: u64 = 6144;
/// A second of an attempt costs this much of its subscriber's time budget, because only one attempt
/// runs at a time.
pub(crate) const NEGOTIATION_SECOND_COST: u64 = 32;
/// One subscriber gets at most a quarter of [`NEGOTIATION_RATE`], and of the time. Even if the
/// largest attempt overdraws it, the total has a rest.
pub(crate) const SOURCE_NEGOTIATION_RATE: Rate =
    Rate::per_second(NEGOTIATION_SECOND_COST / 4, 2048);
/// Subscribers that can each get that quarter. More of them share the same half, so that the other
/// half remains for newcomers.
pub(crate) const NEGOTIATING_SOURCES: u64 = 2;
/// Probes of a visitor's negotiated attempts, whose target the owner can choose freely. The widest
/// search can overdraw the burst, and the next offer then waits a second for every four probes of
/// debt.
pub(crate) const UPGRADE_RATE: Rate = Rate::per_second(4, 4096);
/// Spare sockets that carry the paths of an owner's visitors. A further subscriber displaces the one
/// that has the most.
pub(crate) const HELD_SOCKETS_MAX: u16 = 128;
/// Such a socket is closed after this time without a ping. Its connection has ended by then.
pub(crate) const HELD_SOCKET_TIMEOUT: Duration = Duration::from_millis(IDLE_TIMEOUT_MS as u64);
/// Spare sockets get 1/N of the open files. With the usual limit of 1024, that is enough for an
/// attempt.
pub(crate) const SPARE_FILE_DIVISOR: u64 = 3;

// Gateways.

/// Lease of the agent's application records. Renewals are idle traffic.
pub(crate) const RECORD_TTL: Duration = Duration::from_secs(1200);
/// Gateways that an owner tries, because a firewall may block some.
pub(crate) const GATEWAYS_MAX: usize = 8;
/// A gateway's role is reused this long, so that changing records cannot keep the node busy.
pub(crate) const ROLE_TTL: Duration = Duration::from_secs(600);
/// Interval of registrations. It keeps the NAT's mapping, and bounds the outage after a change of
/// address.
pub(crate) const REGISTER_INTERVAL: Duration = Duration::from_secs(5);
/// First pause between registrations after a change, while our record reaches the gateway. It
/// doubles each time.
pub(crate) const REGISTER_RETRY: Duration = Duration::from_millis(250);
/// A registration ends after three lost renewals.
pub(crate) const REGISTRATION_TTL: Duration = Duration::from_secs(20);
/// Maximum number of rendezvous keys that a member registers, which is also the limit of a gateway
/// with version 0.2.0. Its open shares need at most five. Ended shares use the rest.
pub(crate) const RENDEZVOUS_MAX: usize = 8;
/// Registrations at a gateway.
pub(crate) const REGISTRATIONS_MAX: usize = 1024;
/// A cookie is valid for one or two periods of this many seconds. After that, a visitor that has
/// left gets no traffic.
pub(crate) const COOKIE_PERIOD_S: u64 = 15;
/// Bytes per second that a gateway relays for one registration: 40 Mbit/s, the uplink of a home.
pub(crate) const RELAY_RATE: u64 = 5_000_000;
/// Bytes per second that a gateway relays for all registrations from one subscriber, so that one
/// member leaves room for others.
pub(crate) const RELAY_RATE_SOURCE: u64 = 2 * RELAY_RATE;
/// Bytes per second that a gateway relays in total.
pub(crate) const RELAY_RATE_TOTAL: u64 = 4 * RELAY_RATE;

// Connections.

/// Time for the handshake and the admission: three round trips, with losses, while a crowd arrives.
pub(crate) const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);
/// Direct connections that are not yet admitted.
pub(crate) const HANDSHAKES_MAX: usize = 512;
/// Connections through one gateway that are not yet admitted. A gateway can invent addresses, and
/// must not use up the handshakes of other paths.
pub(crate) const RELAYED_HANDSHAKES_MAX: usize = 128;
/// Open files that the agent plans with, unless its limit is lower. The systemd unit allows this
/// many.
pub(crate) const FILES_MAX: u64 = 16_384;
/// Sockets to services get 1/N of these files: in total, and for one subscriber at a share. The rest
/// keeps `share remove` working.
pub(crate) const FILE_DIVISORS: [u64; 2] = [2, 16];
/// Connections from one IPv4 address or IPv6 /56: a school class behind one NAT.
pub(crate) const SOURCE_CONNECTIONS_MAX: usize = 64;
/// A connection survives an outage of this length, which is enough to find an owner at a new
/// address.
pub(crate) const IDLE_TIMEOUT_MS: u32 = 40_000;
/// Interval of QUIC's keepalives.
pub(crate) const KEEPALIVE: Duration = Duration::from_secs(5);
/// Time for sending the close of all connections when the process ends.
pub(crate) const CLOSE_TIMEOUT: Duration = Duration::from_millis(300);
/// TCP connections of one visitor, or its local UDP clients. A browser opens six.
pub(crate) const STREAMS_MAX: u32 = 64;
/// Large UDP payloads in flight in one direction.
pub(crate) const LARGE_PAYLOADS_MAX: u32 = 16;
/// Bytes of a UDP payload with its flow number.
pub(crate) const PAYLOAD_BYTES_MAX: usize = 65_535;
/// Bytes that a connection buffers before admission: enough for the request.
pub(crate) const UNADMITTED_WINDOW_BYTES: u32 = 4096;
/// Bytes that an admitted connection buffers in each direction: 160 Mbit/s at 100 ms.
pub(crate) const WINDOW_BYTES: u32 = 2 << 20;
/// Bytes that one stream buffers, so that a stalled reader does not block the others.
pub(crate) const STREAM_WINDOW_BYTES: u32 = WINDOW_BYTES / 4;
/// Bytes of datagrams that a connection buffers. Games prefer loss to delay.
pub(crate) const DATAGRAM_BUFFER_BYTES: usize = 128 << 10;

// Browsers.

/// The port that a URL need not name.
pub(crate) const HTTPS_PORT: u16 = 443;
/// The TCP port at a gateway's mesh addresses, to which owners connect. It follows those of the
/// other programs.
pub(crate) const WEB_PORT: u16 = 7886;
/// Time for a gateway or the DNS to answer: a handshake of the nodes, and the gossip of one record.
pub(crate) const WEB_TIMEOUT: Duration = Duration::from_secs(10);
/// First pause before a tunnel is opened again. It doubles with each failure.
pub(crate) const WEB_RETRY: Duration = Duration::from_millis(250);
/// Longest pause before a tunnel is reopened or listening is retried. It bounds the delay after a
/// gateway has returned.
pub(crate) const WEB_RETRY_MAX: Duration = Duration::from_secs(10);
/// Shares that a gateway serves to browsers. Each has a socket and buffers.
pub(crate) const WEB_TUNNELS_MAX: usize = 1024;
/// Bytes of a gateway's first message: a domain and two addresses, or one sentence.
pub(crate) const WEB_OFFER_BYTES_MAX: u32 = 1024;
/// Bytes of a domain: the 253 of the DNS, less the label of a share.
pub(crate) const DOMAIN_BYTES_MAX: usize = 220;

/// Size of a network's link in an entry. The rest of a DHT item holds the longest title and link.
pub(crate) const JOIN_BYTES_MAX: usize = 600;
/// Time after which `find` shows the entries that it has, because liars can prolong a search.
pub(crate) const FIND_TIMEOUT: Duration = Duration::from_secs(30);
/// Concurrent latency measurements. More would delay each other, as each may need two DHT lookups.
pub(crate) const PROBES_AT_ONCE: usize = 16;
/// Titles that are remembered, counted separately for used titles and recent results: years of use
/// in a small file.
pub(crate) const KNOWN_TITLES_MAX: usize = 4096;
/// DHT nodes that a user remembers: as many as the DHT client accepts.
pub(crate) const KNOWN_NODES_MAX: usize = 32;

/// Connected visitors stay this long after the node has stopped, so that its restart does not end
/// their transfers.
pub(crate) const NODE_RESTART: Duration = Duration::from_secs(5);
