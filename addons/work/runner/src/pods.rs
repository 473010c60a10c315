//! The pods of this machine. Their directories record which pods should run, and the runtimes
//! report which do.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::fs;
use std::path::Path;
use std::rc::Rc;
use std::sync::{Arc, Weak};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use rustix::fs::{StatVfsMountFlags, statvfs};
use rustix::mount::{MountFlags, UnmountFlags, mount_bind_recursive, mount_remount, unmount};
use tokio::sync::{Mutex, OwnedMutexGuard, watch};
use tokio::task::JoinSet;
use work_model::{Container, Pod, PodStatus, Role};
use work_runtime::check;

use crate::health::{self, Health};
use crate::limits::{KILLED, PODS_MAX, RESTART_FIRST, SHUTDOWN_GRACE_MAX};
use crate::name::{self, Name, PODS, PRIVATE, SLICE, entries, remove};
use crate::runtime::Runtime;
use crate::systemd::{self, Bus};
use crate::task::{CONTAINERS, INSTANCE, SETTINGS, Task, claims, tasks, users};
use crate::{fence, network, offer, podman, sandbox, storage, supervisor, transfer, volumes};

/// The files of a pod that last from its start to its stop.
const RESTARTS: &str = "started/.restarts";
const CONTEXT: &str = "started/.context";

pub(crate) struct Pods {
    pub(crate) bus: Bus,
    pub(crate) all: watch::Sender<BTreeMap<Name, Entry>>,
    locks: RefCell<BTreeMap<Name, Weak<Mutex<()>>>>,
    /// Held while a pod begins to use a claim, or persistent volumes are deleted. Take it after the
    /// pod's lock.
    claims: Mutex<()>,
}

#[derive(Default)]
pub(crate) struct Entry {
    pub(crate) containers: Vec<(Rc<Task>, Health)>,
    context: String,
    restarts: u32,
    supervisors: JoinSet<()>,
}

impl Entry {
    fn health(&self) -> Vec<(Role, &Health)> {
        self.containers
            .iter()
            .map(|(task, health)| (task.container.role, health))
            .collect()
    }
}

impl Pods {
    async fn new() -> Result<Rc<Self>> {
        let bus = Bus::connect().await?;
        Ok(Rc::new(Self {
            bus,
            all: watch::Sender::default(),
            locks: RefCell::default(),
            claims: Mutex::default(),
        }))
    }

    /// Takes over the pods of an earlier runner. That runner's commands have lost their clients.
    pub(crate) async fn adopt() -> Result<Rc<Self>> {
        let pods = Self::new().await?;
        // Debian mounts /run with noexec, but the files of a pod may be scripts.
        if statvfs(PODS)?.f_flag.contains(StatVfsMountFlags::NOEXEC) {
            mount_bind_recursive(PODS, PODS)?;
            mount_remount(
                PODS,
                MountFlags::BIND | MountFlags::NOSUID | MountFlags::NODEV,
                "",
            )?;
        }
        podman::configure()?;
        for unit in pods.bus.units(systemd::COMMANDS).await? {
            pods.bus.stop(&unit.name).await?;
        }
        all_pods().for_each(|name| pods.supervise(&name));
        Ok(pods)
    }

    /// Deletes the containers and temporary volumes that a power failure has left behind.
    pub(crate) async fn remove_remains(self: Rc<Self>) {
        let is_wanted = |id: &str| {
            all_pods()
                .flat_map(|name| tasks(&name))
                .any(|task| task.id() == id)
        };
        let mut results = vec![];
        if podman::require_installed().is_ok() {
            results.push(podman::remove_dead(is_wanted).await);
        }
        for network in storage::networks() {
            results.push(self.mount_storage(&network).await);
            let pods = entries(Path::new(PRIVATE).join(name::volumes(&network, false)));
            for name in pods.iter().filter_map(|pod| Name::new(&network, pod).ok()) {
                let _locked = self.lock(&name).await;
                if tasks(&name).is_empty() {
                    results.push(volumes::remove(&name, false).await);
                }
            }
        }
        for error in results.into_iter().filter_map(Result::err) {
            tracing::warn!("cannot delete the remains of earlier replicas: {error:#}");
        }
    }

