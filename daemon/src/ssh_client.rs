//! Configures this machine's ssh for as long as the policy grants the machine a login somewhere.
//!
//! The configuration stays while the node is down, because it then has no effect.

use std::sync::Arc;

use hopmesh::engine::Driver;
use platform::host::Zone;
use policy::Table;
use tokio::sync::watch;
use tokio::task::{JoinHandle, spawn_blocking};
use wire::Name;

/// The task that follows the policy.
pub(crate) struct SshClient {
    rules: watch::Sender<Option<Rules>>,
    /// Whether the task has got a first value.
    has_reviewed: bool,
    task: JoinHandle<()>,
}

/// A policy that mentions SSH, and the other inputs of the configuration.
#[derive(Clone)]
struct Rules {
    table: Arc<Table>,
    own: Name,
    suffix: Option<Zone>,
}

impl SshClient {
    pub(crate) fn start(network: String) -> Self {
        let (rules, receiver) = watch::channel(None);
        Self {
            rules,
            has_reviewed: false,
            task: tokio::spawn(follow(network, receiver)),
        }
    }

    /// Call it when the policy or the settings may have changed.
    pub(crate) fn review(&mut self, driver: &mut Driver) {
        let Some(files) = &driver.node.access().policy().files else {
            return;
        };
        let mentions_ssh = policy::files::rules(files).contains(policy::ssh::PREFIX);
        let rules = mentions_ssh.then(|| Rules::of(driver));

        if !self.has_reviewed || *self.rules.borrow() != rules {
            self.has_reviewed = true;
            self.rules.send_replace(rules);
        }
    }

    /// Removes the configuration, and waits for that.
    pub(crate) async fn leave(self) {
        self.rules.send_replace(None);
        drop(self.rules);
        let _panicked = self.task.await;
    }
}

async fn follow(network: String, mut receiver: watch::Receiver<Option<Rules>>) {
    while receiver.changed().await.is_ok() {
        let rules = receiver.borrow_and_update().clone();
        let wanted = spawn_blocking(|| rules.filter(Rules::grant_login)?.suffix);
        let Ok(suffix) = wanted.await else {
            return;
        };
        if let Err(error) = platform::ssh::configure_client(&network, suffix).await {
            tracing::warn!(
                "cannot configure ssh: {error:#}; for SSH by identity, run `hopmesh ssh config >> \
                 ~/.ssh/config`"
            );
        }
    }
}

impl Rules {
    fn of(driver: &mut Driver) -> Self {
        driver.node.access_mut().keep_policy_table();
        Self {
            table: driver.node.access().policy_table(),
            own: driver.node.claims().name.clone(),
            suffix: Zone::new(driver.settings().dns.suffix.trim_end_matches('.')),
        }
    }

    fn grant_login(&self) -> bool {
        let all = policy::kept(&self.table, &self.table);
        let logins = all.iter().filter(|access| !access.logins.is_empty());
        let mut clients = logins.flat_map(|access| &access.sources);
        // The name of its user may follow that of a machine.
        clients.any(|client| client.split(' ').next() == Some(self.own.as_str()))
    }
}

impl PartialEq for Rules {
    fn eq(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.table, &other.table) && self.suffix == other.suffix
    }
}
