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
/// The extra wait of a machine that already has its share of a workload. Other machines have claimed by then,
/// even after a collision.
pub const WAIT_SPREAD_MS: u64 = 6000;
/// The extra wait for a slot with a volume. It gives the machine that still has the volume time to receive
/// the workload and claim the slot.
pub const WAIT_VOLUME_MS: u64 = 4000;

/// The time between a claim and the start, and between finding a duplicate and stopping it. 99 % of records spread in 1.7 s.
pub const SETTLE_MS: u64 = 3000;
/// After a start or a sleep, the planner makes no changes for this long, while the registry catches up.
pub const CATCH_UP_MS: u64 = 5000;
/// The longest time between two plans, so that a longer gap reveals a sleep.
pub const PLAN_INTERVAL_MS: u64 = 5000;
/// A gap between plans that counts as a sleep, because the machine's lease expires within that time.
pub const SLEEP_MS: u64 = LEASE_S as u64 * 1000;

/// Replicas of one workload. It bounds the work that a hostile manifest causes.
pub const REPLICAS_MAX: u32 = 1000;
/// Slots of one machine, as in Kubernetes. Each needs a guest, a service and room in a record.
pub const SLOTS_MAX: usize = 110;
/// The highest generation. JSON clients count exactly up to here.
pub const GENERATION_MAX: u64 = 1 << 53;
/// A deletion skips this many generations, so that it also beats changes that were made on the other side of a partition.
pub const DELETION_LEAD: u64 = 1000;

/// The lease of a lock in etcd. It outlasts an election and a change of path.
pub const LOCK_TTL_MS: u64 = 20_000;
/// A replica is killed this long before its lease can expire. It covers a late timer, the kill, and clocks of different speed.
pub const FENCE_MARGIN_MS: u64 = 5000;
/// The interval between attempts to take or renew a lock. Several may fail before the fence is reached.
pub const LOCK_INTERVAL_MS: u64 = 2000;
