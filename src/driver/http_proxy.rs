//! Selects the HTTP proxy for streams: from the configuration, else from the environment, else the
//! one that was saved.
//!
//! A service does not inherit the environment of the command that starts it, so that command saves
//! its variables in the state directory, which no other user can read.

use std::path::Path;

use config::ProxyUrl;

use crate::store::{StateDirectory, StateFile, StoreError};
use crate::stream::Proxy;

/// The saved [`Variables`], one on each line.
const SAVED: StateFile = StateFile::precious("proxy");
/// The variables that name a proxy, in the order in which curl reads them.
const URL_VARIABLES: [&str; 4] = ["https_proxy", "HTTPS_PROXY", "all_proxy", "ALL_PROXY"];
const EXCEPTION_VARIABLES: [&str; 2] = ["no_proxy", "NO_PROXY"];

/// The values of the environment's variables.
#[derive(Default)]
struct Variables {
    url: String,
    exceptions: String,
}

/// The proxy to use, if any. A variable that names no HTTP proxy is logged and ignored.
pub(super) fn select(settings: &config::Stream, directory: &StateDirectory) -> Option<Proxy> {
    if let Some(url) = settings.proxy.clone() {
        return Some(Proxy {
            url,
            exceptions: first_value(&EXCEPTION_VARIABLES).unwrap_or_default(),
        });
    }
    let Variables { url, exceptions } = from_environment()
        .or_else(|| load(directory))
        .unwrap_or_default();
    if url.is_empty() {
        return None;
    }
    let url = url.parse::<ProxyUrl>();
    let url = url
        .inspect_err(|error| tracing::warn!("ignoring HTTPS_PROXY or ALL_PROXY: {error}"))
        .ok()?;
    Some(Proxy { url, exceptions })
}

/// Saves the proxy of this process's environment for a node that another process runs. An empty
/// variable removes the saved proxy, and without a variable nothing changes. Returns whether it has
/// saved a password.
///
/// # Errors
/// If a node has the directory open, or the file cannot be written.
pub fn save_proxy(state_dir: &Path) -> Result<bool, StoreError> {
    let Some(Variables { url, exceptions }) = from_environment() else {
        return Ok(false);
    };
    StateDirectory::take_over(state_dir)?;
    StateDirectory::open(state_dir)?.write(SAVED, format!("{url}\n{exceptions}").as_bytes())?;
    Ok(url.contains('@'))
}

fn from_environment() -> Option<Variables> {
    let url = first_value(&URL_VARIABLES)?;
    Some(Variables {
        url,
        exceptions: first_value(&EXCEPTION_VARIABLES).unwrap_or_default(),
    })
}

/// The first value that is not empty, else an empty one. `None` if none of the variables is set.
fn first_value(names: &[&str]) -> Option<String> {
    names
        .iter()
        .filter_map(|name| std::env::var(name).ok())
        .min_by_key(String::is_empty)
}

fn load(directory: &StateDirectory) -> Option<Variables> {
    let bytes = directory.read_or_set_aside(SAVED).ok()??;
    let (url, exceptions) = std::str::from_utf8(&bytes).ok()?.split_once('\n')?;
    Some(Variables {
        url: url.to_owned(),
        exceptions: exceptions.to_owned(),
    })
}
