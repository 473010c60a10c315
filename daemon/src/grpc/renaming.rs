//! Renames machines: at once if this node may sign the new name, otherwise as soon as an admin has signed it.

use hopmesh::driver::Driver;
use overlay::{Node, Selected};
use platform::clock;
use tonic::Status;
use wire::Name;

use super::convert::status;
use crate::control_thread::ReplySender;

/// The call that waits for this machine's new name, if there is one.
#[derive(Default)]
pub(crate) struct Renaming(Option<Waiting>);

struct Waiting {
    selected: Selected,
    name: Name,
    reply: ReplySender<api::RenameReply>,
}

impl Renaming {
    /// Renames the machine that `machine` selects, or this one.
    pub(super) fn start(
        &mut self,
        driver: &mut Driver,
        machine: Option<&str>,
        name: Name,
        reply: ReplySender<api::RenameReply>,
    ) {
        let answer = match driver.node.rename(machine, name.clone(), clock::now()) {
            Ok(selected) if driver.node.wants_name() => {
                if let Some(earlier) = self.0.replace(Waiting { selected, name, reply }) {
                    let message = "a later request to rename this machine has replaced this one";
                    let _gone = earlier.reply.send(Err(Status::failed_precondition(message)));
                }
                return;
            }
            Ok(selected) => driver.save().map(|()| renamed_to(&selected, &name)),
            Err(error) => Err(error.into()),
        };
        let _gone = reply.send(answer.map_err(status));
    }

    /// Answers the waiting call when this machine has its new name, or when no admin has assigned it in time.
    pub(crate) fn review(&mut self, node: &Node) {
        let Some(Waiting { selected, name, reply }) = self.0.take_if(|_| !node.wants_name()) else { return };
        let answer = if *node.name() == name {
            Ok(renamed_to(&selected, &name))
        } else {
            let message = "an admin must sign the new name, but none has answered: start an admin's machine, or the founder's if this machine \
                is an admin, and try again";
            Err(Status::deadline_exceeded(message))
        };
        let _gone = reply.send(answer);
    }
}

fn renamed_to(selected: &Selected, name: &Name) -> api::RenameReply {
    api::RenameReply {
        node: name.to_string(),
        id: selected.node.to_string(),
        former_name: selected.name.to_string(),
    }
}
