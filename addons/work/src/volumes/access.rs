//! Decides who uses the data of this machine's volumes: their replicas, or one operation.

use std::rc::Rc;

use anyhow::{Context, Result, bail, ensure};
use tokio::sync::Mutex;
use tokio::time::{sleep, timeout};
use work_placement::Custody;
use work_runtime::channel::Output;
use work_runtime::transfer::Volume;
use work_runtime::{Action, Request};

use super::register::{Entry, mounts, slot_of, slot_volume};
use super::{is_claim_of, names};
use crate::agent::{Agent, Settings};
use crate::limits::{PAUSE_TIMEOUT, PLAN_PAUSE};
use crate::pod::{Order, Pod};
use crate::program::Program;

/// The state of a volume that an operation has locked.
#[derive(Clone, Copy, PartialEq)]
pub(crate) enum Users {
    Running,
    Paused,
}

/// Keeps other operations away from some volumes, until it is dropped.
pub(crate) struct Lock<'a> {
    agent: &'a Agent,
    pub(crate) volumes: Vec<Volume>,
}

impl<'a> Lock<'a> {
    pub(crate) fn take(agent: &'a Agent, volumes: Vec<Volume>) -> Result<Self> {
        if let Some(volume) = volumes.iter().find(|it| agent.is_locked(&it.label)) {
            let name = &volume.name;
            bail!("{name} is being copied or moved: try again when that has ended");
        }
        let lock = Self { agent, volumes };
        lock.set(Users::Running);
        Ok(lock)
    }

    /// Stops the replicas that use the volumes, until [`Self::resume`] or the end of the lock.
    pub(crate) async fn pause(&self, client: Option<&Output>) -> Result<()> {
        self.set(Users::Paused);
        if let Some((client, pod)) = client.zip(self.user()) {
            client.show(format!("Waiting for {pod} to stop"));
        }
        let stopped = async {
            while self.user().is_some() {
                sleep(PLAN_PAUSE).await;
            }
        };
        timeout(PAUSE_TIMEOUT, stopped).await.ok().with_context(|| {
            let names = names(&self.volumes);
            format!("a replica that uses {names} does not stop: see `hopmesh work list`")
        })
    }

    pub(crate) fn resume(&self) {
        self.set(Users::Running);
    }

    fn set(&self, users: Users) {
        let labels = self.volumes.iter().map(|it| (it.label.clone(), users));
        self.agent.locks.borrow_mut().extend(labels);
        self.agent.wake.notify_one();
    }

    /// The name of a pod that uses one of the volumes.
    fn user(&self) -> Option<String> {
        let mut users = self.volumes.iter().flat_map(|it| self.agent.users_of(it));
        users.next().map(|pod| pod.name.clone())
    }
}

impl Drop for Lock<'_> {
    fn drop(&mut self) {
        for volume in &self.volumes {
            self.agent.locks.borrow_mut().remove(&volume.label);
        }
        self.agent.wake.notify_one();
    }
}

impl Agent {
    pub(crate) fn is_locked(&self, label: &str) -> bool {
        self.locks.borrow().contains_key(label)
            || self.settings.borrow().register.is_in_transit(label)
    }

    /// Whether no replica may use a volume now.
    pub(super) fn is_busy(&self, label: &str) -> bool {
        self.locks.borrow().get(label) == Some(&Users::Paused)
            || self.settings.borrow().register.is_in_transit(label)
    }

    /// The last check before a pod starts: this machine has the current data of all its volumes.
    /// It becomes the holder of those that have none.
    pub(crate) async fn provide_volumes(&self, pod: &Pod, program: &Program) -> Result<()> {
        // The users of a new claim start at the same moment.
        static TURN: Mutex<()> = Mutex::const_new(());
        let _turn = TURN.lock().await;

        let mut entries = vec![];
        for claim in self.needed_claims(&program.workload) {
            let volume = self.claim_volume(claim);
            let missing = || format!("the volume claim {claim} does not exist: create it");
            entries.push(self.entry(&volume.with_context(missing)?));
        }
        let own = slot_volume(pod.name.clone());
        if pod.has_slot_volume(program) && slot_of(&own).is_some() {
            entries.push(self.entry(&own));
        }
        if entries.is_empty() {
            return Ok(());
        }

        let stored: Vec<String> = self.runner.call(Request::Volumes).await?;
        for entry in &entries {
            self.check_usable(entry, &stored)?;
            let is_mounted = mounts(&pod.context.slot.workload, program, &entry.volume);
            ensure!(
                !is_mounted || !self.is_busy(&entry.volume.label),
                "it pauses while the volume {} is copied or replaced",
                entry.volume.name
            );
        }
        for entry in entries.iter().filter(|entry| !entry.has_data()) {
            self.create_volume(entry).await?;
        }
        Ok(())
    }

