//! The pods of this machine. Their directories record which pods should run, and the runtimes report which
//! do.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::fs;
use std::path::Path;
use std::rc::Rc;
use std::sync::{Arc, Weak};

use anyhow::{Context, Result, ensure};
use data_encoding::BASE64;
use rustix::fs::{StatVfsMountFlags, statvfs};
use rustix::mount::{MountFlags, UnmountFlags, mount_bind_recursive, mount_remount, unmount};
use tokio::sync::{Mutex, OwnedMutexGuard, watch};
use tokio::task::JoinSet;
use work_model::{Container, Pod, PodStatus};
use work_runtime::check;

use crate::limits::{PODS_MAX, RESTART_FIRST};
use crate::name::{self, Name, PODS, PRIVATE, SLICE, entries, remove};
use crate::podman::{self, Podman};
use crate::supervisor::{Health, Runtime, Task, supervise};
use crate::systemd::{self, Bus};
use crate::{fence, network, offer, sandbox};

/// The files of a pod that last from its start to its stop.
const CONTAINERS: &str = "started/.containers";
const RESTARTS: &str = "started/.restarts";
const CONTEXT: &str = "started/.context";
/// A random number that distinguishes the pod's log from the logs of earlier pods with the same name.
pub(crate) const INSTANCE: &str = "started/.instance";

pub(crate) struct Pods {
    pub(crate) bus: Bus,
    pub(crate) all: watch::Sender<BTreeMap<Name, Entry>>,
    locks: RefCell<BTreeMap<Name, Weak<Mutex<()>>>>,
}

#[derive(Default)]
pub(crate) struct Entry {
    pub(crate) containers: Vec<(Rc<Task>, Health)>,
    context: String,
    restarts: u32,
    supervisors: JoinSet<()>,
}

impl Pods {
    async fn new() -> Result<Rc<Self>> {
        let bus = Bus::connect().await?;
        Ok(Rc::new(Self { bus, all: watch::Sender::default(), locks: RefCell::default() }))
    }

    /// Takes over the pods of an earlier runner. That runner's commands have lost their clients.
    pub(crate) async fn adopt() -> Result<Rc<Self>> {
        let pods = Self::new().await?;
        // Debian mounts /run with noexec, but the files of a pod may be scripts.
        if statvfs(PODS)?.f_flag.contains(StatVfsMountFlags::NOEXEC) {
            mount_bind_recursive(PODS, PODS)?;
            mount_remount(PODS, MountFlags::BIND | MountFlags::NOSUID | MountFlags::NODEV, "")?;
        }
        podman::configure()?;
        for (unit, ..) in pods.bus.units(systemd::COMMANDS).await? {
            pods.bus.stop(&unit).await?;
        }
        // Adopted containers count as running until their runtime answers, so that an upgrade does not make
        // healthy replicas flap.
        all_pods().for_each(|name| pods.supervise(&name, &Health::Running));
        Ok(pods)
    }

    pub(crate) fn list(&self, network: &str) -> Vec<PodStatus> {
        let status = |(name, entry): (&Name, &Entry)| {
            let health = || entry.containers.iter().map(|(_, health)| health);
            PodStatus {
                name: name.pod.clone(),
                context: entry.context.clone(),
                is_running: health().len() > 0 && health().all(|health| *health == Health::Running),
                restarts: entry.restarts,
                problem: health().find_map(|health| {
                    if let Health::Failed(why) = health { Some(why.clone()) } else { None }
                }),
                ..PodStatus::default()
            }
        };
        self.all.borrow().iter().filter(|(name, _)| name.network == network).map(status).collect()
    }

    /// Changes of one pod happen in the order of their requests.
    pub(crate) async fn lock(&self, name: &Name) -> OwnedMutexGuard<()> {
        self.mutex(name).lock_owned().await
    }

    pub(crate) fn add(&self, name: &Name) -> Result<()> {
        if !self.all.borrow().contains_key(name) {
            ensure!(self.all.borrow().len() < PODS_MAX, "a machine may run {PODS_MAX} replicas");
            self.all.send_modify(|all| drop(all.insert(name.clone(), Entry::default())));
        }
        Ok(())
    }