    pub(crate) fn list(&self, network: &str) -> Vec<PodStatus> {
        let status = |(name, entry): (&Name, &Entry)| PodStatus {
            name: name.pod.clone(),
            context: entry.context.clone(),
            restarts: entry.restarts,
            ..health::status(&entry.health())
        };
        self.all
            .borrow()
            .iter()
            .filter(|(name, _)| name.network == network)
            .map(status)
            .collect()
    }

    /// Changes of one pod happen in the order of their requests.
    pub(crate) async fn lock(&self, name: &Name) -> OwnedMutexGuard<()> {
        self.mutex(name).lock_owned().await
    }

    /// Held while the volumes of a network are mounted or moved. It is the lock of the empty name,
    /// which no pod has.
    pub(crate) async fn lock_storage(&self, network: &str) -> OwnedMutexGuard<()> {
        let name = Name {
            network: network.into(),
            pod: String::new(),
        };
        self.lock(&name).await
    }

    pub(crate) fn add(&self, name: &Name) -> Result<()> {
        if !self.all.borrow().contains_key(name) {
            ensure!(
                self.all.borrow().len() < PODS_MAX,
                "a machine may run {PODS_MAX} replicas"
            );
            self.all
                .send_modify(|all| drop(all.insert(name.clone(), Entry::default())));
        }
        Ok(())
    }

    pub(crate) async fn start_pod(self: &Rc<Self>, name: &Name, mut pod: Pod) -> Result<()> {
        check::pod(&pod)?;
        require_runnable(&pod.containers)?;
        let locked = self.lock(name).await;
        ensure!(
            name.path(network::NAMESPACE).exists(),
            "{} has no network yet",
            name.pod
        );
        self.halt(name, Duration::MAX).await?;
        offer::reserve_files(name, &pod)?;
        if let Some(fence_ms) = pod.fence_ms {
            fence::start(&self.bus, name, fence_ms).await?;
        }
        name.write(CONTEXT, std::mem::take(&mut pod.context))?;
        name.write(INSTANCE, u32::from_ne_bytes(sdk::random()).to_string())?;
        let containers = std::mem::take(&mut pod.containers);
        name.write(SETTINGS, serde_json::to_vec(&pod)?)?;
        let tasks = Task::all(name, pod, containers.clone());
        let waiting: Vec<_> = containers
            .iter()
            .map(|container| (container.role, &Health::Waiting))
            .collect();
        for task in &tasks {
            // A power failure leaves containers behind, whose exit codes must not count.
            self.stop(task).await?;
            create_files(task)?;
            task.store_health(if health::may_start(&waiting, task.index) {
                &Health::Starting
            } else {
                &Health::Waiting
            })?;
        }
        volumes::remove(name, false).await?;
        let has_claims = containers.iter().flat_map(claims).next().is_some();
        let claiming = if has_claims {
            Some(self.claims.lock().await)
        } else {
            None
        };
        tasks.iter().try_for_each(volumes::require_same_owner)?;
        name.write(CONTAINERS, serde_json::to_vec(&containers)?)?;
        self.supervise(name);
        drop(claiming);
        drop(locked);
        self.until(name, |containers| {
            containers
                .iter()
                .all(|(_, health)| **health != Health::Starting)
        })
        .await;
        Ok(())
    }

    pub(crate) fn set_context(&self, name: &Name, context: String) -> Result<()> {
        name.write(CONTEXT, &context)
            .context("the replica is not started")?;
        self.change(name, |entry| entry.context = context);
        Ok(())
    }

    /// Removes a pod. Its grace period is cut to `grace_max`.
    pub(crate) async fn stop_pod(self: &Rc<Self>, name: &Name, grace_max: Duration) -> Result<()> {
        let at_once = grace_max.is_zero();
        // The first kill interrupts a stop that holds the lock. The second ends the processes of a
        // start that held it.
        if at_once {
            self.bus.kill(&name.slice()).await;
        }
        let _locked = self.lock(name).await;
        if at_once {
            self.bus.kill(&name.slice()).await;
        }
        self.halt(name, grace_max).await?;
        volumes::remove(name, false).await?;
        crate::wires::close(&self.bus, name).await?;
        network::remove(name);
        remove(name.path("")).await?;
        self.all.send_if_modified(|all| all.remove(name).is_some());
        Ok(())
    }

    pub(crate) fn is_running(&self, name: &Name) -> bool {
        let runs = |entry: &Entry| {
            entry
                .containers
                .iter()
                .any(|(_, health)| health.is_running())
        };
        self.all.borrow().get(name).is_some_and(runs)
    }

