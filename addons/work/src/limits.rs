//! Every deadline and maximum of the agent, with its reason.

use std::time::Duration;

/// Time for which a silent machine keeps its slots. It covers a reboot.
pub(crate) const GRACE_DEFAULT_S: u32 = 60;
/// The longest grace period: a month. Work that should wait longer needs a volume.
pub(crate) const GRACE_MAX_S: u32 = 30 * 86_400;
/// The smallest etcd that survives a failure.
pub(crate) const ETCD_MEMBERS_DEFAULT: u32 = 3;
/// Memory that is reserved for a container that requests none: enough for a small script.
pub(crate) const MEMORY_DEFAULT: u64 = 32 << 20;
/// CPU time that is reserved for a container that requests none. Most programs are idle.
pub(crate) const MILLICPUS_DEFAULT: u32 = 10;
/// The disk space of a first offer: some images and their data.
pub(crate) const DISK_DEFAULT: u64 = 10 << 30;
/// The additional replicas during a rollout, as in Kubernetes.
pub(crate) const SURGE_DEFAULT: work_model::Amount = work_model::Amount::Percent(25);

/// Characters of a workload's name. This leaves room for `work.` and `-etcd-0` in the ID of a wire.
pub(crate) const WORKLOAD_NAME_MAX: usize = 52;
/// Characters of a scheduled job's name. Its ordinals have eight digits.
pub(crate) const SCHEDULED_NAME_MAX: usize = 50;
/// Characters of a claim's name in the label of its volume, which also has a digest and the `uid`.
pub(crate) const CLAIM_PREFIX_MAX: usize = 29;
/// Completions of a job. Each keeps its slot, and one machine may have to run all.
pub(crate) const COMPLETIONS_MAX: u32 = 100;
/// Characters of other names: two labels, for a name in a namespace.
pub(crate) const NAME_MAX: usize = 128;
/// Containers of a replica. Each is a unit of systemd.
pub(crate) const CONTAINERS_MAX: usize = 8;
/// Imports of a container. Each copies an object.
pub(crate) const IMPORTS_MAX: usize = 256;
/// Bytes that imports add to a container: three full config maps in base64.
pub(crate) const IMPORTED_MAX: usize = 4 << 20;
/// Ports of a service. Each is a rule in every replica.
pub(crate) const PORTS_MAX: usize = 32;
/// Bytes of a manifest. kubectl stores up to three copies of a config map of 1 MiB.
pub(crate) const MANIFEST_MAX: usize = 4 << 20;
/// Bytes of all manifests, which are also in memory. A deployer with limited grants gets at most
/// half, which is all that version 0.2.0 has stored.
pub(crate) const STORE_MAX: usize = 128 << 20;
/// Names that a machine remembers, including deleted ones. They fill a file of 4 MB.
pub(crate) const OBJECTS_MAX: usize = 20_000;
/// A generation may exceed the Unix time in milliseconds by this much, so no author can exhaust an
/// object's generations.
pub(crate) const GENERATION_LEAD: u128 = 1 << 32;

/// Bytes of a record's value. The daemon allows 1040 with the name.
pub(crate) const RECORD_MAX: usize = 1024;
/// Heads that a machine publishes. With its slots, volume claims and leases, they fit the daemon's
/// 256 records.
pub(crate) const HEADS_MAX: usize = 250 - work_placement::limits::SLOTS_MAX;
/// Requests for names that a machine publishes. They fit the daemon's 256 records of a namespace.
pub(crate) const RESERVATIONS_MAX: usize = 250;
/// Workloads behind a service in one record. The longest names fit.
pub(crate) const SETS_PER_RECORD: usize = 12;
/// Volume claims in one record.
pub(crate) const BINDINGS_PER_RECORD: usize = 25;
/// Bytes of a machine's labels: half of its lease.
pub(crate) const LABELS_BYTES_MAX: usize = 512;
/// Characters of a replica's problem, which shares a record with its slot.
pub(crate) const PROBLEM_MAX: usize = 400;
/// The lease of a machine without an offer. No decision depends on it, and renewals are idle
/// traffic.
pub(crate) const IDLE_LEASE_S: u32 = 1200;
/// A peer that is still listed after this time has run since then: its lease of 20 minutes, and a
/// margin.
pub(crate) const PEER_LEASE_MAX: Duration = Duration::from_secs(1500);
/// The lease of a replica's wire: the daemon's maximum, so that replicas stay reachable without
/// their agent.
pub(crate) const VWIRE_LEASE_S: u32 = 86_400;
/// The lease of the guest that asks for a block of addresses. It outlasts that request.
pub(crate) const PROBE_LEASE_S: u32 = 60;

