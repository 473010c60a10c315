//! Configures this machine's ssh for as long as the policy grants the machine a login somewhere.
//!
//! The configuration stays while the node is down, because it then has no effect.

use hopmesh::engine::Driver;
use platform::host::Zone;
use tokio::sync::watch;
use tokio::task::JoinHandle;

/// The task that follows the policy.
pub(crate) struct SshClient {
    /// The parent domain of the network's names. `None`: ssh needs no configuration.
    suffix: watch::Sender<Option<Zone>>,
    /// Whether the task has got a first value.
    has_reviewed: bool,
    task: JoinHandle<()>,
}

impl SshClient {
    pub(crate) fn start(network: String) -> Self {
        let (suffix, receiver) = watch::channel(None);
        Self {
            suffix,
            has_reviewed: false,
            task: tokio::spawn(follow(network, receiver)),
        }
    }

    /// Call it when the policy or the settings may have changed.
    pub(crate) fn review(&mut self, driver: &Driver) {
        let suffix = match driver.access().has_ssh_grant() {
            Some(true) => Zone::new(driver.settings().dns.suffix.trim_end_matches('.')),
            Some(false) => None,
            None => return,
        };

        if !self.has_reviewed || *self.suffix.borrow() != suffix {
            self.has_reviewed = true;
            self.suffix.send_replace(suffix);
        }
    }

    /// Removes the configuration, and waits for that.
    pub(crate) async fn leave(self) {
        self.suffix.send_replace(None);
        drop(self.suffix);
        let _panicked = self.task.await;
    }
}

async fn follow(network: String, mut receiver: watch::Receiver<Option<Zone>>) {
    while receiver.changed().await.is_ok() {
        let suffix = receiver.borrow_and_update().clone();
        if let Err(error) = platform::ssh::configure_client(&network, suffix).await {
            tracing::warn!(
                "cannot configure ssh: {error:#}; for SSH by identity, run `hopmesh ssh config >> \
                 ~/.ssh/config`"
            );
        }
    }
}