    /// Kills the processes of a pod, which frees its temporary files. The processes restart when
    /// there is room.
    pub(crate) async fn evict(self: &Rc<Self>, name: &Name, reason: String) -> Result<()> {
        tracing::warn!("killing {}: {reason}", name.pod);
        self.bus.kill(&name.slice()).await;
        let _locked = self.lock(name).await;
        if !name.path(CONTAINERS).exists() {
            return Ok(());
        }
        self.change(name, |entry| entry.supervisors.abort_all());
        for task in tasks(name) {
            // A supervisor may have noticed the kill first.
            match self.health(&task) {
                health if health.is_running() => {
                    supervisor::conclude(self, &task, KILLED, Some(reason.clone()))
                }
                Health::Failed(code, _) => self.report(&task, Health::Failed(code, reason.clone())),
                Health::Waiting
                | Health::Starting
                | Health::Launched(_)
                | Health::Unready(_)
                | Health::Ready
                | Health::Ended(..) => {}
            }
        }
        let stopped = self.remove_containers(name).await;
        // systemd keeps the unit, with its exit code, until the commands in it are gone.
        tokio::time::sleep(RESTART_FIRST).await;
        self.supervise(name);
        stopped
    }

    pub(crate) async fn remove_volumes(&self, name: &Name) -> Result<()> {
        self.while_unused(name, volumes::remove(name, true)).await
    }

    pub(crate) async fn install_staged(&self, name: &Name) -> Result<()> {
        self.while_unused(name, transfer::install(name)).await
    }

    /// Changes persistent volumes, unless a started pod uses them.
    async fn while_unused(
        &self,
        name: &Name,
        change: impl Future<Output = Result<()>>,
    ) -> Result<()> {
        let _locked = self.lock(name).await;
        let _claims = self.claims.lock().await;
        if let Some(user) = users(name).first() {
            anyhow::bail!("{} still uses the volumes: stop it first", user.pod);
        }
        change.await
    }

    /// The state of a container of a started pod.
    pub(crate) fn health(&self, task: &Task) -> Health {
        let all = self.all.borrow();
        let found = all
            .get(&task.name)
            .and_then(|entry| entry.containers.get(task.index));
        found.map_or(Health::Waiting, |(_, health)| health.clone())
    }

    pub(crate) fn report(&self, task: &Task, health: Health) {
        if self.health(task) == health {
            return;
        }
        if let Err(error) = task.store_health(&health) {
            tracing::warn!(
                "cannot store the state of {}; is /run full? {error:#}",
                task.id()
            );
        }
        self.change(&task.name, |entry| {
            if let Some((_, old)) = entry.containers.get_mut(task.index) {
                *old = health;
            }
        });
    }

    pub(crate) fn count_restart(&self, name: &Name) {
        self.change(name, |entry| {
            entry.restarts += 1;
            let _only_a_count = name.write(RESTARTS, entry.restarts.to_string());
        });
    }

    /// Waits until the containers of a pod meet a condition, or until the pod is stopped.
    pub(crate) async fn until(&self, name: &Name, condition: impl Fn(&health::Containers) -> bool) {
        let first =
            |all: &BTreeMap<Name, Entry>| Some(Rc::clone(&all.get(name)?.containers.first()?.0));
        let Some(original) = first(&self.all.borrow()) else {
            return;
        };
        let is_met = |all: &BTreeMap<Name, Entry>| {
            first(all).is_none_or(|task| !Rc::ptr_eq(&task, &original))
                || condition(&all[name].health())
        };
        drop(self.all.subscribe().wait_for(is_met).await);
    }

    /// Undoes a start. The fence stays until the processes have ended.
    async fn halt(self: &Rc<Self>, name: &Name, grace_max: Duration) -> Result<()> {
        if name.path("started").exists() {
            self.change(name, |entry| {
                entry.supervisors.abort_all();
                entry.containers.clear();
            });
            self.terminate_containers(name, grace_max).await;
            self.remove_containers(name).await?;
            // podman's monitors of earlier commands ignore SIGTERM.
            self.bus.kill(&name.slice()).await;
            self.bus.stop(&name.slice()).await?;
            volumes::release(name)?;
            remove(name.path("started")).await?;
        }
        fence::stop(&self.bus, name).await
    }

