//! All limits and deadlines.

use std::time::Duration;

/// Pods on one machine. systemd has about 4,000 dynamic users.
pub(crate) const PODS_MAX: usize = 1024;
/// Directories of `PATH` in which a check looks for a program. A long search would delay the
/// fences, which the same thread extends.
pub(crate) const SEARCH_MAX: usize = 32;
/// Threads of a container, against fork bombs.
pub(crate) const TASKS_MAX: u64 = 4096;
/// Open logs and commands. Each costs a process.
pub(crate) const STREAMS_MAX: usize = 256;
/// Open requests: one for each pod and stream, and as many again so that fences can still be
/// extended.
pub(crate) const REQUESTS_MAX: usize = 2 * (PODS_MAX + STREAMS_MAX);
/// Unanswered calls. The system bus allows 128.
pub(crate) const CALLS_MAX: usize = 32;
/// Bytes of a reply of podman. The progress of a pull is the longest.
pub(crate) const REPLY_MAX: usize = 4 << 20;

/// Bytes that a probe reads of a reply, as in Kubernetes.
pub(crate) const PROBE_REPLY_MAX: usize = 10 << 10;
/// Length of the variable part of a probe's reason. The agent publishes it in a small record.
pub(crate) const REASON_MAX: usize = 80;
/// TLS and gRPC probes in progress. Each is a process outside the offer.
pub(crate) const DIALOGUES_MAX: usize = 64;
/// Levels of directories whose group is changed. Each holds two descriptors.
pub(crate) const DEPTH_MAX: usize = 128;
/// Volumes that an image may declare whatever its size. podman fills them before the disk use is
/// measured, but ordinary ones are nearly empty.
pub(crate) const IMAGE_VOLUMES_UNCHECKED: u64 = 4;
/// Bytes of an image's `/etc/passwd` or `/etc/group`: some thousand accounts. podman reads them
/// for each command.
pub(crate) const ACCOUNTS_BYTES_MAX: u64 = 256 << 10;
/// Connections of podman to registries. A pull has about six.
pub(crate) const PROXIED_MAX: usize = 256;
/// Addresses of a registry that are tried.
pub(crate) const ADDRESSES_MAX: usize = 16;
/// Logins that are remembered for one image.
pub(crate) const IMAGE_LOGINS_MAX: usize = 16;
/// Logins that are tried for one pull.
pub(crate) const LOGINS_MAX: usize = 4;
/// Repositories whose digests are remembered for one image.
pub(crate) const REPOSITORIES_MAX: usize = 16;
/// Runs of tar and restic at a time. They work outside the offer.
pub(crate) const TRANSFERS_MAX: usize = 8;
/// Bytes of the reason for a failed run, which may quote a long path.
pub(crate) const COMPLAINT_BYTES_MAX: u64 = 300;
/// Device nodes of a container. Each is a mount.
pub(crate) const NODES_MAX: usize = 64;
/// Connections that wait at a port on the LAN while the agent plans.
pub(crate) const LAN_BACKLOG: i32 = 1024;

/// The files of all pods may use at most 1/N of the offered memory.
pub(crate) const FILES_SHARE: u64 = 4;
/// The files of pods leave this much of `/run` free. systemd cannot reload with less than 16 MiB.
pub(crate) const RUN_RESERVE_BYTES: u64 = 32 << 20;
/// Replicas leave this much of a file system free, or a tenth of a smaller one, if it is reserved
/// or their offer has no size. A new reservation leaves as much of the machine's disk.
pub(crate) const DISK_RESERVE_BYTES: u64 = 1 << 30;
/// After some replicas have exceeded the offer, the others may grow by 1/N of it.
pub(crate) const ALLOWANCE_SHARE: u64 = 10;
/// The most by which they may grow then. It fits into the reserve.
pub(crate) const ALLOWANCE_BYTES_MAX: u64 = DISK_RESERVE_BYTES / 2;
/// The minimum size that is charged for a file or directory, because inodes run out too.
pub(crate) const INODE_BYTES: u64 = 4096;
/// A process may open one file per this many bytes of offered memory. That covers the kernel's
/// structures.
pub(crate) const BYTES_PER_OPEN_FILE: u64 = 16 << 10;
/// The lowest limit on open files: the number that programs expect.
pub(crate) const OPEN_FILES_MIN: u64 = 1024;
/// Interval for reading the free disk space. Replicas can exceed the offer by the amount that they
/// write in one interval.
pub(crate) const FREE_SPACE_INTERVAL: Duration = Duration::from_millis(250);
/// The longest time between two measurements of the disk use, in case other programs free as much
/// as replicas write.
pub(crate) const MEASURE_INTERVAL: Duration = Duration::from_secs(60);
/// The longest time between two measurements while replicas wait for disk space.
pub(crate) const MEASURE_INTERVAL_FULL: Duration = Duration::from_secs(2);