    pub(crate) async fn start(self: &Rc<Self>, name: &Name, pod: Pod) -> Result<()> {
        require_runnable(&pod.containers)?;
        let locked = self.lock(name).await;
        ensure!(name.path(network::NAMESPACE).exists(), "{} has no network yet", name.pod);
        self.halt(name).await?;
        offer::reserve_files(name, &pod.containers)?;
        if let Some(fence_ms) = pod.fence_ms {
            fence::start(&self.bus, name, fence_ms).await?;
        }
        // A power failure leaves temporary volumes behind.
        remove_volumes(name, false).await?;
        for container in &pod.containers {
            let task = Task { name: name.clone(), container: container.clone() };
            for (path, content) in &container.files {
                let content =
                    BASE64.decode(content.as_bytes()).with_context(|| format!("{path} is not base64"))?;
                task.add_file(path, &content)?;
            }
            for (path, text) in network::resolver(&pod) {
                task.add_file(path, text.as_bytes())?;
            }
            if container.image.is_none() {
                sandbox::create(&task)?;
            }
        }
        name.write(CONTEXT, pod.context)?;
        name.write(INSTANCE, u32::from_ne_bytes(sdk::random()).to_string())?;
        name.write(CONTAINERS, serde_json::to_vec(&pod.containers)?)?;
        self.supervise(name, &Health::Starting);
        drop(locked);
        let is_starting =
            |entry: &Entry| entry.containers.iter().any(|(_, health)| *health == Health::Starting);
        self.all.subscribe().wait_for(|all| !all.get(name).is_some_and(is_starting)).await?;
        Ok(())
    }

    pub(crate) fn set_context(&self, name: &Name, context: String) -> Result<()> {
        name.write(CONTEXT, &context).context("the replica is not started")?;
        self.change(name, |entry| entry.context = context);
        Ok(())
    }

    pub(crate) async fn stop(&self, name: &Name, at_once: bool) -> Result<()> {
        // The first kill interrupts a stop that holds the lock. The second ends the processes of a start that
        // held it.
        if at_once {
            self.bus.kill(&name.slice()).await;
        }
        let _locked = self.lock(name).await;
        if at_once {
            self.bus.kill(&name.slice()).await;
        }
        self.halt(name).await?;
        remove_volumes(name, false).await?;
        network::remove(name);
        remove(name.path("")).await?;
        self.all.send_if_modified(|all| all.remove(name).is_some());
        Ok(())
    }

    pub(crate) fn is_running(&self, name: &Name) -> bool {
        let runs = |entry: &Entry| entry.containers.iter().any(|(_, health)| *health == Health::Running);
        self.all.borrow().get(name).is_some_and(runs)
    }

    /// Kills the processes of a pod, which frees its temporary files. The processes restart when there is
    /// room.
    pub(crate) async fn evict(self: &Rc<Self>, name: &Name, reason: String) -> Result<()> {
        tracing::warn!("killing {}: {reason}", name.pod);
        self.bus.kill(&name.slice()).await;
        let _locked = self.lock(name).await;
        if !name.path(CONTAINERS).exists() {
            return Ok(());
        }
        let failed = Health::Failed(reason);
        self.change(name, |entry| entry.supervisors.abort_all());
        (0..tasks(name).len()).for_each(|index| self.report(name, index, failed.clone()));
        let stopped = self.stop_containers(name).await;
        // systemd keeps the unit, with its exit code, until the commands in it are gone.
        tokio::time::sleep(RESTART_FIRST).await;
        self.supervise(name, &failed);
        stopped
    }

    pub(crate) async fn remove_volumes(&self, name: &Name) -> Result<()> {
        let _locked = self.lock(name).await;
        ensure!(tasks(name).is_empty(), "{} still uses its volumes: stop it first", name.pod);
        remove_volumes(name, true).await
    }

