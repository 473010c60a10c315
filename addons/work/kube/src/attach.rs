//! `kubectl logs`, `exec` and `attach`.

use futures_util::{Sink, SinkExt, StreamExt, stream};
use hyper::header::{HeaderValue, SEC_WEBSOCKET_PROTOCOL};
use hyper::upgrade::{OnUpgrade, Upgraded};
use hyper_util::rt::TokioIo;
use serde_json::{Value, json};
use tokio::io::ReadHalf;
use tokio::time::timeout;
use tokio_tungstenite::WebSocketStream;
use tokio_tungstenite::tungstenite::Message;
use tokio_tungstenite::tungstenite::handshake::server::create_response_with_body;
use tokio_tungstenite::tungstenite::protocol::frame::coding::CloseCode;
use tokio_tungstenite::tungstenite::protocol::{CloseFrame, Role, WebSocketConfig};
use work_model::{Attach, Cluster, FRAME_MAX, Frame, Replica, Stream};

use crate::http::{self, Request, Response, Result, Status};
use crate::limits::{BODY_MAX, CLIENT_TIMEOUT};

/// The first byte of each message is one of the channels below. Version 4, which the Python client
/// uses, lacks [`CLOSE`].
const PROTOCOLS: [&str; 2] = ["v5.channel.k8s.io", "v4.channel.k8s.io"];
const STDIN: u8 = 0;
const STDOUT: u8 = 1;
const STDERR: u8 = 2;
const STATUS: u8 = 3;
const RESIZE: u8 = 4;
const CLOSE: u8 = 255;

type Socket = WebSocketStream<TokioIo<Upgraded>>;

pub(crate) async fn logs(
    cluster: &impl Cluster,
    replica: &Replica,
    request: &Request,
) -> Result<Response> {
    let unsupported = ["limitBytes", "previous", "sinceSeconds", "sinceTime"];
    if let Some(option) = unsupported.into_iter().find(|option| request.flag(option)) {
        return Err(Status::invalid(format!(
            "Hopmesh does not support the log option {option}: use --tail"
        )));
    }
    let container = request.parameter("container");
    let follow = request.flag("follow");
    let tail = request.number("tailLines")?;
    let log = cluster
        .attach(
            replica,
            Attach::Logs {
                container,
                follow,
                tail,
                timestamps: request.flag("timestamps"),
            },
        )
        .await?;
    let chunks = stream::unfold(log, async |mut log| match Frame::read(&mut log).await {
        Ok(Frame::Output(bytes) | Frame::Error(bytes)) => Some((bytes.into(), log)),
        _ => None,
    });
    Ok(http::stream("text/plain", chunks))
}

/// Connects a WebSocket to a command or to the main process.
pub(crate) async fn process(
    cluster: &impl Cluster,
    replica: &Replica,
    target: Attach,
    request: &Request,
) -> Result<Response> {
    let is_offered = |protocol: &&str| {
        request
            .header(SEC_WEBSOCKET_PROTOCOL)
            .split(',')
            .any(|name| name.trim() == *protocol)
    };
    let upgrade = request.head.extensions.get::<OnUpgrade>().cloned();
    let Some((upgrade, protocol)) = upgrade.zip(PROTOCOLS.into_iter().find(is_offered)) else {
        return Err(Status::invalid(
            "this request needs a WebSocket: use kubectl 1.30 or later",
        ));
    };
    let head = hyper::Request::from_parts(request.head.clone(), ());
    let mut response =
        create_response_with_body(&head, || http::empty().into_body()).map_err(Status::invalid)?;
    response
        .headers_mut()
        .insert(SEC_WEBSOCKET_PROTOCOL, HeaderValue::from_static(protocol));
    let is_command = matches!(target, Attach::Exec { .. });
    // A client that only watches the main process must not close its input.
    let closes_input = is_command && !request.flag("stdin");
    let process = cluster.attach(replica, target).await;
    let permit = request.permit.clone();
    tokio::task::spawn_local(async move {
        let (_permit, Ok(connection)) = (permit, upgrade.await) else {
            return;
        };
        let config = WebSocketConfig::default()
            .max_message_size(Some(BODY_MAX))
            .max_frame_size(Some(BODY_MAX));
        let mut socket =
            Socket::from_raw_socket(TokioIo::new(connection), Role::Server, Some(config)).await;
        // A failure is reported in the WebSocket. After a refused upgrade, kubectl would try SPDY
        // and print that error.
        let status = match process {
            Ok(process) => relay(&mut socket, process, closes_input).await,
            Err(error) => Some(Status::from(error).to_json()),
        };
        if let Some(mut status) = status {
            // kubectl reads the exit code of a main process from the pod. After a failure here, it
            // would print the log again.
            if !is_command && status["reason"] == "NonZeroExitCode" {
                status = json!({"status": "Success"});
            }
            finish(socket, &status).await;
        }
    });
    Ok(response)
}

