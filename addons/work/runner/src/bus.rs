//! Calls to systemd (org.freedesktop.systemd1(5)).

use anyhow::{Context, Result};
use serde::Serialize;
use tokio::sync::Semaphore;
use tokio::time::{sleep, timeout};
use zbus::wire::{OwnedObjectPath, OwnedVariant, Variant};
use zbus::{Connection, DynamicType, Message};

use crate::PROGRAM;
use crate::limits::{CALL_TIMEOUT, CALLS_MAX, PROGRESS_INTERVAL};

pub(crate) type Properties = Vec<(&'static str, Variant<'static>)>;
/// The name, description, three states, alias and path of a unit, and the ID, type and path of its job.
type Unit = (String, String, String, String, String, String, OwnedObjectPath, u32, String, OwnedObjectPath);

pub(crate) struct Bus {
    connection: Connection,
    calls: Semaphore,
}

impl Bus {
    pub(crate) async fn connect() -> Result<Self> {
        let connection = Connection::system().await.context("cannot reach systemd; is dbus running?")?;
        Ok(Self { connection, calls: Semaphore::new(CALLS_MAX) })
    }

    /// Returns when the bus has ended.
    pub(crate) async fn closed(&self) {
        self.connection.closed().await;
    }

    /// Starts this program as a transient service.
    pub(crate) async fn start(
        &self,
        unit: &str,
        arguments: &[&str],
        mut properties: Properties,
    ) -> Result<()> {
        let words: Vec<String> = [PROGRAM].iter().chain(arguments).map(|word| (*word).into()).collect();
        properties.push(("ExecStart", vec![(PROGRAM, words, false)].into()));
        self.manage("StartTransientUnit", &(unit, "fail", properties, Vec::<(&str, Properties)>::new()))
            .await?;
        Ok(())
    }

    /// Waits until the unit has stopped, and frees its name. The unit need not exist.
    pub(crate) async fn stop(&self, unit: &str) -> Result<()> {
        if !self.units(unit).await?.is_empty() {
            let stopped = self.manage("StopUnit", &(unit, "replace")).await;
            if self.settled(unit).await?.is_some() {
                stopped?;
                let _already_gone = self.manage("ResetFailedUnit", &(unit,)).await;
            }
        }
        Ok(())
    }

    pub(crate) async fn kill(&self, unit: &str) {
        let _no_process =
            self.manage("KillUnit", &(unit, "all", rustix::process::Signal::KILL.as_raw())).await;
    }

    /// Changes a unit until the next boot.
    pub(crate) async fn set(&self, unit: &str, properties: Properties) -> Result<()> {
        self.manage("SetUnitProperties", &(unit, true, properties)).await.map(drop)
    }

    /// Waits until the unit has no job, and returns its path if it exists.
    pub(crate) async fn settled(&self, unit: &str) -> Result<Option<OwnedObjectPath>> {
        let wait = async {
            loop {
                match self.units(unit).await?.pop() {
                    Some((.., 1.., _, _)) => sleep(PROGRESS_INTERVAL).await,
                    found => return Ok(found.map(|(.., path, _, _, _)| path)),
                }
            }
        };
        timeout(CALL_TIMEOUT, wait)
            .await
            .with_context(|| format!("{unit} is stuck; see `systemctl list-jobs`"))?
    }

    pub(crate) async fn units(&self, pattern: &str) -> Result<Vec<Unit>> {
        let reply = self.manage("ListUnitsByPatterns", &(Vec::<&str>::new(), vec![pattern])).await?;
        Ok(reply.body().deserialize()?)
    }

    /// A property of a service.
    pub(crate) async fn property<T: TryFrom<OwnedVariant>>(&self, path: &str, name: &str) -> Result<T> {
        let body = ("org.freedesktop.systemd1.Service", name);
        let reply = self.call(path, "org.freedesktop.DBus.Properties", "Get", &body).await?;
        reply.body().deserialize::<OwnedVariant>()?.try_into().ok().context("systemd has sent another type")
    }

    async fn manage(&self, method: &str, body: &(impl Serialize + DynamicType)) -> Result<Message> {
        self.call("/org/freedesktop/systemd1", "org.freedesktop.systemd1.Manager", method, body).await
    }

    async fn call(
        &self,
        path: &str,
        interface: &str,
        method: &str,
        body: &(impl Serialize + DynamicType),
    ) -> Result<Message> {
        let _permit = self.calls.acquire().await?;
        let call = self.connection.call_method(
            Some("org.freedesktop.systemd1"),
            path,
            Some(interface),
            method,
            body,
        );
        timeout(CALL_TIMEOUT, call)
            .await
            .context("systemd does not answer")?
            .with_context(|| format!("{method} has failed"))
    }
}

/// The limits of a service or slice. 0 means none.
pub(crate) fn limits(memory_bytes: u64, millicpus: u32) -> Properties {
    let limit = |value| Variant::from(if value == 0 { u64::MAX } else { value });
    vec![
        ("MemoryMax", limit(memory_bytes)),
        ("MemorySwapMax", 0_u64.into()),
        ("CPUQuotaPerSecUSec", limit(u64::from(millicpus) * 1000)),
    ]
}