    /// Undoes a start. The fence stays until the processes have ended.
    async fn halt(&self, name: &Name) -> Result<()> {
        if name.path("started").exists() {
            self.change(name, |entry| {
                entry.supervisors.abort_all();
                entry.containers.clear();
            });
            self.stop_containers(name).await?;
            // podman's monitors of earlier commands ignore SIGTERM.
            self.bus.kill(&name.slice()).await;
            self.bus.stop(&name.slice()).await?;
            remove(name.path("started")).await?;
        }
        fence::stop(&self.bus, name).await
    }

    async fn stop_containers(&self, name: &Name) -> Result<()> {
        for task in tasks(name) {
            if task.container.image.is_none() {
                Runtime::stop(&self.bus, &task).await?;
            } else if let Err(error) = Podman.stop(&task).await {
                tracing::warn!("{} is killed, and may remain in `podman ps --all`: {error:#}", task.id());
            }
        }
        Ok(())
    }

    fn supervise(self: &Rc<Self>, name: &Name, health: &Health) {
        let mut entry = Entry {
            context: fs::read_to_string(name.path(CONTEXT)).unwrap_or_default(),
            restarts: name.number(RESTARTS).and_then(|count| count.try_into().ok()).unwrap_or(0),
            ..Entry::default()
        };
        for (index, task) in tasks(name).into_iter().map(Rc::new).enumerate() {
            entry.containers.push((Rc::clone(&task), health.clone()));
            let pods = Rc::clone(self);
            let lock = self.mutex(name);
            entry.supervisors.spawn_local(async move {
                let report = |health| pods.report(&task.name, index, health);
                match task.container.image {
                    Some(_) => supervise(&Podman, &task, &lock, report).await,
                    None => supervise(&pods.bus, &task, &lock, report).await,
                }
            });
        }
        self.all.send_modify(|all| drop(all.insert(name.clone(), entry)));
    }

    fn report(&self, name: &Name, index: usize, health: Health) {
        self.change(name, |entry| {
            let Some((_, old)) = entry.containers.get_mut(index) else { return };
            if *old == Health::Running && health != Health::Running {
                entry.restarts += 1;
                let _only_a_count = name.write(RESTARTS, entry.restarts.to_string());
            }
            *old = health;
        });
    }

    fn change(&self, name: &Name, change: impl FnOnce(&mut Entry)) {
        self.all.send_if_modified(|all| all.get_mut(name).map(change).is_some());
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
        stops.spawn_local(async move { pods.stop(&name, false).await });
    }
    let stopped = stops.join_all().await.into_iter().collect();
    let _not_mounted = unmount(PODS, UnmountFlags::DETACH);
    pods.bus.stop(&format!("{SLICE}.slice")).await.and(stopped)
}

pub(crate) fn require_runnable(containers: &[Container]) -> Result<()> {
    check::containers(containers)?;
    containers.iter().try_for_each(|container| match container.image {
        Some(_) => podman::require_installed(),
        None => sandbox::require_program(container),
    })
}

async fn remove_volumes(name: &Name, is_persistent: bool) -> Result<()> {
    // systemd creates a symbolic link to each volume there.
    remove(Path::new("/var/lib").join(name.volumes(is_persistent))).await?;
    remove(Path::new(PRIVATE).join(name.volumes(is_persistent))).await
}

fn all_pods() -> impl Iterator<Item = Name> {
    entries(PODS).into_iter().flat_map(|network| name::pods(&network))
}

/// The started pods that have this name, or use a claim of this name.
pub(crate) fn users(name: &Name) -> Vec<Name> {
    let claims =
        |task: &Task| task.container.volumes.values().any(|volume| volume.claim.as_ref() == Some(&name.pod));
    let uses = |pod: &Name| tasks(pod).iter().any(|task| pod == name || claims(task));
    name::pods(&name.network).into_iter().filter(uses).collect()
}

pub(crate) fn tasks(name: &Name) -> Vec<Task> {
    let containers: Vec<Container> =
        serde_json::from_slice(&fs::read(name.path(CONTAINERS)).unwrap_or_default()).unwrap_or_default();
    containers.into_iter().map(|container| Task { name: name.clone(), container }).collect()
}
