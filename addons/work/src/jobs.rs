//! `hopmesh work on`: runs a command in a replica for each message of a topic.
//!
//! The replicas share one MQTT subscription, and each takes one message at a time. A message is
//! acknowledged when its command has ended, so the hubs give it to another replica if this one
//! fails first.

use anyhow::{Context, Result};
use hub::Client;
use sdk::Options;
use work_model::{Attach, FRAME_MAX, Frame, Stream};

/// The main process of such a replica. It copies the output of the jobs to the log.
pub(crate) const IDLE: [&str; 3] = [
    "/bin/sh",
    "-c",
    "[ -p /tmp/.jobs ] || mkfifo /tmp/.jobs; exec cat 0<>/tmp/.jobs",
];
/// The script that runs a job. Its arguments are the topic and the command. It prints a line if the
/// command has exited by itself, even with an error: repeating a failing job would block all later
/// jobs.
const JOB: &str = r#"[ -p /tmp/.jobs ] || exit
TOPIC=$0 "$@" >/tmp/.jobs 2>&1 || echo "the job for $0 has failed with exit code $?" >/tmp/.jobs
echo done"#;
/// The hubs hold messages this long for a workload without a replica. It is also their limit for an
/// unreachable hub.
const SESSION_EXPIRY_S: u32 = 600;

/// Returns only after a failure of the hub or the replica.
pub(crate) async fn run(
    options: &Options,
    workload: &str,
    ordinal: u32,
    filter: &str,
    command: &[String],
    attach: impl AsyncFn(Attach) -> Result<Stream>,
) -> Result<()> {
    // A session remembers its filters, so a new filter needs a new session.
    let session = format!("{workload} {ordinal} {filter}");
    let group = format!("$share/work-{workload}/{filter}");
    let mut client = Client::consume(options, &session, SESSION_EXPIRY_S, &group).await?;
    loop {
        let message = client.next_message().await?;
        let shell = ["/bin/sh", "-c", JOB, message.topic_name()].map(str::to_owned);
        let job = Attach::Exec {
            container: None,
            command: [&shell, command].concat(),
            terminal: false,
        };
        complete(attach(job).await?, message.payload().as_slice())
            .await
            .context("a job was interrupted")?;
        client.acknowledge(&message).await?;
    }
}

/// Writes the payload to the job's standard input, and waits for its end.
async fn complete(job: Stream, payload: &[u8]) -> Result<()> {
    let (mut output, mut input) = tokio::io::split(job);
    let write = async {
        for chunk in payload.chunks(FRAME_MAX).chain([&[][..]]) {
            let _need_not_be_read = Frame::Input(chunk.into()).write(&mut input).await;
        }
        std::future::pending().await
    };
    let read = async {
        while !matches!(Frame::read(&mut output).await?, Frame::Output(_)) {}
        Ok(())
    };
    tokio::select! {
        never = write => never,
        ended = read => ended,
    }
}
