//! The deadlines and limits of placement.

/// The lease of an offer. A machine is silent after it has missed two renewals.
pub const LEASE_S: u32 = 15;
/// The interval at which an agent renews its offer.
pub const RENEWAL_S: u32 = 5;

/// How long a full machine waits before it claims a slot. Emptier machines wait less, so they win.
pub const WAIT_FULL_MS: u64 = 1000;
/// The longest wait that latency adds. A machine waits twice its median round-trip time.
pub const WAIT_LATENCY_MS: u64 = 400;
/// The wait of a machine that has just started or woken up.
pub const WAIT_UNPROVEN_MS: u64 = 400;
/// The uptime without sleep after which a machine counts as reliable. Few laptops reach it.
pub const PROVEN_MS: u64 = 12 * 3_600_000;
/// The longest random wait, which separates equal machines.
pub const WAIT_RANDOM_MS: u64 = 200;
/// The extra wait of a machine that already has its share of a workload. Other machines have
/// claimed by then, even after a collision.
pub const WAIT_SPREAD_MS: u64 = 6000;
/// The extra wait for each replica that a machine has more than the emptiest one. It outlasts the
/// head start of the submitter, which has the manifest first.
pub const WAIT_BUSY_MS: u64 = 1500;
/// The longest such wait, in case the emptiest machine does not claim.
pub const WAIT_BUSY_MS_MAX: u64 = 3 * WAIT_BUSY_MS;
/// The extra wait for a slot with a volume. It gives the machine that still has the volume time to
/// receive the workload and claim the slot.
pub const WAIT_VOLUME_MS: u64 = 4000;

/// The time between a claim and the start, and between finding a duplicate and stopping it. 99 % of
/// records spread in 1.7 s.
pub const SETTLE_MS: u64 = 3000;
/// After a start or a sleep, the planner makes no changes for this long, while the registry catches
/// up.
pub const CATCH_UP_MS: u64 = 5000;
/// The longest time between two plans, so that a longer gap reveals a sleep.
pub const PLAN_INTERVAL_MS: u64 = 5000;
/// A gap between plans that counts as a sleep, because the machine's lease expires within that
/// time.
pub const SLEEP_MS: u64 = LEASE_S as u64 * 1000;

/// Replicas of one workload. It bounds the work that a hostile manifest causes.
pub const REPLICAS_MAX: u32 = 1000;
/// Slots of one machine, as in Kubernetes. Each needs a guest, a service and room in a record.
pub const SLOTS_MAX: usize = 110;
/// Volume claims on one machine. They fill four records.
pub const CLAIMS_MAX: usize = 100;
/// Machines that count as holders of one volume after a partition. They fit a record.
pub const HOLDERS_MAX: usize = 3;
/// The highest generation. JSON clients count exactly up to here.
pub const GENERATION_MAX: u64 = 1 << 53;
/// A deletion skips this many generations, so that it also beats changes that were made on the
/// other side of a partition.
pub const DELETION_LEAD: u64 = 1000;

/// The lease of a lock in etcd. It outlasts an election and a change of path.
pub const LOCK_TTL_MS: u64 = 20_000;
/// A replica is killed this long before its lease can expire. It covers a late timer, the kill, and
/// clocks of different speed.
pub const FENCE_MARGIN_MS: u64 = 5000;
/// The interval between attempts to take or renew a lock. Several may fail before the fence is
/// reached.
pub const LOCK_INTERVAL_MS: u64 = 2000;

/// A replica is ready only after running this long, so that a program that fails at once stops a
/// rollout.
pub const STABLE_MS: u64 = 1000;
/// Time between withdrawing a replica's names and stopping it: the withdrawal spreads, and DNS
/// answers last 5 s.
pub const DRAIN_MS: u64 = SETTLE_MS + 5000;
/// The first pause after a step of a replica has failed. A daemon restarts within a second.
pub const RETRY_MS: u64 = 500;
/// The longest such pause. Users wait up to this long after they have fixed the cause.
pub const RETRY_MS_MAX: u64 = 15_000;
/// The pause after the first failure of a job, as in Kubernetes. It doubles each time.
pub const BACKOFF_MS: u64 = 10_000;
/// The longest such pause, as in Kubernetes.
pub const BACKOFF_MS_MAX: u64 = 360_000;
