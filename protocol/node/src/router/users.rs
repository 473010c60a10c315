//! Carries out the outputs of users.

use crate::Node;
use crate::output::Output;
use component::state::StateFile;
use std::time::Instant;
use users::UsersOutput;
use wire::user::UserAnswer;

impl Node {
    pub(super) fn route_users(&mut self, output: UsersOutput, now: Instant) {
        match output {
            UsersOutput::Send(to, message) => self.send(&to, &message, now),
            UsersOutput::NeedSession(node) => self.need_session(node, now),
            UsersOutput::Answered { ticket, result } => {
                self.outputs.push_back(Output::Answered { ticket, result });
            }
            UsersOutput::RenameGuest {
                request,
                address,
                name,
            } => {
                let renamed = self
                    .naming_mut()
                    .rename_guest(&address.to_string(), name, now);
                let answer = renamed.map(|_| UserAnswer::Done);
                self.users_mut().answer_request(request, answer, now);
            }
            UsersOutput::FindRecord(name) => {
                self.directory_mut().find_record(&name, now);
            }
            UsersOutput::PutRecord(name, value) => {
                // Without the record, no admission follows.
                let _unwritten = self.directory_mut().put_record(&name, &value, None, now);
            }
            UsersOutput::WriteBy(at) => self.files.write_by(StateFile::Logins, at),
            UsersOutput::Dropped(reason) => self.drops.count(reason),
        }
    }
}