/// Returns the status of the command, or `None` if the client leaves first.
async fn relay(socket: &mut Socket, process: Stream, closes_input: bool) -> Option<Value> {
    let (sink, mut messages) = socket.split();
    let (reader, mut writer) = tokio::io::split(process);
    // A write fails once the command has ended, but the command's last output must still be read.
    let input = async {
        if closes_input {
            let _ended = Frame::Input(Vec::new()).write(&mut writer).await;
        }
        while let Some(Ok(message)) = messages.next().await {
            let message = if message.is_binary() || message.is_text() {
                message.into_data()
            } else {
                continue;
            };
            for frame in input_frames(&message) {
                let _ended = frame.write(&mut writer).await;
            }
        }
    };
    tokio::select! {
        () = input => None,
        status = relay_output(reader, sink) => status,
    }
}

fn input_frames(message: &[u8]) -> Vec<Frame> {
    match message {
        [STDIN, bytes @ ..] => bytes
            .chunks(FRAME_MAX)
            .map(|chunk| Frame::Input(chunk.to_vec()))
            .collect(),
        [CLOSE, STDIN] => vec![Frame::Input(Vec::new())],
        [RESIZE, size @ ..] => {
            let size: Value = serde_json::from_slice(size).unwrap_or_default();
            let side = |name: &str| u16::try_from(size[name].as_u64()?).ok();
            Vec::from_iter(
                side("Width")
                    .zip(side("Height"))
                    .map(|(columns, rows)| Frame::Resize(columns, rows)),
            )
        }
        _ => Vec::new(),
    }
}

async fn relay_output(
    mut reader: ReadHalf<Stream>,
    mut sink: impl Sink<Message> + Unpin,
) -> Option<Value> {
    loop {
        match Frame::read(&mut reader).await {
            Ok(Frame::Output(bytes)) => sink.send(message(STDOUT, &bytes)).await.ok()?,
            Ok(Frame::Error(bytes)) => sink.send(message(STDERR, &bytes)).await.ok()?,
            Ok(Frame::Exit(0)) => return Some(json!({"status": "Success"})),
            Ok(Frame::Exit(code)) => {
                let details =
                    json!({"causes": [{"reason": "ExitCode", "message": code.to_string()}]});
                return Some(
                    json!({"status": "Failure", "reason": "NonZeroExitCode", "details": details}),
                );
            }
            _ => return Some(Status::unavailable("the connection to the pod has ended").to_json()),
        }
    }
}

async fn finish(mut socket: Socket, status: &Value) {
    if socket
        .send(message(STATUS, status.to_string().as_bytes()))
        .await
        .is_ok()
    {
        let normal = CloseFrame {
            code: CloseCode::Normal,
            reason: "".into(),
        };
        let _left = socket.close(Some(normal)).await;
        // Closing with unread input would reset the connection, and the client could lose the end
        // of the output.
        let _late = timeout(CLIENT_TIMEOUT, async {
            while let Some(Ok(_)) = socket.next().await {}
        })
        .await;
    }
}

fn message(channel: u8, bytes: &[u8]) -> Message {
    Message::binary([&[channel], bytes].concat())
}
