//! `login` on a running member: renews the login of its user. On any other machine, the command
//! works like `join`.

use std::io::Write;

use cmdline::arguments::LoginArguments;
use cmdline::{Context, Failure};
use serde_json::json;

use super::client::Daemon;

/// The daemon, if the command is to renew a login instead of starting a node.
pub(super) fn running_member(
    arguments: &LoginArguments,
    context: &mut Context<'_>,
) -> Result<Option<Daemon>, Failure> {
    let link = arguments.read_link()?;
    if !arguments.is_for_person() || arguments.start.foreground {
        return Ok(None);
    }
    if let Some(link) = &link
        && context.global.network.is_none()
    {
        context.select_network(link.network_name.as_str());
    }

    let Some(daemon) = Daemon::find(context)? else {
        return Ok(None);
    };
    // hopmeshd explains a link for another network of the same name.
    let id = daemon.status()?.network.unwrap_or_default().id;
    let is_same = link.is_none_or(|link| link.network.to_string() == id);
    Ok(is_same.then_some(daemon))
}

pub(super) fn renew(
    daemon: &Daemon,
    uses_code: bool,
    context: &mut Context<'_>,
    err: &mut dyn Write,
) -> Result<(), Failure> {
    let request = api::RenewLoginRequest { uses_code };
    let mut steps = daemon.call(async |client| client.sso().renew(request).await)?;

    while let Some(step) = daemon.next(&mut steps)? {
        for line in &step.lines {
            writeln!(err, "{}", sdk::clean(line))?;
        }
        if let Some(user) = step.user {
            let result = format!("Renewed the login of {user}, for all of that user's devices.");
            return context.print_ok(&json!({ "user": user }), &[result]);
        }
    }
    Err(Failure::Failed(
        "the node has stopped before the login has ended".to_owned(),
    ))
}
