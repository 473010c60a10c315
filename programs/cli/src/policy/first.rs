//! Asks for the network's first policy when a command needs one.

use cmdline::{Context, Failure};
use policy::files::RULES;
use tonic::Status;

use super::{confirm, edit, is_interactive};

const QUESTION: &str = "This network has no access policy, so every user would reach every \
    machine. Write one now?";

/// Makes a call. If it needs a policy, lets a person at a terminal write one, and calls again.
pub(crate) fn call<R>(
    context: &mut Context<'_>,
    call: impl Fn() -> Result<R, Status>,
) -> Result<R, Failure> {
    let refusal = match call() {
        Err(error) if error.metadata().contains_key(api::NEEDS_POLICY) => error,
        answer => return Ok(answer?),
    };

    // A script may be collecting an invite from the output.
    if !is_interactive(context) || !context.screen.is_terminal || !confirm(QUESTION, context)? {
        return Err(refusal.into());
    }
    edit(RULES, false, context)?;
    Ok(call()?)
}
