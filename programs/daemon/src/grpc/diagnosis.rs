//! The state of the node and its connectivity. `status` and `netcheck` convert the Node's views to
//! messages.

mod netcheck;
mod speedtest;
mod status;

use std::time::Duration;

use hopmesh::engine::Driver;
use node::{CommandError, Selected};
use platform::clock;
use tonic::{Request, Response, Status};

pub(crate) use self::status::{path_choice, roles, status};
use super::convert::{self, invalid, milliseconds, parse_node};
use super::{Replies, Reply, viewers};
use crate::control_thread::ControlThread;
use crate::{history, telemetry};

/// Maximum timeout of a ping.
const PING_TIMEOUT_MAX: Duration = Duration::from_secs(60);

#[tonic::async_trait]
impl api::diagnosis_server::Diagnosis for ControlThread {
    type SpeedtestStream = Replies<api::SpeedtestReply>;

    async fn status(&self, call: Request<api::StatusRequest>) -> Reply<api::StatusReply> {
        let api::StatusRequest { former_members } = call.into_inner();
        let status = if self.is_viewer {
            viewers::visible_status
        } else {
            status
        };
        self.with_daemon(move |daemon, driver| Ok(status(daemon, driver, former_members)))
            .await
            .map(Response::new)
    }

    async fn metrics(&self, _: Request<api::MetricsRequest>) -> Reply<api::MetricsReply> {
        let text = telemetry::scrape(self).await?;
        Ok(Response::new(api::MetricsReply { text }))
    }

    async fn history(&self, call: Request<api::HistoryRequest>) -> Reply<api::HistoryReply> {
        let selector = call.into_inner().machine.map(parse_node).transpose()?;
        let samples = self.with_daemon(move |daemon, driver| {
            let machine = selector.map(|selector| driver.presence().select_machine(&selector));
            let machine = machine
                .transpose()
                .map_err(convert::status)?
                .map(Into::into);
            let now = clock::now();
            Ok(daemon
                .history
                .samples(machine, &history::read(driver, now), clock::unix_s(), now))
        });
        Ok(Response::new(api::HistoryReply {
            samples: samples.await?,
        }))
    }

    async fn mesh(&self, _: Request<api::MeshRequest>) -> Reply<api::MeshReply> {
        self.survey().await?;
        self.run(|driver| Ok(netcheck::mesh(&driver.peering().mesh())))
            .await
            .map(Response::new)
    }

    async fn netcheck(&self, _: Request<api::NetcheckRequest>) -> Reply<api::NetcheckReply> {
        let reply = self.run(|driver| {
            let bootstrap = driver.settings().dht.bootstrap.as_deref();
            Ok(netcheck::netcheck(
                &driver.peering().netcheck(clock::now()),
                &driver.report().connectivity,
                bootstrap.unwrap_or_default(),
                &driver.outside().access,
            ))
        });
        reply.await.map(Response::new)
    }

    async fn why(&self, call: Request<api::WhyRequest>) -> Reply<api::WhyReply> {
        let node = parse_node(call.into_inner().node)?;
        self.run(move |driver| why(driver, &node).map_err(convert::status))
            .await
            .map(Response::new)
    }

    async fn ping(&self, call: Request<api::PingRequest>) -> Reply<api::PingReply> {
        let (node, timeout) = parse_ping(call.into_inner())?;
        let pong = match self.is_viewer {
            true => {
                self.wait(move |driver| viewers::start_ping(driver, &node, timeout))
                    .await?
            }
            false => self.wait(move |driver| driver.ping(&node, timeout)).await?,
        };

        let connectivity = self.run(|driver| Ok(driver.report().connectivity)).await?;
        Ok(Response::new(api::PingReply {
            node: pong.peer.name.to_string(),
            id: pong.peer.node.to_string(),
            address: pong
                .address
                .map_or_else(String::new, |address| address.to_string()),
            rtt_ms: milliseconds(pong.round_trip),
            path: Some(status::path(
                &pong.path,
                Some(pong.round_trip),
                None,
                None,
                &connectivity,
            )),
        }))
    }

    async fn speedtest(
        &self,
        call: Request<api::SpeedtestRequest>,
    ) -> Reply<Self::SpeedtestStream> {
        speedtest::start(self, call.into_inner())
            .await
            .map(Response::new)
    }
}

fn parse_ping(request: api::PingRequest) -> Result<(String, Duration), Status> {
    let timeout = Duration::from_millis(request.timeout_ms.into());
    if timeout.is_zero() || timeout > PING_TIMEOUT_MAX {
        return Err(invalid("the timeout must be between 1 ms and 60 s"));
    }
    Ok((parse_node(request.node)?, timeout))
}

fn why(driver: &Driver, selector: &str) -> Result<api::WhyReply, CommandError> {
    driver.membership().must_be_active()?;
    let Selected { node, name } = driver.membership().select(selector)?;
    // Every node that can be selected, except this one, is a peer.
    let why = driver
        .peering()
        .why(&node, clock::now())
        .ok_or(CommandError::Oneself(name))?;
    let roles = driver.naming().roles_of(&node);
    Ok(netcheck::why(&why, &roles, &driver.report().connectivity))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_ping_has_a_timeout_of_up_to_a_minute() {
        let ping = |timeout_ms| {
            parse_ping(api::PingRequest {
                node: "b".to_owned(),
                timeout_ms,
            })
        };
        assert_eq!(
            ping(1500).unwrap(),
            ("b".to_owned(), Duration::from_millis(1500))
        );
        for timeout_ms in [0, 60_001] {
            assert_eq!(
                ping(timeout_ms).unwrap_err().code(),
                tonic::Code::InvalidArgument,
                "{timeout_ms}"
            );
        }
    }
}
