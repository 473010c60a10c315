//! Refuses a change that would stop a running workload for good.

use work_model::{Content, Error, Key, Mode, NodeId};
use work_placement::{SlotState, Spec, View, obstacle_to_change};

use crate::agent::Agent;

impl Agent {
    /// Fails if the running replicas of a workload could not be replaced by this version.
    pub(crate) fn require_feasible(&self, key: &Key, content: &Content) -> Result<(), Error> {
        let name = &key.name;
        let network = self.network.borrow();
        let view = &network.view;
        let (Content::Workload(workload), Some(old)) = (content, view.workloads.get(name)) else {
            return Ok(());
        };
        let last_ordinal = match workload.mode {
            Mode::Replicated | Mode::Job(_) if workload.replicas > 0 => workload.replicas - 1,
            Mode::Daemon => u32::MAX,
            Mode::Replicated | Mode::Job(_) | Mode::Scheduled(..) => return Ok(()),
        };

        let new = self.preview(name, workload);
        let slots = view.machines.values().flat_map(|machine| &machine.slots);
        let running = slots.filter(|slot| {
            slot.workload == *name && (SlotState::Starting..=SlotState::Ready).contains(&slot.state)
        });
        for ordinal in running.map(|slot| slot.ordinal.min(last_ordinal)) {
            // Somebody may be repairing a version that has the same trouble.
            let was_feasible = obstacles(view, name, old, ordinal).is_none();
            if was_feasible && let Some(reasons) = obstacles(view, name, &new, ordinal) {
                return Err(Error::Invalid(format!(
                    "no machine could run the new version of {name}, so it stays as it is: {}",
                    reasons.join("; ")
                )));
            }
        }
        Ok(())
    }
}

/// The reason of each machine that matters, or `None` if one can run this slot.
fn obstacles(view: &View, name: &str, spec: &Spec, ordinal: u32) -> Option<Vec<String>> {
    let has_data = |node: &&NodeId| spec.home_elsewhere(ordinal, node).is_none();
    let mut candidates = Vec::from_iter(view.machines.keys().filter(has_data));
    if candidates.is_empty() {
        candidates.extend(view.machines.keys());
    }
    let reason = |node: &NodeId| {
        let absent_data = || Some(spec.home_elsewhere(ordinal, node)?.obstacle(view));
        let obstacle = obstacle_to_change(view, name, spec, node).or_else(absent_data)?;
        Some(format!("{} {obstacle}", view.machines[node].name))
    };
    candidates.into_iter().map(reason).collect()
}
