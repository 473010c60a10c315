//! The limits of a pod, which the agent and the runner both check.

/// Containers in a pod.
pub const CONTAINERS_MAX: usize = 16;
/// Files and volumes of a container. Each may need a mount.
pub const PATHS_MAX: usize = 256;
/// Bytes of a DNS label.
pub const LABEL_MAX: usize = 63;
/// Bytes of a path. A check compares each path with all others.
pub const PATH_BYTES_MAX: usize = 255;
/// Seconds that a pod may take to stop. Meanwhile, it occupies the machine.
pub const STOP_GRACE_S_MAX: u32 = 3600;
/// User IDs, and group IDs, in the user namespace of a container.
pub const IDS: u32 = 1 << 16;
/// Supplementary groups of a container.
pub const GROUPS_MAX: usize = 64;