/// The CPU and I/O weight of replicas. The owner's programs have a weight of 100.
pub(crate) const WEIGHT: u64 = 1;
/// The kernel kills replicas first when memory runs out.
pub(crate) const OOM_SCORE: i32 = 1000;
/// The priority of a fence, which must run at once on a busy machine.
pub(crate) const FENCE_NICE: i32 = -15;

/// The exit code after SIGKILL.
pub(crate) const KILLED: u8 = 137;
/// The exit code of a container that could not start, as in Kubernetes.
pub(crate) const NOT_STARTED: u8 = 128;

/// The least time between SIGTERM and SIGKILL after a slow hook, as in Kubernetes.
pub(crate) const AFTER_HOOK_MIN: Duration = Duration::from_secs(2);
/// The longest grace period when the machine shuts down or the package is removed. The owner is
/// waiting.
pub(crate) const SHUTDOWN_GRACE_MAX: Duration = Duration::from_secs(30);
/// The longest wait for the port of a pod without a readiness probe. It may never open the port.
pub(crate) const PORT_TIMEOUT: Duration = Duration::from_secs(10);
/// Interval for trying that port.
pub(crate) const PORT_INTERVAL: Duration = Duration::from_millis(200);
/// For this long after its first check, a readiness probe that fails is repeated early, so that
/// rollouts are quick.
pub(crate) const EAGER_PERIOD: Duration = Duration::from_secs(20);
/// Interval of those checks.
pub(crate) const EAGER_INTERVAL: Duration = Duration::from_secs(1);
/// The default time between SIGTERM and SIGKILL, as with Docker.
pub(crate) const STOP_S: u64 = 10;
/// Time for a request to arrive, and for systemd or podman to answer on a busy machine.
pub(crate) const CALL_TIMEOUT: Duration = Duration::from_secs(60);
/// Time for podman to describe its settings, after which its last description is used.
pub(crate) const SETTINGS_TIMEOUT: Duration = Duration::from_secs(5);
/// The longest time for which the start of one probe's command delays the next one.
pub(crate) const COMMAND_TURN: Duration = Duration::from_secs(1);
/// Delay before the next address of a registry is also tried (RFC 8305).
pub(crate) const DIAL_STAGGER: Duration = Duration::from_millis(250);
/// Time to pull an image over a home's connection.
pub(crate) const PULL_TIMEOUT: Duration = Duration::from_secs(600);
/// Time for a registry to send a manifest. podman itself waits for minutes, during which a stored
/// image could run.
pub(crate) const MANIFEST_TIMEOUT: Duration = Duration::from_secs(20);
/// A pull does not displace an image that was requested this recently, because its pod is about to
/// start.
pub(crate) const PREFETCH_KEPT: Duration = PULL_TIMEOUT;
/// Interval for checking a start or stop in progress. A subscription would deliver the changes of
/// all units of the machine.
pub(crate) const PROGRESS_INTERVAL: Duration = Duration::from_millis(50);
/// Pause before the first restart. It doubles each time.
pub(crate) const RESTART_FIRST: Duration = Duration::from_millis(500);
/// The longest pause between restarts. The pause is reset once a process has run this long.
pub(crate) const RESTART_MAX: Duration = Duration::from_secs(30);
/// Pause between the kills of a fence while a start may still be in progress.
pub(crate) const KILL_INTERVAL: Duration = Duration::from_millis(500);
/// Time for which podman keeps the exit code of a command, which costs one process. podman's
/// default is five minutes.
pub(crate) const EXIT_CODE_S: u64 = 15;
/// Docker's default for the interval and the timeout of an image's health check.
pub(crate) const IMAGE_PROBE_S: u32 = 30;
/// Docker's default for the failures that make a container unhealthy.
pub(crate) const IMAGE_PROBE_FAILURES: u32 = 3;
