//! Finds and pulls images. podman connects as root from the machine's own network, so a deployer must not be
//! able to direct it to a local address or to read the response.

use std::fs::{self, File};
use std::net::{IpAddr, ToSocketAddrs, UdpSocket};
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, anyhow, bail, ensure};
use serde_json::Value::{self, Null};
use tokio::time::{sleep, timeout};

use crate::limits::{FREE_SPACE_INTERVAL, PULL_TIMEOUT};
use crate::name::{PRIVATE, entries};
use crate::offer::{self, FreeSpace};
use crate::podman::{call, call_slow};

/// The registry of short image names, as in Kubernetes.
const DOCKER_HUB: &str = "docker.io";

/// Returns the ID of an image. A missing image is pulled, and then counts towards the offer for `network`.
pub(crate) async fn provide(network: &str, image: &str) -> Result<String> {
    let host = image.split_once('/').map(|(host, _)| host);
    let host = host.filter(|host| {
        *host == "localhost" || host.contains(['.', ':']) || host.contains(char::is_uppercase)
    });
    let reference = if host.is_some() { image.to_owned() } else { format!("{DOCKER_HUB}/{image}") };
    if let Some((id, _)) = inspect(&reference).await? {
        return Ok(id);
    }
    let registries = call("GET", "info", Null).await?.unwrap_or_default()["registries"].take();
    let is_listed = is_listed(&reference, &registries);
    if let Some(host) = host.filter(|host| !is_listed && *host != DOCKER_HUB) {
        ensure!(
            is_public(host).await?,
            "{host} has no public address: the machine's owner can list it in /etc/containers/registries.conf"
        );
    }
    let id = pull(network, &reference, is_listed).await?;
    let (id, bytes) = inspect(&id).await?.context("podman no longer has the image")?;
    fs::create_dir_all(pulled(network))?;
    fs::write(pulled(network).join(&id), bytes.to_string())?;
    Ok(id)
}

/// The ID and the size in bytes of an image in the machine's store.
async fn inspect(reference: &str) -> Result<Option<(String, u64)>> {
    let reply = call("GET", &format!("images/{reference}/json"), Null).await?.unwrap_or_default();
    Ok(reply["Id"].as_str().map(str::to_owned).zip(reply["Size"].as_u64()))
}

async fn pull(network: &str, reference: &str, is_listed: bool) -> Result<String> {
    let room = offer::require_room(network)?;
    let free = FreeSpace::now();
    let overflow = async {
        while free.consumed() <= room {
            sleep(FREE_SPACE_INTERVAL).await;
        }
    };
    // Naming the transport rules out the transports that read local files.
    let path = format!("images/pull?quiet=true&policy=missing&reference=docker://{reference}");
    let reply = tokio::select! {
        reply = timeout(PULL_TIMEOUT, call_slow("POST", &path, Null)) => reply?,
        () = overflow => bail!("it does not fit into the offer: raise `work offer --disk`"),
    };
    let id = reply.and_then(|reply| {
        Ok(reply.unwrap_or_default()["id"].as_str().context("it does not exist")?.to_owned())
    });
    id.map_err(|error| {
        if is_listed {
            return error;
        }
        // A registry can redirect podman to a local address, and the error would quote the answer.
        tracing::warn!("cannot pull {reference}: {error:#}");
        anyhow!("check its name, or see `journalctl --unit hopmesh-work-runner` on that machine")
    })
}

/// Whether `registries.conf` names the registry of an image. `registries` is podman's summary of that file: an entry for
/// each prefix, and the list `search`.
fn is_listed(reference: &str, registries: &Value) -> bool {
    let host = reference.split('/').next().unwrap_or_default();
    let matches = |prefix: &str| match prefix.strip_prefix('*') {
        Some(domain) => host.ends_with(domain),
        None => reference.strip_prefix(prefix).is_some_and(|rest| {
            rest.is_empty() || rest.starts_with('/') || (prefix.contains('/') && rest.starts_with([':', '@']))
        }),
    };
    let prefixes = registries.as_object().into_iter().flat_map(|all| all.keys().map(String::as_str));
    let search = registries["search"].as_array().into_iter().flatten().filter_map(Value::as_str);
    prefixes.filter(|key| *key != "search").chain(search).any(matches)
}

