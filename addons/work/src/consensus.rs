//! Connects the agent to the etcd of a workload.
//!
//! The members are the replicas of a derived workload `NAME-etcd` ([`members`]), which the agent places, starts, publishes and lists like
//! any other. It has the head and the grants of `NAME`, and only its `Spec` has founders. Its volumes are deleted when `NAME` is gone.
//! Every pod runs under a [`Guard`], and its slot is `Waiting` until it is admitted.

use std::collections::BTreeSet;

pub(crate) use work_consensus::{Assignment, Guard, is_installed, members, owner};
use work_model::{Error, NodeId, Workload};
use work_placement::{Head, Spec, View};

/// Records the founders of a new workload's etcd in its head. Every version of a workload passes through here
/// before it is published.
pub(crate) fn found(
    head: &mut Head,
    workload: &Workload,
    forbidden: BTreeSet<NodeId>,
    view: &View,
) -> Result<(), Error> {
    if head.founders.len() == workload.etcd_members as usize {
        return Ok(());
    }
    // Two machines could add different founders to an existing workload at once.
    let is_new = head.founders.is_empty() && view.workloads.values().all(|spec| spec.uid != head.uid);
    let Some((_, Workload { replicas, selector, .. })) = members("", workload).filter(|_| is_new) else {
        return Err(Error::Invalid(
            "the size of a workload's etcd cannot change; stop the workload and run it again".to_owned(),
        ));
    };
    let spec = Spec {
        uid: head.uid,
        replicas,
        selector,
        forbidden,
        needs: work_consensus::MEMBER_NEEDS,
        ..Spec::default()
    };
    head.founders = work_placement::founders(view, &spec).map_err(|unable| {
        let able = view.machines.len() - unable.len();
        let reasons: String = unable.iter().map(|(name, obstacle)| format!("\n  {name} {obstacle}")).collect();
        Error::Unavailable(format!("its etcd needs {replicas} machines with an offer and the package etcd-server, but found {able}{reasons}"))
    })?;
    Ok(())
}
