//! Renews the login of this machine's user, and streams the steps to the caller.

use std::sync::{Arc, Weak};
use std::time::Duration;

use futures_util::stream::try_unfold;
use hopmesh::engine::{Driver, Prompter};
use node::{LoginMethod, LoginPrompt, Renewal};
use platform::clock;
use tokio::time::sleep;
use tonic::Status;

use crate::control_thread::ControlThread;
use crate::grpc::Replies;
use crate::grpc::convert::status;

/// The interval at which a call looks for the next step. A person is waiting for it.
const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// The call that follows the Node's renewal. There is at most one, and the renewal ends with it.
#[derive(Default)]
pub(crate) struct Renewing(Weak<()>);

impl Renewing {
    /// Stops the renewal if its caller has gone. Returns whether it has.
    pub(crate) fn review(&self, driver: &mut Driver) -> bool {
        let is_abandoned = !self.has_caller() && driver.users().renewal().is_some();
        if is_abandoned {
            driver.users_mut().forget_renewal(clock::now());
        }
        is_abandoned
    }

    fn has_caller(&self) -> bool {
        self.0.strong_count() > 0
    }
}

struct Call {
    thread: ControlThread,
    prompter: Prompter,
    shown: Option<LoginPrompt>,
    _alive: Arc<()>,
}

pub(super) async fn begin(
    thread: ControlThread,
    uses_code: bool,
) -> Result<Replies<api::LoginStep>, Status> {
    let method = if uses_code {
        LoginMethod::Code
    } else {
        LoginMethod::Browser
    };
    let prompter = Prompter::new(Some(&method)).await.map_err(status)?;

    let begun = thread.with_daemon(|daemon, driver| {
        if daemon.renewing.has_caller() {
            let message = "another `hopmesh login` is running on this machine: finish or end it";
            return Err(Status::failed_precondition(message));
        }
        let mut logins = driver.users_mut();
        logins.renew_login(method, clock::now()).map_err(status)?;

        let alive = Arc::new(());
        daemon.renewing = Renewing(Arc::downgrade(&alive));
        Ok(alive)
    });
    let call = Call {
        _alive: begun.await?,
        thread,
        prompter,
        shown: None,
    };

    Ok(Box::pin(try_unfold(Some(call), async |call| {
        let Some(mut call) = call else {
            return Ok(None);
        };
        let step = call.next_step().await?;
        let rest = step.user.is_none().then_some(call);
        Ok(Some((step, rest)))
    })))
}

impl Call {
    async fn next_step(&mut self) -> Result<api::LoginStep, Status> {
        loop {
            let state = self
                .thread
                .run(|driver| Ok(driver.users().renewal().cloned()));
            match state
                .await?
                .ok_or_else(|| Status::aborted("the login was stopped"))?
            {
                Renewal::Running(Some(prompt)) if self.shown.as_ref() != Some(&prompt) => {
                    let instruction = self.prompter.instruction(self.shown.insert(prompt));
                    return Ok(api::LoginStep {
                        lines: instruction.lines,
                        url: instruction.url,
                        user: None,
                    });
                }
                Renewal::Running(_) => self.wait().await?,
                Renewal::Done(user) => {
                    return Ok(api::LoginStep {
                        user: Some(user.to_string()),
                        ..<_>::default()
                    });
                }
                Renewal::Failed(error) => {
                    return Err(Status::failed_precondition(format!(
                        "cannot log in: {error}"
                    )));
                }
            }
        }
    }

    /// Waits a moment, and passes on a code that the browser delivers meanwhile.
    async fn wait(&mut self) -> Result<(), Status> {
        let code = tokio::select! {
            code = self.prompter.next_code() => code.map_err(status)?,
            () = sleep(POLL_INTERVAL) => return Ok(()),
        };
        let delivered = self.thread.run(|driver| {
            driver.users_mut().handle_grant(code, clock::now());
            Ok(())
        });
        delivered.await
    }
}
