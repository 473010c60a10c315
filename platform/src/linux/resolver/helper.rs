//! The privileged helper: changes the host's resolver and the configuration of ssh for a node that
//! runs as a service without root privileges.
//!
//! ```text
//! node, user `hopmesh` ── request ──▶ /run/hopmesh-resolver.socket ── systemd starts ──▶ `hopmeshd set-resolver`, root
//!                      ◀── answer ──                                                      changes the host, and ends
//! ```
//!
//! The helper keeps its own journal, in a state directory that only root can write, so it only
//! undoes its own changes.

use std::fs::{DirBuilder, File, read_dir};
use std::io::{self, Read, Write};
use std::os::unix::fs::DirBuilderExt;
use std::path::Path;

use anyhow::{Error, Result, anyhow, bail};
use serde::{Deserialize, Serialize};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::UnixStream;
use tokio::time::timeout;

use super::error::file_error;
use super::journal::{JOURNAL, Undo};
use super::limits::{HELPER_INTERFACES_MAX, HELPER_MESSAGE_LENGTH_MAX, HELPER_WAIT};
use super::system::System;
use super::{Resolver, file, network_manager, resolvconf, resolved, restore};
use crate::host::{Journal, OpenJournal, ResolverPlan};
use crate::linux::ssh::ClientPlan;
use crate::linux::tun;
use crate::process::effective_uid;

/// The socket on which systemd listens (`systemd/hopmesh-resolver.socket`), relative to the host's
/// root.
const SOCKET: &str = "run/hopmesh-resolver.socket";
/// The helper's state directory, which systemd creates, relative to the host's root.
const STATE: &str = "var/lib/hopmesh-resolver";
/// The response after success. Any other response is an error message.
const DONE: &str = "done";

/// A node's request to the helper. The node is not trusted, so the request is validated: the
/// interface becomes part of file names.
#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Request {
    /// Send us queries for the zones of a plan.
    Apply(ResolverPlan),
    /// Undo all changes for an interface.
    Restore {
        /// Name of the mesh interface.
        interface: String,
    },
    /// Move our search domains to the front of systemd-resolved's list.
    OrderSearchDomains,
    /// Write or remove the configuration of ssh for a network.
    ConfigureSsh(ClientPlan),
}

/// Whether the node needs the helper and `host` has one.
pub(super) fn is_used(host: &System) -> bool {
    effective_uid() != 0 && host.root.join(SOCKET).exists()
}

/// Sends a request to the helper. As root, carries it out directly, with the helper's journal.
pub(super) async fn ask(host: &System, request: Request, state: &dyn Journal) -> Result<()> {
    if effective_uid() == 0 {
        let open = |path: &Path| state.open_another(path);
        // Boxed, because the future contains itself: `carry_out` can call this function.
        return Box::pin(carry_out(
            host.clone(),
            &host.root.join(STATE),
            &open,
            request,
        ))
        .await;
    }
    send(host, &request).await
}

/// Has the helper configure ssh.
pub(in crate::linux) async fn ask_for_ssh(plan: ClientPlan) -> Result<()> {
    send(&System::default(), &Request::ConfigureSsh(plan)).await
}

async fn send(host: &System, request: &Request) -> Result<()> {
    let request = serde_json::to_vec(request).expect("writing to memory does not fail");
    let answer = timeout(HELPER_WAIT, exchange(&host.root.join(SOCKET), &request)).await;
    match answer.unwrap_or_else(|elapsed| Err(elapsed.into())) {
        Ok(answer) if answer == DONE => Ok(()),
        // systemd accepted the connection, but could not start the helper or has ended it.
        Ok(answer) if answer.is_empty() => bail!(
            "the helper that changes the resolver for nodes without root did not respond: see \
             `journalctl --unit 'hopmesh-resolver@*'`"
        ),
        Ok(sentence) => Err(anyhow!(sentence)),
        Err(error) => bail!(
            "cannot reach the helper that changes the resolver for nodes without root ({error}): \
             run `systemctl start hopmesh-resolver.socket`"
        ),
    }
}

