//! Runs a speed test, and streams its progress.

use std::io::{self, ErrorKind};
use std::net::IpAddr;
use std::time::Duration;

use futures_util::stream::try_unfold;
use hopmesh::engine::Driver;
use hopmesh::engine::Network;
use hopmesh::engine::speedtest::{DURATION_MAX, Direction, PORT, Test};
use node::{CommandError, Selected};
use platform::clock;
use tonic::Status;

use crate::control_thread::ControlThread;
use crate::grpc::Replies;
use crate::grpc::convert::{self, invalid, parse_node};

pub(super) async fn start(
    thread: &ControlThread,
    request: api::SpeedtestRequest,
) -> Result<Replies<api::SpeedtestReply>, Status> {
    let duration = Duration::from_secs(request.duration_s.into());
    if duration.is_zero() || duration > DURATION_MAX {
        return Err(invalid(format!(
            "a test takes from 1 to {} s",
            DURATION_MAX.as_secs()
        )));
    }
    let direction = if request.is_upload {
        Direction::Upload
    } else {
        Direction::Download
    };
    let node = parse_node(request.node)?;

    let (name, address, network) = thread
        .run(move |driver| target(driver, &node).map_err(convert::status))
        .await?;
    let test = Test::start(&network, address, direction)
        .await
        .map_err(|error| refusal(&name, &error))?;

    let next = move |test: Option<Test>| {
        let name = name.clone();
        async move {
            let Some(mut test) = test else {
                return Ok(None);
            };
            let broken = |error| {
                Status::aborted(format!(
                    "the test with {name} broke off ({error}): try again"
                ))
            };
            let progress = test.next().await.map_err(broken)?;
            let reply = api::SpeedtestReply {
                elapsed_s: progress.elapsed.as_secs_f64(),
                bytes: progress.bytes,
            };
            Ok(Some((reply, (progress.elapsed < duration).then_some(test))))
        }
    };
    Ok(Box::pin(try_unfold(Some(test), next)))
}

/// The name and the first mesh address of a peer, and the way to it.
fn target(driver: &Driver, selector: &str) -> Result<(String, IpAddr, Network), CommandError> {
    let Selected { node, name } = driver.membership().select(selector)?;
    let peer = driver.peering().peer(&node, clock::now());
    // Every node that can be selected, except this one, has a view.
    let address = peer
        .and_then(|peer| peer.addresses.first().copied())
        .ok_or(CommandError::Oneself(name.clone()))?;
    Ok((name.to_string(), address, driver.network().clone()))
}

#[expect(clippy::wildcard_enum_match_arm, reason = "the list of errors is open")]
fn refusal(name: &str, error: &io::Error) -> Status {
    Status::failed_precondition(match error.kind() {
        // The inbound filter and some firewalls answer with an ICMP error.
        ErrorKind::ConnectionRefused | ErrorKind::PermissionDenied | ErrorKind::HostUnreachable => {
            format!(
                "{name} refuses speed tests: the access policy, its [inbound] and its firewall \
                 must allow tcp/{PORT}, and it needs a current version with \
                 `speedtest.enabled = true`"
            )
        }
        ErrorKind::ConnectionReset | ErrorKind::UnexpectedEof | ErrorKind::BrokenPipe => {
            format!("{name} is busy with other speed tests: try again in a minute")
        }
        ErrorKind::InvalidData => {
            format!("another program uses TCP port {PORT} on {name}, so it cannot run speed tests")
        }
        _ => format!(
            "{name} does not answer at TCP port {PORT} ({error}): its firewall must allow that \
             port in the mesh"
        ),
    })
}