/// The first pause after a failure. A daemon restarts within a second.
pub(crate) const RETRY: Duration = Duration::from_millis(500);
/// The longest pause between retries. Users wait up to this long after they have fixed the cause.
pub(crate) const RETRY_MAX: Duration = Duration::from_secs(15);
/// Interval at which an offered port follows the machine's LAN. Joining another takes about as long.
pub(crate) const LAN_INTERVAL: Duration = Duration::from_secs(2);
/// Pause between two plans, so that a burst of records causes few plans.
pub(crate) const PLAN_PAUSE: Duration = Duration::from_millis(100);
/// Interval for polling facts that raise no event: installed programs and latency.
pub(crate) const SURVEY_INTERVAL: Duration = Duration::from_secs(60);
/// A replica of `work on` counts as subscribed if its hub has not refused it for this long.
pub(crate) const SUBSCRIBED_AFTER: Duration = Duration::from_secs(1);
/// Time for which replicas may stop gracefully after the machine's owner has withdrawn the offer.
pub(crate) const WITHDRAWAL_GRACE: Duration = Duration::from_secs(10);
/// A scheduled run that is further ahead than this comes from a wrong clock. Otherwise it has
/// happened early.
pub(crate) const CLOCK_SKEW_MAX_S: u64 = 600;
/// Interval for deleting a job whose time to live has passed.
pub(crate) const EXPIRY_INTERVAL: Duration = Duration::from_secs(2);
/// Interval for checking the wires of a pod. Their manager keeps a wire for 30 s after its process
/// has died.
pub(crate) const WIRE_CHECK_INTERVAL: Duration = Duration::from_secs(5);
/// Time for a call to the daemon that must not delay a stop.
pub(crate) const DAEMON_TIMEOUT: Duration = Duration::from_secs(3);
/// Time for loading the grants of all machines. The daemon may have to evaluate Rego for them.
pub(crate) const GRANTS_TIMEOUT: Duration = Duration::from_secs(20);
/// Concurrent changes of wires. The daemon serves 16 calls at a time, and watches and renewals need
/// some.
pub(crate) const VWIRE_CALLS_MAX: usize = 4;

/// DNS records for replicas. They fit the 4 MiB of a call to the daemon.
pub(crate) const CLUSTER_RECORDS_MAX: usize = 12_000;
/// Characters of a DNS name.
pub(crate) const DNS_NAME_MAX: usize = 253;
/// Services that get variables in a replica. Each has at least seven, and Linux limits the
/// environment.
pub(crate) const LINKED_SERVICES_MAX: usize = 256;
/// Remembered endpoints of clients with affinity. A forgotten client moves only if endpoints were
/// added.
pub(crate) const AFFINITIES_MAX: usize = 10_000;
/// Concurrent changes of replicas' firewalls. A new endpoint changes all of them, and each starts a
/// process.
pub(crate) const FIREWALL_CALLS_MAX: usize = 4;
/// Node ports of all services. Each has two sockets.
pub(crate) const NODE_PORTS_MAX: usize = 512;
/// Connections and UDP clients of all node ports. They use half of the agent's descriptors.
pub(crate) const NODE_PORT_CLIENTS_MAX: usize = 4096;
/// UDP clients of one socket. A new one replaces the one that has been idle for longest.
pub(crate) const UDP_CLIENTS_MAX: usize = 256;
/// The endpoint of a UDP client is checked after each change of a service or a policy, and also at
/// this interval, because a change of the local pods is not signalled.
pub(crate) const UDP_TARGET_CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// Connections that wait at a node port while the agent plans.
pub(crate) const NODE_PORT_BACKLOG: i32 = 1024;
/// Time to connect to one endpoint: enough for a lost packet and a new path.
pub(crate) const NODE_PORT_DIAL_TIMEOUT: Duration = Duration::from_secs(4);
/// Endpoints that are tried for one connection, because a machine may have just failed.
pub(crate) const NODE_PORT_TRIES: usize = 3;
/// Hosts of an Ingress. A node proxies no more services.
pub(crate) const SITES_MAX: usize = 32;
/// Time until the name of an Ingress leaves a dead machine, and for which clients cache it. The node
/// renews each name every 4 s.
pub(crate) const INGRESS_TTL_S: u32 = 10;
/// Names of Ingresses that are published at a time. Each call may wait 20 s for a certificate, and
/// the daemon serves 16.
pub(crate) const INGRESS_CALLS_MAX: usize = 4;

