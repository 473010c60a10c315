//! The service `Daemon` of the API: reloading, the level of the log, stopping and leaving.

use hopmesh::engine::Shutdown;
use tonic::{Request, Response};

use super::Reply;
use super::convert::status;
use crate::command::log;
use crate::control_thread::ControlThread;

#[tonic::async_trait]
impl api::daemon_server::Daemon for ControlThread {
    async fn reload(&self, _: Request<api::ReloadRequest>) -> Reply<api::ReloadReply> {
        let reply = self.ask(|daemon, _, answer| daemon.reload.request(Some(answer)));
        let reply = reply.await?;
        self.note_change(!reply.applied.is_empty());
        Ok(Response::new(reply))
    }

    async fn debug_log(&self, call: Request<api::DebugLogRequest>) -> Reply<api::DebugLogReply> {
        let api::DebugLogRequest { is_on } = call.into_inner();
        let set = self.run(move |driver| log::set_debug(is_on, driver.settings().log.level));
        self.note_change(set.await?);
        Ok(Response::new(api::DebugLogReply {}))
    }

    async fn down(&self, _: Request<api::DownRequest>) -> Reply<api::DownReply> {
        self.ask(|daemon, driver, answer| daemon.end(Shutdown::Down, Some(answer), driver))
            .await?;
        self.note_change(true);
        Ok(Response::new(api::DownReply {}))
    }

    async fn leave(&self, call: Request<api::LeaveRequest>) -> Reply<api::LeaveReply> {
        let api::LeaveRequest { force } = call.into_inner();
        let left = self.ask(move |daemon, driver, answer| match driver.leave(force) {
            Ok(()) => daemon.end(Shutdown::Leave, Some(answer), driver),
            Err(error) => drop(answer.send(Err(status(error)))),
        });
        left.await?;
        self.note_change(true);
        Ok(Response::new(api::LeaveReply {}))
    }
}