    /// Ends the sidecars last, in reverse order. All containers share one grace period.
    async fn terminate_containers(self: &Rc<Self>, name: &Name, grace_max: Duration) {
        let began = tokio::time::Instant::now();
        let terminate = |task: Task| {
            let pods = Rc::clone(self);
            let grace = task.grace().min(grace_max).saturating_sub(began.elapsed());
            async move { supervisor::terminate(&pods, &Rc::new(task), grace).await }
        };
        let (sidecars, others): (Vec<_>, Vec<_>) = tasks(name)
            .into_iter()
            .partition(|task| task.container.role == Role::Sidecar);
        let mut ending = JoinSet::new();
        for task in others {
            ending.spawn_local(terminate(task));
        }
        ending.join_all().await;
        for task in sidecars.into_iter().rev() {
            terminate(task).await;
        }
    }

    async fn remove_containers(&self, name: &Name) -> Result<()> {
        for task in tasks(name) {
            match self.stop(&task).await {
                Err(error) if task.container.image.is_some() => {
                    tracing::warn!(
                        "{} is killed, and may remain in `podman ps --all`: {error:#}",
                        task.id()
                    );
                }
                stopped => stopped?,
            }
        }
        Ok(())
    }

    fn supervise(self: &Rc<Self>, name: &Name) {
        let mut entry = Entry {
            context: fs::read_to_string(name.path(CONTEXT)).unwrap_or_default(),
            restarts: name
                .number(RESTARTS)
                .and_then(|count| count.try_into().ok())
                .unwrap_or(0),
            ..Entry::default()
        };
        for task in tasks(name).into_iter().map(Rc::new) {
            entry
                .containers
                .push((Rc::clone(&task), task.stored_health()));
            entry
                .supervisors
                .spawn_local(supervisor::supervise(Rc::clone(self), task));
        }
        self.all
            .send_modify(|all| drop(all.insert(name.clone(), entry)));
    }

    fn change(&self, name: &Name, change: impl FnOnce(&mut Entry)) {
        self.all
            .send_if_modified(|all| all.get_mut(name).map(change).is_some());
    }

    fn mutex(&self, name: &Name) -> Arc<Mutex<()>> {
        let mut locks = self.locks.borrow_mut();
        locks.retain(|_, lock| lock.strong_count() > 0);
        let lock = locks.get(name).and_then(Weak::upgrade).unwrap_or_default();
        locks.insert(name.clone(), Arc::downgrade(&lock));
        lock
    }
}

/// Stops all pods before the package is removed.
pub(crate) async fn stop_all() -> Result<()> {
    let pods = Pods::new().await?;
    let mut stops = JoinSet::new();
    for name in all_pods() {
        let pods = Rc::clone(&pods);
        stops.spawn_local(async move { pods.stop_pod(&name, SHUTDOWN_GRACE_MAX).await });
    }
    let stopped = stops.join_all().await.into_iter().collect();
    let networks = storage::networks();
    let unmounted = networks.iter().try_for_each(|name| storage::unmount(name));
    let _not_mounted = unmount(PODS, UnmountFlags::DETACH);
    pods.bus.stop(&format!("{SLICE}.slice")).await?;
    unmounted.and(stopped)
}

pub(crate) fn require_runnable(containers: &[Container]) -> Result<()> {
    check::containers(containers)?;
    containers
        .iter()
        .try_for_each(|container| match container.image {
            Some(_) if container.has_init => {
                podman::require_installed().and(podman::require_init())
            }
            Some(_) => podman::require_installed(),
            None => sandbox::require_program(container),
        })
}

fn create_files(task: &Task) -> Result<()> {
    task.create_files()?;
    let mut addresses = network::addresses(&task.name);
    if task.container.has_host_network {
        addresses.clear();
        let of_machine = fs::read("/etc/resolv.conf").unwrap_or_default();
        task.add_file("/etc/resolv.conf", &of_machine)?;
    }
    for (path, text) in crate::resolver::files(&task.pod, &addresses) {
        task.add_file(path, text.as_bytes())?;
    }
    if task.container.image.is_none() {
        sandbox::create(task)
    } else {
        Ok(())
    }
}

fn all_pods() -> impl Iterator<Item = Name> {
    entries(PODS)
        .into_iter()
        .flat_map(|network| name::pods(&network))
}
