//! The wires that a pod asks for, in the format of Network Service Mesh's admission webhook.

use anyhow::{Context, Result, ensure};

use crate::limits::{INTERFACE_BYTES_MAX, WIRE_BYTES_MAX, WIRES_MAX};

/// The annotation. Its value is a list of `kernel://SERVICE/INTERFACE?KEY=VALUE&…`, separated by
/// commas.
pub const ANNOTATION: &str = "networkservicemesh.io";

/// One wire. Each part is safe as an argument of a command.
#[derive(Debug, PartialEq, Eq)]
pub struct Wire<'a> {
    /// The network service.
    pub service: &'a str,
    /// The name of the interface in the pod. The default is `nsm-` and the position in the list,
    /// from 1.
    pub interface: String,
    /// The labels that select the endpoint, as `KEY=VALUE`.
    pub labels: Vec<&'a str>,
}

/// Parses the value of the [`ANNOTATION`], which may be empty.
pub fn parse(annotation: &str) -> Result<Vec<Wire<'_>>> {
    let mut wires: Vec<Wire<'_>> = vec![];
    for url in annotation
        .split(',')
        .map(str::trim)
        .filter(|url| !url.is_empty())
    {
        ensure!(wires.len() < WIRES_MAX, "a pod may have {WIRES_MAX} wires");
        ensure!(
            url.len() <= WIRE_BYTES_MAX,
            "a wire in {ANNOTATION} may have {WIRE_BYTES_MAX} bytes"
        );
        let wire = parse_url(url, wires.len() + 1)
            .with_context(|| format!("cannot use {url:?} in {ANNOTATION}"))?;
        let is_taken = ["lo", "mesh0"].contains(&&*wire.interface)
            || wires.iter().any(|other| other.interface == wire.interface);
        ensure!(
            !is_taken,
            "the pod already has an interface {}: choose another name",
            wire.interface
        );
        wires.push(wire);
    }
    Ok(wires)
}

fn parse_url(url: &str, number: usize) -> Result<Wire<'_>> {
    let rest = url
        .strip_prefix("kernel://")
        .context("write it as kernel://SERVICE/INTERFACE; there is no other mechanism")?;
    let (path, query) = rest.split_once('?').unwrap_or((rest, ""));
    let (service, interface) = path.split_once('/').unwrap_or((path, ""));
    // The grants of the workload's author count only in this network.
    ensure!(
        !service.contains('@'),
        "a pod can only use the services of its own network: remove the `@` part"
    );
    // That service would give the pod a guest with any name, and so its rights in the access
    // policy.
    ensure!(
        service != "mesh",
        "every pod is on the mesh already: remove this wire"
    );
    ensure!(
        is_word(service),
        "the name of a service has letters, digits, '.', '_' and '-'"
    );
    ensure!(
        interface.is_empty() || is_word(interface) && interface.len() <= INTERFACE_BYTES_MAX,
        "the name of an interface has up to {INTERFACE_BYTES_MAX} letters, digits, '.', '_' and '-'"
    );
    let labels: Vec<_> = query.split_terminator('&').collect();
    let is_label = |label: &&str| {
        label
            .split_once('=')
            .is_some_and(|(key, value)| key.split('/').all(is_word) && is_word(value))
    };
    ensure!(
        labels.iter().all(is_label),
        "write each label as KEY=VALUE, with letters, digits, '.', '_' and '-'"
    );
    let interface = if interface.is_empty() {
        format!("nsm-{number}")
    } else {
        interface.into()
    };
    Ok(Wire {
        service,
        interface,
        labels,
    })
}

fn is_word(text: &str) -> bool {
    text.starts_with(|first: char| first.is_ascii_alphanumeric())
        && text
            .bytes()
            .all(|byte| byte.is_ascii_alphanumeric() || b"._-".contains(&byte))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reads_the_list_of_the_admission_webhook() {
        let wires = parse("kernel://db/if-1?app=a&color=red, kernel://lan").unwrap();
        let db = Wire {
            service: "db",
            interface: "if-1".into(),
            labels: vec!["app=a", "color=red"],
        };
        assert_eq!(
            wires,
            [
                db,
                Wire {
                    service: "lan",
                    interface: "nsm-2".into(),
                    labels: vec![]
                }
            ]
        );
    }

    #[test]
    fn refuses_wires_that_would_use_the_rights_of_the_host() {
        let hostile = "kernel://mesh/a?name=db kernel://db@other/a kernel://--permanent/a \
            kernel://db/mesh0 kernel://db/$A kernel://db/a?b=%n memif://db/a kernel:///a \
            kernel://a/b,kernel://c/b";
        for annotation in hostile.split(' ') {
            assert!(parse(annotation).is_err(), "{annotation}");
        }
        assert!(parse(&"kernel://db,".repeat(WIRES_MAX + 1)).is_err());
    }
}