/// Whether `HOST[:PORT]` resolves, and all its addresses are public and belong to other machines.
async fn is_public(host: &str) -> Result<bool> {
    let name = host.split(':').next().unwrap_or_default().to_owned();
    let resolve = move || {
        let addresses: Vec<_> =
            (name.as_str(), 0).to_socket_addrs().into_iter().flatten().map(|it| it.ip()).collect();
        Ok(!addresses.is_empty() && addresses.into_iter().all(|ip| is_global(ip) && !is_own(ip)))
    };
    // The runner has no network of its own.
    let machine = File::open("/proc/1/ns/net")?;
    tokio::task::spawn_blocking(move || nsm_helper::inside(&machine, resolve)).await?
}

/// Whether an address is on the internet, directly or through the well-known prefix of NAT64 (RFC 6052).
fn is_global(address: IpAddr) -> bool {
    let is_nat64 = matches!(address, IpAddr::V6(v6) if matches!(v6.segments(), [0x64, 0xff9b, 0, ..]));
    is_nat64 || sdk::is_internet(address.to_canonical())
}

/// An address is local if the kernel also selects it as the source address. No packet is sent.
fn is_own(address: IpAddr) -> bool {
    let any = if address.is_ipv4() { "0.0.0.0:0" } else { "[::]:0" };
    let source =
        UdpSocket::bind(any).and_then(|socket| socket.connect((address, 443)).and(socket.local_addr()));
    source.is_ok_and(|source| source.ip().to_canonical() == address.to_canonical())
}

/// The directory with one file for each image that was pulled for a network. A file is named after the
/// image's ID and contains its size.
fn pulled(network: &str) -> PathBuf {
    Path::new(PRIVATE).join(format!("hopmesh-work-runner/{network}/images"))
}

/// The size of the images that were pulled for a network.
pub(crate) fn bytes(network: &str) -> u64 {
    let size = |id: &String| fs::read_to_string(pulled(network).join(id)).ok()?.parse::<u64>().ok();
    entries(pulled(network)).iter().filter_map(size).sum()
}

/// Deletes the pulled images that no container uses. podman refuses to delete the others.
pub(crate) async fn remove_unused(network: &str) {
    for id in entries(pulled(network)) {
        if call("DELETE", &format!("images/{id}"), Null).await.is_ok() {
            let _next_time = fs::remove_file(pulled(network).join(id));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn listing_a_registry_allows_no_other_port_or_path() {
        let registries =
            serde_json::json!({"nas:5000/team": {}, "localhost": {}, "*.lan": {}, "search": ["10.0.0.1"]});
        for listed in ["nas:5000/team/x", "nas:5000/team:1", "localhost/x", "a.lan/x", "10.0.0.1/x"] {
            assert!(is_listed(listed, &registries), "{listed}");
        }
        for other in ["nas:5000/teams", "localhost:22/x", "a.lan:22/x", "a/b.lan", "10.0.0.11/x", "search/x"]
        {
            assert!(!is_listed(other, &registries), "{other}");
        }
    }

    #[test]
    fn local_addresses_are_not_global() {
        let local = [
            "0.0.0.0",
            "127.1.2.3",
            "10.1.1.1",
            "100.64.0.1",
            "169.254.169.254",
            "::1",
            "::ffff:127.0.0.1",
            "fd00::1",
        ];
        assert!(local.iter().all(|text| !is_global(text.parse().unwrap())));
        assert!(["1.1.1.1", "2606:4700::1"].iter().all(|text| is_global(text.parse().unwrap())));
    }
}