async fn exchange(path: &Path, request: &[u8]) -> io::Result<String> {
    let mut stream = UnixStream::connect(path).await?;
    stream.write_all(request).await?;
    stream.shutdown().await?;
    let mut answer = String::new();
    stream
        .take(HELPER_MESSAGE_LENGTH_MAX)
        .read_to_string(&mut answer)
        .await?;
    Ok(answer)
}

/// Runs the helper: reads one request, applies it to `host` and writes the response. Each change is
/// first recorded in a journal below `states`.
///
/// # Errors
/// If the response cannot be written. If the resolver cannot be changed, the response contains the
/// reason.
pub async fn serve(
    host: System,
    states: &Path,
    open: OpenJournal<'_>,
    input: impl Read,
    mut output: impl Write,
) -> io::Result<()> {
    let outcome = match serde_json::from_reader(input.take(HELPER_MESSAGE_LENGTH_MAX)) {
        Ok(request) => carry_out(host, states, open, request).await,
        Err(error) => Err(rejection(&error.to_string())),
    };
    let answer = outcome.map_or_else(|error| error.to_string(), |()| DONE.to_owned());
    output.write_all(answer.as_bytes())
}

async fn carry_out(
    host: System,
    states: &Path,
    open: OpenJournal<'_>,
    request: Request,
) -> Result<()> {
    let (interface, plan) = match &request {
        Request::Apply(plan) => (&plan.interface, Some(plan)),
        Request::Restore { interface } => (interface, None),
        Request::OrderSearchDomains => return resolved::put_ours_first(&host),
        Request::ConfigureSsh(plan) => return plan.apply(),
    };
    if !tun::is_name(interface) {
        return Err(rejection(&format!(
            "{interface:?} is not a valid interface name"
        )));
    }

    let os = |error| file_error(states, &error);
    // Held until the end. If two networks edited a file at the same time, one could restore lines
    // that the other has just removed.
    let _turn = lock_exclusively(states).map_err(os)?;

    let path = states.join(interface);
    let outcome = match plan {
        Some(plan) => {
            if !path.exists() && read_dir(states).map_err(os)?.count() >= HELPER_INTERFACES_MAX {
                bail!(
                    "the helper cannot serve more networks on this machine: leave one of them \
                     with `hopmesh leave`"
                );
            }
            let state = open(&path)?;
            Resolver::detect(host).await.apply(plan, &*state).await
        }
        None if path.exists() => restore(&host, &*open(&path)?).await.map(drop),
        None => remove_all(&host, interface).await,
    };

    // Journals exist only for interfaces with changes.
    if path.exists() {
        let state = open(&path)?;
        if JOURNAL.read::<Undo>(&*state)?.is_none() {
            state.wipe()?;
        }
    }
    outcome
}

fn rejection(reason: &str) -> Error {
    anyhow!(
        "the helper rejected the request of this node ({reason}): restart the node, as it may \
         have another version"
    )
}

fn lock_exclusively(states: &Path) -> io::Result<File> {
    DirBuilder::new()
        .recursive(true)
        .mode(0o700)
        .create(states)?;
    let directory = File::open(states)?;
    directory.lock()?;
    Ok(directory)
}

