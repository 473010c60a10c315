//! The user and the rights of a container.

use std::collections::BTreeSet;

use anyhow::{Result, bail};
use work_model::{CAPABILITIES, Security};

use crate::keys::Keys;

pub(crate) fn read(keys: &mut Keys<'_>) -> Security {
    check_sandbox(keys);
    Security {
        account: keys.text("user").and_then(|user| account(&user)),
        groups: groups(keys),
        is_read_only: keys.flag("read_only"),
        added: added_capabilities(keys),
        dropped: capabilities(keys, "cap_drop"),
        ..Security::default()
    }
}

fn check_sandbox(keys: &mut Keys<'_>) {
    keys.only("ipc", &["private", "shareable"]);
    keys.only("cgroup", &["private"]);
    keys.only("runtime", &["runc", "crun"]);
    keys.only("isolation", &["default"]);
    keys.ignore_because(&["sysctls"], "the machine decides the kernel's settings");
    let loosens = keys.each("security_opt", |option: String| loosens_sandbox(&option));
    if loosens.contains(&true) {
        keys.note(
            "security_opt",
            "the replica stays in the machine's usual sandbox",
        );
    }
}

/// An option that tightens the sandbox is an error, because nobody would notice its absence.
fn loosens_sandbox(option: &str) -> Result<bool> {
    match option.split_once([':', '=']).unwrap_or((option, "true")) {
        ("no-new-privileges", value) => Ok(value != "true"),
        (_, "unconfined") | ("label", _) => Ok(true),
        _ => bail!("{option} would change the machine's sandbox: remove it"),
    }
}

/// Docker accepts empty parts, which `${UID}:${GID}` leaves if those variables are not set.
fn account(text: &str) -> Option<String> {
    match text.split_once(':').unwrap_or((text, "")) {
        ("", "") => None,
        (user, "") => Some(user.into()),
        ("", group) => Some(format!("0:{group}")),
        _ => Some(text.into()),
    }
}

fn groups(keys: &mut Keys<'_>) -> Vec<u32> {
    let mut numbers = vec![];
    for group in keys.each::<String, _>("group_add", Ok) {
        match group.parse() {
            Ok(number) => numbers.push(number),
            Err(_) => keys.note(
                "group_add",
                format!("{group:?} has no effect; write its number"),
            ),
        }
    }
    numbers
}

fn added_capabilities(keys: &mut Keys<'_>) -> BTreeSet<String> {
    let is_possible = |name: &String| CAPABILITIES.contains(&name.as_str());
    let wanted = capabilities(keys, "cap_add");
    let (added, denied): (Vec<_>, Vec<_>) = wanted.into_iter().partition(is_possible);
    if !denied.is_empty() {
        let names = denied.join(", ");
        keys.note(
            "cap_add",
            format!("no replica gets {names}; features that need this fail"),
        );
    }
    added.into_iter().collect()
}

fn capabilities(keys: &mut Keys<'_>, key: &str) -> BTreeSet<String> {
    let plain = |name: String| Ok(name.to_uppercase().trim_start_matches("CAP_").to_owned());
    keys.each(key, plain).into_iter().collect()
}