    fn check_usable(&self, entry: &Entry, stored: &[String]) -> Result<()> {
        let Volume { name, label, .. } = &entry.volume;
        if entry.has_data() {
            let machines = entry.machines(&self.network.borrow().view);
            ensure!(entry.is_held_by(&self.node.id), "{name} is on {machines}");
            ensure!(
                stored.contains(label),
                "the data of {name} is missing on its machine: check the disk, run \
                 `hopmesh work restore {name} --replace`, or start empty with \
                 `hopmesh work volumes abandon {name}`"
            );
            return Ok(());
        }

        ensure!(!self.is_locked(label), "it waits for the data of {name}");
        let machine = &self.mirror.borrow().node_name;
        ensure!(
            !entry.is_outdated_on(&self.node.id) || !stored.contains(label),
            "{machine} has outdated data of {name}: export that if you need it, and run \
             `hopmesh work volumes --delete {name} --machine {machine}`"
        );
        let is_earlier = |other: &&String| *other != label && is_claim_of(other, name);
        if let Some(orphan) = stored.iter().find(is_earlier) {
            bail!(
                "{orphan} has the data of an earlier claim {name}: save that, and run \
                 `hopmesh work volumes --delete {orphan}`"
            );
        }
        Ok(())
    }

    /// The directory comes first. From then on, a holder without one knows that data is missing.
    async fn create_volume(&self, entry: &Entry) -> Result<()> {
        let label = &entry.volume.label;
        self.runner.act(label, Action::CreateVolumes).await?;

        let name = self.mirror.borrow().node_name.clone();
        let custody = match entry.custody.epoch {
            0 => Custody::first(&self.node.id, &name),
            _ => entry.custody.passed_to(&self.node.id, &name),
        };
        self.change_settings(|settings| self.hold(settings, &entry.with(custody)))
    }

    /// Stops the replicas that still run on data which somebody has abandoned during a partition.
    pub(crate) fn stop_users_of_abandoned_data(&self) {
        let settings = self.settings.borrow();
        let is_abandoned = |it: &&Entry| !it.has_data() && it.is_outdated_on(&self.node.id);
        let abandoned = settings.register.entries.values().filter(is_abandoned);
        let users = |entry: &Entry| {
            let network = self.network.borrow();
            let mut pods = self.users_of(&entry.volume);
            // The name of a slot can return in a workload without volumes.
            pods.retain(|pod| {
                let program = network.programs.get(&pod.context.slot.workload);
                entry.volume.is_claim || program.is_some_and(|it| pod.has_slot_volume(it))
            });
            pods
        };
        for pod in abandoned.flat_map(users) {
            // A pod that has not started yet may be about to create the volume.
            if pod.claim(&self.mirror.borrow()).is_running {
                pod.give(Order::Stop);
            }
        }
    }

    /// The pods that mount a volume, or are about to.
    fn users_of(&self, volume: &Volume) -> Vec<Rc<Pod>> {
        let network = self.network.borrow();
        let is_user = |pod: &&Rc<Pod>| {
            if !volume.is_claim {
                return pod.name == volume.label;
            }
            // The context of a pod from version 0.2 lacks its claims.
            let workload = &pod.context.slot.workload;
            let program = network.programs.get(workload);
            pod.context.claims.contains(&volume.name)
                || program.is_some_and(|program| mounts(workload, program, volume))
        };
        self.pods
            .borrow()
            .values()
            .filter(is_user)
            .cloned()
            .collect()
    }

    /// Records that this machine has the data of a volume.
    pub(super) fn hold(&self, settings: &mut Settings, entry: &Entry) {
        settings.register.merge(entry);
        if let Some((_, uid)) = self.claim_labels().get(&entry.volume.label) {
            let now_unix = sdk::unix_time().as_secs();
            settings.claims.entry(*uid).or_insert(now_unix);
        }
    }

    /// Deletes this machine's data of a volume, which no pod may use.
    pub(super) async fn remove_data(&self, label: &str) -> Result<()> {
        self.runner.act(label, Action::RemoveVolumes).await?;
        self.survey
            .send_modify(|survey| survey.volumes.retain(|other| other != label));
        match self.claim_labels().get(label) {
            Some((_, uid)) => self.change_settings(|it| it.claims.retain(|other, _| other != uid)),
            None => Ok(()),
        }
    }

    /// Registers the data that this machine had before an upgrade, or under its former keys.
    pub(super) async fn adopt_volumes(&self) -> Result<()> {
        let stored: Vec<String> = self.runner.call(Request::Volumes).await?;
        let claims = self.claim_labels();
        let programs = self.programs();
        let volume_of = |label: String| {
            if let Some((claim, _)) = claims.get(&label) {
                return self.claim_volume(claim);
            }
            let volume = slot_volume(label);
            let program = programs.get(slot_of(&volume)?.0);
            program
                .is_none_or(|it| it.may_have_slot_volumes())
                .then_some(volume)
        };

        let own = Custody::first(&self.node.id, &self.mirror.borrow().node_name);
        let former = self.settings.borrow().register.node.clone();
        let mut adopted = vec![];
        for volume in stored.into_iter().filter_map(volume_of) {
            let entry = self.entry(&volume);
            let epoch = entry.custody.epoch;
            if epoch == 0 || entry.is_held_by(&former) {
                adopted.push(entry.with(Custody {
                    epoch,
                    ..own.clone()
                }));
            }
        }
        self.change_settings(|settings| {
            settings.register.node = self.node.id.clone();
            adopted.iter().for_each(|it| settings.register.merge(it));
        })
    }
}
