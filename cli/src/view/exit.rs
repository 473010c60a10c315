//! The JSON output of `exit list`.

use serde_json::{Value, json};

/// An exit in the output of `exit list` and `status`.
pub(crate) fn exit_json(exit: &api::Exit) -> Value {
    json!({
        "node": exit.node,
        "id": exit.id,
        "state": state_word(exit.state()),
        "ipv4": exit.ipv4,
        "ipv6": exit.ipv6,
        "is_chosen": exit.is_selected,
    })
}

fn state_word(state: api::ExitState) -> &'static str {
    match state {
        api::ExitState::Reachable => "reached",
        api::ExitState::Unreachable => "silent",
        api::ExitState::NotAnExit => "not_offered",
        api::ExitState::Removed => "gone",
        api::ExitState::Unspecified => "unknown",
    }
}
