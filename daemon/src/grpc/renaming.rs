//! Renames machines: at once if this node may sign the new name, otherwise as soon as an admin has signed it.

use overlay::Selected;
use wire::Name;

use super::control_thread::ReplySender;
use super::driver::Driver;
use super::refusal::{CallError, CallErrorKind};
use platform::clock;

/// A command that waits for this machine's new name.
pub(super) struct Renaming {
    selected: Selected,
    name: Name,
    reply: ReplySender<api::RenameReply>,
}

impl Driver {
    pub(super) fn rename(&mut self, node: Option<&str>, name: Name, reply: ReplySender<api::RenameReply>) {
        let renamed = self.node.rename(node, name.clone(), clock::now());
        if let (Ok(selected), true) = (&renamed, self.node.wants_name()) {
            let selected = selected.clone();
            if let Some(earlier) = self.pending.start_renaming(Renaming { selected, name, reply }) {
                let message = "a later request to rename this machine has replaced this one".to_owned();
                let _gone = earlier.reply.send(Err(CallError::new(CallErrorKind::Precondition, message)));
            }
            return self.drain_outputs();
        }
        let answer = self.answer_written(renamed, |selected| renamed_to(&selected, &name));
        let _gone = reply.send(answer);
    }

    /// Answers the waiting command when this machine has its new name, or when no admin has assigned it in time.
    pub(super) fn answer_rename(&mut self) {
        if self.node.wants_name() {
            return;
        }
        let Some(Renaming { selected, name, reply }) = self.pending.take_renaming() else { return };
        let answer = if *self.node.name() == name {
            Ok(renamed_to(&selected, &name))
        } else {
            let message = "an admin must sign the new name, but none has answered: start an admin's machine, or the founder's if this machine \
                is an admin, and try again";
            Err(CallError::new(CallErrorKind::Timeout, message.to_owned()))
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
