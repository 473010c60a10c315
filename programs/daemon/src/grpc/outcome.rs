//! Tells the caller whether a call has changed anything, in the metadata [`api::CHANGED`].

use std::sync::{Arc, Mutex};

use hopmesh::engine::Driver;
use hopmesh::engine::Effect;
use hyper::header::HeaderValue;
use platform::sync::lock;
use tonic::{Code, Status};

use crate::control::GrpcFuture;
use crate::control_thread::ControlThread;

/// The effect of one call so far; `None` while it has only read.
#[derive(Clone, Default)]
pub(crate) struct Outcome(Arc<Mutex<Option<Effect>>>);

impl Outcome {
    pub(crate) fn note(&self, effect: Option<Effect>) {
        let mut noted = lock(&self.0);
        *noted = effect.max(*noted);
    }

    /// Adds the effect to the call's response.
    pub(super) fn report(self, response: GrpcFuture) -> GrpcFuture {
        Box::pin(async move {
            let mut response = response.await?;
            let value = match *lock(&self.0) {
                None => return Ok(response),
                Some(Effect::Unchanged) => "false",
                Some(Effect::Changed) => "true",
                Some(Effect::Unsaved) => api::UNSAVED,
            };
            let headers = response.headers_mut();
            headers.insert(api::CHANGED, HeaderValue::from_static(value));
            Ok(response)
        })
    }
}

impl ControlThread {
    /// Notes an effect that no transaction has seen.
    pub(crate) fn note_change(&self, is_changed: bool) {
        self.outcome.note(Some(is_changed.into()));
    }

    /// Checks a name that a call takes from machines or users, such as a tag. If none has it, and
    /// none has lost it through this machine, it is probably mistyped, and the access would stay.
    pub(super) async fn must_have_existed(
        &self,
        description: String,
        exists: impl FnOnce(&Driver) -> bool + Send + 'static,
    ) -> Result<(), Status> {
        let checked = self.run(move |driver| {
            if exists(driver) {
                driver.note_completed(description);
            } else if !driver.has_completed(&description) {
                return Err(Status::not_found(format!("there is no {description}")));
            }
            Ok(())
        });
        checked.await
    }

    /// Makes a change after which its subject no longer exists, and remembers it by `description`.
    /// `None` if it was made before. A subject that never existed stays an error.
    pub(super) async fn remove_once<T>(
        &self,
        description: String,
        removal: impl Future<Output = Result<T, Status>>,
    ) -> Result<Option<T>, Status> {
        let description = description.to_ascii_lowercase();
        match removal.await {
            Ok(done) => {
                let noted = self.run(move |driver| {
                    driver.note_completed(description);
                    Ok(())
                });
                let _the_removal_counts_anyway = noted.await;
                Ok(Some(done))
            }
            Err(error) if error.code() == Code::NotFound => {
                let known = self.run(move |driver| Ok(driver.has_completed(&description)));
                if !known.await? {
                    return Err(error);
                }
                self.note_change(false);
                Ok(None)
            }
            Err(error) => Err(error),
        }
    }
}
