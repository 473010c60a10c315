//! The common settings, for the page of that name. `hopmesh get` and `hopmesh set` do the work,
//! with the rights of the user who runs the console.

use std::ffi::OsString;

use serde_json::Value;
use tokio::process::Command;

use super::Selection;

/// The only keys that a browser may change. `assets/pages/settings.js` describes them.
const KEYS: [&str; 9] = [
    "addresses.advertise",
    "port_mapping.enabled",
    "dht.enabled",
    "lan.enabled",
    "hop.enabled",
    "dns.short_names",
    "https.certificates",
    "desktop.users",
    "log.level",
];

/// The output of `get` for these keys. The error is a message for the user.
pub(super) async fn list(selection: &Selection) -> Result<Value, String> {
    let mut all = run(&["get"], selection).await?;
    if let Some(settings) = all["settings"].as_array_mut() {
        settings.retain(|setting| KEYS.iter().any(|key| setting["key"] == *key));
    }
    Ok(all)
}

/// Sets one of these keys.
pub(super) async fn set(key: &str, value: &Value, selection: &Selection) -> Result<Value, String> {
    if !KEYS.contains(&key) {
        return Err(format!("only `hopmesh set` changes {key}"));
    }
    run(&["set", "--", key, &value.to_string()], selection).await
}

async fn run(command: &[&str], selection: &Selection) -> Result<Value, String> {
    let mut options = Vec::from(["--json", "--network", &selection.network].map(OsString::from));
    for (option, path) in [
        ("--state-dir", &selection.state_dir),
        ("--config", &selection.config),
    ] {
        options.extend(path.iter().flat_map(|path| [option.into(), path.into()]));
    }

    let cannot = |error| format!("cannot run hopmesh: {error}");
    let mut program = Command::new(std::env::current_exe().map_err(cannot)?);
    let output = program.args(options).args(command).output().await;
    let reply: Value = serde_json::from_slice(&output.map_err(cannot)?.stdout)
        .map_err(|_| "hopmesh has failed: run the command in a terminal".to_owned())?;
    match reply["error"].as_str() {
        Some(error) => Err(error.to_owned()),
        None => Ok(reply),
    }
}
