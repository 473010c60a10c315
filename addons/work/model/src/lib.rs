//! The data of `hopmesh-work`, and the interfaces between its parts. `addons/work/README.md`
//! describes it for users.
//!
//! ```text
//! hopmesh work ─┐             ┌─▶ placement   decides which slots this machine holds
//! kubectl ─▶ kube ─ Cluster ─▶ agent ─▶ consensus   etcd, and the locks of exclusive work
//!                             └─ Runtime ─▶ systemd, podman
//! ```

mod cluster;
mod container;
mod ingress;
mod manifest;
mod runtime;
mod workload;

pub use cluster::*;
pub use container::*;
pub use ingress::*;
pub use manifest::*;
pub use runtime::*;
pub use work_placement::Share;
pub use workload::*;

/// Keys and values by which machines and workloads are selected.
pub type Labels = std::collections::BTreeMap<String, String>;
/// The ID of a node in base32, as the daemon's API prints it.
pub type NodeId = String;

/// A field that the first version lacks is left out while it has its default, so that revisions
/// stay the same.
fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}