/// Removes all settings that are marked with this interface, without a journal. A node that ran as
/// root and was killed left them.
async fn remove_all(host: &System, interface: &str) -> Result<()> {
    file::remove_marked(host, interface)?;
    if network_manager::path(host, interface).exists() {
        network_manager::undo(host, interface).await?;
    }
    resolvconf::undo(host, &resolvconf::record(interface)).await
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::host::{PlainJournal, Zone};

    const BEFORE: &str = "nameserver 192.0.2.1\n";

    fn plan(interface: &str) -> ResolverPlan {
        ResolverPlan {
            interface: interface.into(),
            index: 7,
            servers: vec!["127.0.0.77".parse().unwrap()],
            zones: vec![Zone::new("home.internal").unwrap()],
            is_everything: false,
            yields_to_tls: false,
            search: None,
        }
    }

    fn restore(interface: &str) -> Vec<u8> {
        serde_json::to_vec(&Request::Restore {
            interface: interface.into(),
        })
        .unwrap()
    }

    async fn served(root: &Path, request: &[u8]) -> io::Result<String> {
        let host = System {
            root: root.into(),
            bus: "unix:path=/nonexistent".into(),
        };
        let mut answer = vec![];
        serve(
            host,
            &root.join("state"),
            &|path| Ok(Box::new(PlainJournal::open(path)?)),
            request,
            &mut answer,
        )
        .await?;
        Ok(String::from_utf8(answer).unwrap())
    }

    #[tokio::test]
    async fn a_plan_is_carried_out_and_undone() {
        let root = tempfile::tempdir().unwrap();
        let resolv_conf = root.path().join("etc/resolv.conf");
        std::fs::create_dir(root.path().join("etc")).unwrap();
        std::fs::write(&resolv_conf, BEFORE).unwrap();
        let apply = serde_json::to_vec(&Request::Apply(plan("hm-home"))).unwrap();

        assert_eq!(served(root.path(), &apply).await.unwrap(), DONE);
        let text = std::fs::read_to_string(&resolv_conf).unwrap();
        assert!(
            text.contains("\nnameserver 127.0.0.77\nnameserver 192.0.2.1\n"),
            "{text}"
        );
        assert_eq!(
            served(root.path(), &restore("hm-home")).await.unwrap(),
            DONE
        );
        assert_eq!(std::fs::read_to_string(&resolv_conf).unwrap(), BEFORE);
        assert_eq!(
            read_dir(root.path().join("state")).unwrap().count(),
            0,
            "an empty journal must be removed"
        );

        std::fs::write(&resolv_conf, "").unwrap();
        let sentence = served(root.path(), &apply).await.unwrap();
        assert!(
            sentence.contains("lists no server except ours"),
            "{sentence}"
        );
    }

    #[tokio::test]
    async fn restore_removes_lines_written_as_root_without_a_journal() {
        let root = tempfile::tempdir().unwrap();
        let resolv_conf = root.path().join("etc/resolv.conf");
        std::fs::create_dir(root.path().join("etc")).unwrap();
        std::fs::write(&resolv_conf, BEFORE).unwrap();
        let host = System {
            root: root.path().into(),
            bus: "unix:path=/nonexistent".into(),
        };
        let state = PlainJournal::open(&root.path().join("of-root")).unwrap();
        file::apply(&host, &plan("hm-home"), &state).unwrap();
        for (interface, is_left) in [("hm-other", true), ("hm-home", false)] {
            assert_eq!(
                served(root.path(), &restore(interface)).await.unwrap(),
                DONE
            );
            assert_eq!(
                std::fs::read_to_string(&resolv_conf).unwrap() != BEFORE,
                is_left
            );
        }
    }

    #[tokio::test]
    async fn invalid_requests_are_rejected_and_change_nothing() {
        let root = tempfile::tempdir().unwrap();
        let mut requests = vec![vec![], b"{".to_vec(), b"null".to_vec()];
        for interface in [
            "",
            ".",
            "..",
            "../etc",
            "hm home",
            "hm\nhome",
            "hm-0123456789abc",
        ] {
            requests.push(serde_json::to_vec(&Request::Apply(plan(interface))).unwrap());
            requests.push(restore(interface));
        }
        let zone =
            String::from_utf8(serde_json::to_vec(&Request::Apply(plan("hm0"))).unwrap()).unwrap();
        requests.push(zone.replace("home.internal", "a/b").into());
        for request in requests {
            let answer = served(root.path(), &request).await.unwrap();
            assert!(answer.contains("rejected the request"), "{answer}");
        }
        assert!(!root.path().join("state").exists());
    }

    #[tokio::test]
    async fn the_number_of_networks_is_limited() {
        let root = tempfile::tempdir().unwrap();
        (0..HELPER_INTERFACES_MAX).for_each(|n| {
            std::fs::create_dir_all(root.path().join(format!("state/hm{n}"))).unwrap()
        });
        let apply = serde_json::to_vec(&Request::Apply(plan("hm-more"))).unwrap();
        let answer = served(root.path(), &apply).await.unwrap();
        assert!(answer.contains("cannot serve more networks"), "{answer}");
    }
}