/// The TCP port of links, at the mesh addresses.
pub(crate) const LINK_PORT: u16 = 7885;
/// Calls on a link: the logs of all replicas of a machine, twice.
pub(crate) const LINK_STREAMS_MAX: u32 = 256;
/// Unread bytes of a call. This allows 40 Mbit/s at 25 ms.
pub(crate) const STREAM_WINDOW: u32 = 128 << 10;
/// A link without calls closes after this time. Commands often come in groups.
pub(crate) const LINK_IDLE: Duration = Duration::from_secs(30);
/// Time to open a call, including the search for a path through two NATs.
pub(crate) const DIAL_TIMEOUT: Duration = Duration::from_secs(10);
/// Time until the end of a reply: the largest manifest at 1 Mbit/s.
pub(crate) const CALL_TIMEOUT: Duration = Duration::from_secs(45);
/// Bytes of a request: a command line with a script.
pub(crate) const CALL_MAX: u32 = 128 << 10;
/// Bytes of a reply: a manifest in which every character is escaped.
pub(crate) const REPLY_MAX: u32 = 2 * MANIFEST_MAX as u32 + 1024;
/// Manifests that are fetched at a time. It bounds their buffers.
pub(crate) const FETCHES_MAX: usize = 8;
/// Delay before the next machine is also asked for a manifest, because the previous one may be off.
pub(crate) const FETCH_STAGGER: Duration = Duration::from_millis(400);
/// Time for which a change waits for its first copy. kubectl gives up after 32 s.
pub(crate) const COPY_TIMEOUT: Duration = Duration::from_secs(15);
/// Time for which a change waits for each further copy. It is short, because some machines are off.
pub(crate) const COPY_LINGER: Duration = Duration::from_millis(500);

/// Operations that a machine runs at a time, for all callers.
pub(crate) const OPERATIONS_MAX: usize = 64;
/// Interval of progress reports.
pub(crate) const PROGRESS_INTERVAL: Duration = Duration::from_millis(500);
/// Interval of progress reports that go into a log.
pub(crate) const LOGGED_PROGRESS_INTERVAL: Duration = Duration::from_secs(5);
/// Time for which a copy waits until its replicas have stopped: their longest grace period, and a
/// margin.
pub(crate) const PAUSE_TIMEOUT: Duration =
    Duration::from_secs(work_runtime::limits::STOP_GRACE_S_MAX as u64 + 60);
/// Volumes that a machine remembers besides those of current workloads and claims.
pub(crate) const ENTRIES_MAX: usize = 4096;
/// Volumes that a machine publishes. They fit the daemon's 256 records of a namespace.
pub(crate) const PUBLISHED_ENTRIES_MAX: usize = 250;
/// Completed moves that their receiver remembers. A sender that asks later keeps an outdated copy.
pub(crate) const ARRIVALS_MAX: usize = 256;
/// Volumes in one record about losses. The longest names fit.
pub(crate) const LOSSES_PER_RECORD: usize = 5;

/// A backup runs at night, because its replicas pause.
pub(crate) const BACKUP_CRON_DEFAULT: &str = "0 3 * * *";
/// Time for which a copy is kept. Damage may go unnoticed during a long holiday.
pub(crate) const BACKUP_KEEP_DEFAULT_S: u64 = 30 * 86_400;
/// Interval for finding copies that are due. The first check also lets a restarted machine learn
/// that its data is outdated.
pub(crate) const BACKUP_CHECK_INTERVAL: Duration = Duration::from_secs(20);
/// Pause after a failed copy. Each attempt may pause the replicas.
pub(crate) const BACKUP_RETRY: Duration = Duration::from_secs(600);
/// A copy that has not started this long after its time is a problem.
pub(crate) const OVERDUE_S: u64 = 3600;
/// The same for a copy that has started. A first one can take many hours.
pub(crate) const OVERDUE_WHILE_RUNNING_S: u64 = 86_400;
/// Time for which a copy waits until its repository is free.
pub(crate) const REPOSITORY_WAIT: Duration = Duration::from_secs(300);
/// A run of restic fails if its repository is silent for this long. Even an idle restic renews its
/// lock every five minutes.
pub(crate) const REPOSITORY_SILENCE_MAX: Duration = Duration::from_secs(900);
/// Bytes of a backup's password.
pub(crate) const PASSWORD_MAX: usize = 256;
/// Characters of the reason for a failed copy, which shares a record with its volume.
pub(crate) const FAILURE_MAX: usize = 200;
/// Bytes of restic's list of snapshots: a copy every hour for some years.
pub(crate) const SNAPSHOTS_BYTES_MAX: usize = 32 << 20;
/// Bytes of a file in a repository, which passes through memory. restic aims at 16 MiB.
pub(crate) const BACKUP_FILE_MAX: usize = 64 << 20;
/// Free disk space that the copies of other machines leave.
pub(crate) const BACKUP_DISK_RESERVE: u64 = 1 << 30;
/// Repositories that are open at a time. Further machines wait.
pub(crate) const REPOSITORY_SESSIONS_MAX: usize = 2;
/// Connections to an open repository. restic uses five, and one for its lock.
pub(crate) const REPOSITORY_CONNECTIONS_MAX: usize = 16;
