//! Calls that take long, such as the copy of a volume. Each runs as a task on the machine that does
//! the work, and talks to its caller through a [`Channel`].

use std::cell::Cell;
use std::rc::Rc;

use anyhow::{Context, Result, bail, ensure};
use serde::{Deserialize, Serialize};
use tokio::sync::Semaphore;
use tokio::task::spawn_local;
use tokio::time::sleep;
use work_model::{NodeId, Stream};
use work_runtime::channel::{Channel, Chunk, Input, Output};
use work_runtime::limits::CHUNK_BYTES;

use crate::agent::Agent;
use crate::backups::{copy, repository};
use crate::calls::Call;
use crate::limits::{OPERATIONS_MAX, PROGRESS_INTERVAL};
use crate::pull;
use crate::volumes::transfer::{self, Delivery};

/// Volumes are named by their labels, and backups by their subjects.
#[derive(Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Operation {
    /// Sends the archive of a volume.
    Pack(String),
    /// Moves volumes to another machine.
    Send {
        labels: Vec<String>,
        to: NodeId,
    },
    /// Takes over volumes with the content of an archive. The caller waits until it is ready.
    Receive {
        delivery: Delivery,
        is_compressed: bool,
    },
    /// Copies this machine's volumes of a backup.
    Copy(String),
    /// Returns the times of the copies of a backup, as JSON.
    ListCopies(String),
    /// Takes over volumes with the content of their last copy before a Unix time.
    Restore {
        backup: String,
        delivery: Delivery,
        until_unix: Option<u64>,
    },
    /// Reserves a repository for the caller until it leaves. The caller waits until it is ready.
    OpenRepository(String),
    DeleteRepository(String),
    /// Fetches the current image of a tag, and returns its digest.
    Pull {
        workload: String,
        image: String,
    },
}

impl Agent {
    /// Starts an operation on any machine, including this one.
    pub(crate) async fn operate(&self, node: &str, operation: Operation) -> Result<Channel> {
        self.require_live_agent(node)?;
        let (_, stream) = self.call(node, Call::Operate(operation)).await?;
        Ok(Channel::over(stream.context("it has sent no stream")?))
    }

    /// Fails with a better message than a call to a silent agent.
    pub(crate) fn require_live_agent(&self, node: &str) -> Result<()> {
        let network = self.network.borrow();
        let Some(machine) = network.view.machines.get(node) else {
            return Ok(());
        };
        let name = &machine.name;
        ensure!(machine.is_alive, "{name} does not answer: switch it on");
        Ok(())
    }

    /// Runs an operation that needs no input, and passes its output on.
    pub(crate) async fn delegate(
        &self,
        node: &str,
        operation: Operation,
        client: &Output,
    ) -> Result<String> {
        let mut channel = self.operate(node, operation).await?;
        channel.input.forward(client).await
    }
}

/// Starts the operation of another agent, or of this one.
pub(crate) fn serve(agent: Rc<Agent>, caller: NodeId, operation: Operation) -> Stream {
    static RUNNING: Semaphore = Semaphore::const_new(OPERATIONS_MAX);
    spawn(async move |client| {
        let permit = RUNNING.try_acquire();
        let _permit = permit.context("that machine is busy: try again later")?;
        perform(&agent, &caller, operation, client).await
    })
}

async fn perform(
    agent: &Agent,
    caller: &str,
    operation: Operation,
    client: &mut Channel,
) -> Result<String> {
    let Channel { input, output } = client;
    match operation {
        Operation::Pack(label) => {
            while_attended(input, transfer::pack(agent, caller, &label, output)).await
        }
        Operation::Send { labels, to } => {
            while_attended(input, transfer::send(agent, caller, &labels, &to, output)).await
        }
        Operation::Receive {
            delivery,
            is_compressed,
        } => transfer::receive(agent, caller, delivery, is_compressed, client).await,
        Operation::Copy(backup) => {
            while_attended(input, copy::on_request(agent, caller, &backup, output)).await
        }
        Operation::ListCopies(backup) => {
            while_attended(input, copy::list(agent, caller, &backup)).await
        }
        Operation::Restore {
            backup,
            delivery,
            until_unix,
        } => copy::restore(agent, caller, &backup, delivery, until_unix, client).await,
        Operation::OpenRepository(id) => {
            while_attended(input, repository::open(agent, caller, &id, output)).await
        }
        Operation::DeleteRepository(id) => repository::delete(agent, caller, &id).await,
        Operation::Pull { workload, image } => pull::fetch(agent, caller, &workload, image).await,
    }
}

/// Runs `work` in a task, and returns the other end of its channel.
pub(crate) fn spawn(work: impl AsyncFnOnce(&mut Channel) -> Result<String> + 'static) -> Stream {
    let (near, far) = tokio::io::duplex(CHUNK_BYTES);
    spawn_local(async move {
        let mut client = Channel::over(far);
        let result = work(&mut client).await;
        client.output.finish(result).await;
    });
    Box::new(near)
}

/// Cancels `work` when the caller leaves.
pub(crate) async fn while_attended<T>(
    caller: &mut Input,
    work: impl Future<Output = Result<T>>,
) -> Result<T> {
    tokio::select! {
        result = work => result,
        _ = caller.result() => bail!("the command was cancelled"),
    }
}

/// Tells the caller that all checks have passed.
pub(crate) async fn announce_ready(caller: &Output, detail: &str) -> Result<()> {
    caller.send(Chunk::Data(detail.into())).await
}

/// Returns the `detail` of [`announce_ready`].
pub(crate) async fn await_ready(operation: &mut Input) -> Result<String> {
    let detail = operation.data().await?.unwrap_or_default();
    Ok(String::from_utf8_lossy(&detail).into_owned())
}

/// The amount of data that an activity has handled.
pub(crate) struct Meter {
    /// The start of the sentence, such as `Moving db-0`.
    pub(crate) activity: String,
    pub(crate) bytes: Rc<Cell<u64>>,
    /// An estimate.
    pub(crate) total_bytes: Option<u64>,
}

impl Meter {
    /// Shows the progress until `work` ends.
    pub(crate) async fn show<T>(&self, client: &Output, work: impl Future<Output = T>) -> T {
        let report = async {
            loop {
                client.show(self.sentence());
                sleep(PROGRESS_INTERVAL).await;
            }
        };
        tokio::select! {
            biased;
            never = report => never,
            result = work => result,
        }
    }

    fn sentence(&self) -> String {
        let bytes = self.bytes.get();
        let total = self.total_bytes.map(|total| total.max(bytes) >> 20);
        let of_total = total.map_or(String::new(), |total| format!(" of {total}"));
        format!("{}: {}{of_total} MiB", self.activity, bytes >> 20)
    }
}
