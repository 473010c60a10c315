//! `kubectl port-forward`. It first tries a WebSocket, and then SPDY.
//!
//! For each TCP connection, kubectl opens a stream for errors and then one for data.

use std::collections::BTreeMap;
use std::rc::Rc;

use anyhow::{Context, ensure};
use hyper::StatusCode;
use hyper::header::{CONNECTION, HeaderValue, UPGRADE};
use hyper::upgrade::OnUpgrade;
use hyper_util::rt::TokioIo;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWriteExt};
use tokio::sync::mpsc::{Receiver, Sender, channel};
use tokio::task::{AbortHandle, JoinSet};
use work_model::{Attach, Cluster, FRAME_MAX, Frame, Replica};

use crate::http::{self, Request, Response, Result, Status};
use crate::limits::{FORWARD_QUEUE, FORWARDS_MAX};
use crate::spdy::{self, Codec, Inbound};

const SPDY: &str = "SPDY/3.1";

/// The streams of one client.
struct Session<C> {
    cluster: Rc<C>,
    replica: Replica,
    codec: Codec,
    outbound: Sender<Vec<u8>>,
    /// The error streams whose data streams are not open yet, by request ID.
    waiting: BTreeMap<String, u32>,
    /// The input and the task of each data stream.
    connections: BTreeMap<u32, (Sender<Frame>, AbortHandle)>,
    tasks: JoinSet<()>,
}

pub(crate) fn serve(
    cluster: Rc<impl Cluster + 'static>,
    replica: Replica,
    request: &Request,
) -> Result<Response> {
    let upgrade = request
        .head
        .extensions
        .get::<OnUpgrade>()
        .filter(|_| request.header(UPGRADE) == SPDY)
        .cloned();
    let upgrade = upgrade
        .ok_or_else(|| Status::invalid(format!("port forwarding needs {SPDY}: use kubectl")))?;
    let permit = request.permit.clone();
    tokio::task::spawn_local(async move {
        let (_permit, Ok(connection)) = (permit, upgrade.await) else {
            return;
        };
        let (reader, mut writer) = tokio::io::split(TokioIo::new(connection));
        let (outbound, mut frames) = channel::<Vec<u8>>(FORWARD_QUEUE);
        let (waiting, connections, tasks) = Default::default();
        let session = Session {
            cluster,
            replica,
            codec: Codec::new(),
            outbound,
            waiting,
            connections,
            tasks,
        };
        let write = async {
            while let Some(frame) = frames.recv().await
                && writer.write_all(&frame).await.is_ok()
            {}
        };
        tokio::select! {
            _ended = session.read(reader) => {}
            () = write => {}
        }
    });
    let mut response = http::empty();
    *response.status_mut() = StatusCode::SWITCHING_PROTOCOLS;
    let headers = response.headers_mut();
    headers.insert(CONNECTION, HeaderValue::from_static("Upgrade"));
    headers.insert(UPGRADE, HeaderValue::from_static(SPDY));
    headers.insert(
        "x-stream-protocol-version",
        HeaderValue::from_static("portforward.k8s.io"),
    );
    Ok(response)
}

impl<C: Cluster + 'static> Session<C> {
    async fn read(mut self, mut client: impl AsyncRead + Unpin) -> anyhow::Result<()> {
        loop {
            let mut head = [0; spdy::HEAD_LENGTH];
            client.read_exact(&mut head).await?;
            let mut body = vec![0; spdy::body_length(head)?];
            client.read_exact(&mut body).await?;
            match self.codec.parse(head, &body)? {
                Inbound::Open { stream, headers } => self.open(stream, headers).await?,
                Inbound::Data {
                    stream,
                    bytes,
                    is_last,
                } => {
                    let Some((input, _)) = self.connections.get(&stream) else {
                        continue;
                    };
                    for chunk in bytes.chunks(FRAME_MAX).chain(is_last.then_some(&[][..])) {
                        let _ended = input.send(Frame::Input(chunk.to_vec())).await;
                    }
                }
                Inbound::Reset { stream } => self
                    .connections
                    .remove(&stream)
                    .iter()
                    .for_each(|(_, task)| task.abort()),
                Inbound::Ping(id) => self.outbound.send(spdy::write_ping(id)).await?,
                Inbound::Other => {}
            }
        }
    }

    async fn open(
        &mut self,
        stream: u32,
        mut headers: BTreeMap<String, String>,
    ) -> anyhow::Result<()> {
        let mut header = |name| headers.remove(name).context("a header is missing");
        let request = header("requestid")?;
        self.outbound.send(self.codec.write_reply(stream)).await?;
        if header("streamtype")? == "error" {
            ensure!(
                self.waiting.len() < FORWARDS_MAX,
                "too many streams lack their partner"
            );
            self.waiting.insert(request, stream);
            return Ok(());
        }
        let errors = self
            .waiting
            .remove(&request)
            .context("the stream for errors is missing")?;
        let port = header("port")?.parse()?;
        while self.tasks.try_join_next().is_some() {}
        self.connections.retain(|_, (_, task)| !task.is_finished());
        let has_room = self.tasks.len() < FORWARDS_MAX;
        let (sender, input) = channel(FORWARD_QUEUE);
        let cluster = self.cluster.clone();
        let replica = self.replica.clone();
        let outbound = self.outbound.clone();
        if !has_room {
            return end(
                &outbound,
                stream,
                errors,
                Err(anyhow::anyhow!(
                    "at most {FORWARDS_MAX} connections are forwarded"
                )),
            )
            .await;
        }
        let task = self.tasks.spawn_local(async move {
            let outcome = match cluster.attach(&replica, Attach::Port(port)).await {
                Ok(pod) => relay(pod, input, &outbound, stream).await,
                Err(error) => Err(error.into()),
            };
            let _left = end(&outbound, stream, errors, outcome).await;
        });
        self.connections.insert(stream, (sender, task));
        Ok(())
    }
}

/// Copies both ways until the pod closes the connection.
async fn relay(
    pod: work_model::Stream,
    mut input: Receiver<Frame>,
    outbound: &Sender<Vec<u8>>,
    stream: u32,
) -> anyhow::Result<()> {
    let (mut reader, mut writer) = tokio::io::split(pod);
    let send = async {
        while let Some(frame) = input.recv().await {
            let _ended = frame.write(&mut writer).await;
        }
    };
    let receive = async {
        loop {
            match Frame::read(&mut reader)
                .await
                .context("the connection to the pod has ended")?
            {
                Frame::Output(bytes) => outbound.send(spdy::write_data(stream, &bytes)).await?,
                Frame::Error(text) => {
                    anyhow::bail!("{}", String::from_utf8_lossy(&text).trim_end())
                }
                Frame::Exit(_) | Frame::Input(_) | Frame::Resize(..) => return Ok(()),
            }
        }
    };
    tokio::select! {
        () = send => Ok(()),
        outcome = receive => outcome,
    }
}

async fn end(
    outbound: &Sender<Vec<u8>>,
    data: u32,
    errors: u32,
    outcome: anyhow::Result<()>,
) -> anyhow::Result<()> {
    let message = outcome
        .err()
        .map(|error| spdy::write_data(errors, error.to_string().as_bytes()));
    Ok(outbound
        .send(
            [
                message.unwrap_or_default(),
                spdy::write_end(errors),
                spdy::write_end(data),
            ]
            .concat(),
        )
        .await?)
}
