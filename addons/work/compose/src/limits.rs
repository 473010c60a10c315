//! Every default and maximum of this crate, with its reason.

/// Bytes of a file that is read, and of all files of one container. In base64, they fit a manifest
/// of 4 MiB.
pub(crate) const FILES_BYTES_MAX: usize = 2 << 20;
/// Files and folders that are copied for a container. It may have 256 paths, and its volumes and
/// secrets need some.
pub(crate) const ENTRIES_MAX: usize = 240;
/// Bytes of the source of a bind mount: Linux's limit. Each of its folders is looked up.
pub(crate) const PATH_BYTES_MAX: usize = 4096;
/// Characters that a claim's name takes from its path. With a hash, the name is still easy to type.
pub(crate) const PATH_NAME_MAX: usize = 32;
/// Compose files that are read for a project. Files could include each other without end.
pub(crate) const COMPOSE_FILES_MAX: usize = 128;
/// Steps of `extends` from one service. Each is a recursive call.
pub(crate) const EXTENSIONS_MAX: usize = 16;
/// Published ports of a service, as the agent allows. A range could have 65,535.
pub(crate) const PORTS_MAX: usize = 32;
/// Bytes of a text after interpolation: Linux's limit for one argument. Variables could otherwise
/// grow exponentially.
pub(crate) const TEXT_BYTES_MAX: usize = 128 << 10;
/// Levels of `${A:-${B}}`. Each is a recursive call.
pub(crate) const NESTING_MAX: usize = 16;

/// Docker's default for the interval and the timeout of a health check.
pub(crate) const HEALTH_INTERVAL_S: u32 = 30;
/// Docker's default for the interval during the start period.
pub(crate) const HEALTH_START_INTERVAL_S: u32 = 5;
/// Docker's default for the failures that make a container unhealthy.
pub(crate) const HEALTH_RETRIES: u32 = 3;
/// Docker's default for the replicas that an update replaces at a time.
pub(crate) const UPDATE_PARALLELISM: u32 = 1;
