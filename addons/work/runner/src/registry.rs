//! Decides which registries may be asked, and with which logins. Pulls come from the machine's
//! own network, so a deployer must not be able to direct one to a local address or to read the
//! response.

use std::collections::BTreeSet;
use std::fs::File;
use std::net::{SocketAddr, ToSocketAddrs};

use anyhow::{Result, anyhow, ensure};
use data_encoding::{BASE64, BASE64URL};
use platform::nat64::{DISCOVERY_NAME, unmask};
use platform::vwire::Surroundings;
use serde_json::{Value, json};

use crate::limits::LOGINS_MAX;
use crate::proxy::Target;

/// The registry of short image names, as in Kubernetes.
const DOCKER_HUB: &str = "docker.io";
/// The ports of a registry whose name has none.
const WEB_PORTS: [u16; 2] = [80, 443];
/// No interface has this index. A pull may pass through the mesh, when the machine uses an exit.
const NO_INTERFACE: u32 = 0;
/// Phrases in podman's errors, and the reasons that a deployer learns instead.
const REASONS: [(&[&str], &str); 4] = [
    (
        &["manifest unknown", "name unknown"],
        "the registry has no such image or tag",
    ),
    (
        &["denied", "unauthorized", "authentication required"],
        "it does not exist, or needs another login",
    ),
    (&["toomanyrequests"], "the registry's rate limit is reached"),
    (
        &["no image found in"],
        "it is not built for this machine's architecture",
    ),
];

/// The name of an image with its registry.
pub(crate) fn qualify(image: &str) -> String {
    let is_host = |host: &str| {
        host == "localhost" || host.contains(['.', ':']) || host.contains(char::is_uppercase)
    };
    match image.split_once('/') {
        Some((host, _)) if is_host(host) => image.to_owned(),
        Some(_) => format!("{DOCKER_HUB}/{image}"),
        None => format!("{DOCKER_HUB}/library/{image}"),
    }
}

/// A qualified name without its tag and digest.
pub(crate) fn repository(reference: &str) -> &str {
    let name = reference.split('@').next().unwrap_or_default();
    name.rsplit_once(':')
        .filter(|(_, tag)| !tag.contains('/'))
        .map_or(name, |(name, _)| name)
}

/// Fails unless the registry of a qualified name is on the internet. The proxy would refuse it too,
/// but the deployer would not learn why.
pub(crate) async fn require_public(reference: &str) -> Result<()> {
    let host = reference.split('/').next().unwrap_or_default();
    if host != DOCKER_HUB {
        let name = host.split(':').next().unwrap_or_default().to_owned();
        let resolved = on_machine(move || resolve(&name, 0, false)).await;
        resolved.map_err(|error| anyhow!("{host} {error}"))?;
    }
    Ok(())
}

/// The logins for a repository from files such as Docker's `config.json`, as values of podman's
/// header.
pub(crate) fn logins(repository: &str, files: &[String]) -> Vec<String> {
    let files: Vec<Value> = files.iter().filter_map(|file| file.parse().ok()).collect();
    let entries = files
        .iter()
        .filter_map(|file| file.get("auths").unwrap_or(file).as_object())
        .flatten();
    let matching = entries.filter(|(server, _)| serves(server, repository));
    matching
        .filter_map(|(_, entry)| header(entry))
        .take(LOGINS_MAX)
        .collect()
}

/// Whether a key such as `https://index.docker.io/v1/`, `*.example.org` or `ghcr.io/team` covers a
/// repository.
fn serves(server: &str, repository: &str) -> bool {
    let server = server
        .split_once("://")
        .map_or(server, |(_, rest)| rest)
        .trim_end_matches('/');
    let server = server.trim_end_matches("/v1").trim_end_matches("/v2");
    let server = if ["index.docker.io", "registry-1.docker.io"].contains(&server) {
        DOCKER_HUB
    } else {
        server
    };
    let rest = match server.strip_prefix("*.") {
        Some(domain) => repository
            .split_once('.')
            .filter(|(first, _)| !first.contains('/'))
            .and_then(|(_, rest)| rest.strip_prefix(domain)),
        None => repository.strip_prefix(server),
    };
    rest.is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
}

fn header(entry: &Value) -> Option<String> {
    let joined = entry["auth"]
        .as_str()
        .and_then(|text| BASE64.decode(text.as_bytes()).ok());
    let joined = String::from_utf8(joined.unwrap_or_default()).ok()?;
    let (user, password) = joined
        .split_once(':')
        .or(entry["username"].as_str().zip(entry["password"].as_str()))?;
    let login = json!({"username": user, "password": password, "identitytoken": entry["identitytoken"].as_str()});
    Some(BASE64URL.encode(login.to_string().as_bytes()))
}

/// Why a pull has failed, without any text from the registry. A registry can redirect podman to a
/// listed one, and the error would quote the answer.
pub(crate) fn reason(error: &str) -> &'static str {
    let known = REASONS
        .iter()
        .find(|(phrases, _)| phrases.iter().any(|phrase| error.contains(phrase)));
    let other = "its registry is unreachable or has failed; see \
        `journalctl --unit hopmesh-work-runner` on that machine";
    known.map_or(other, |(_, reason)| reason)
}

/// Whether `registries.conf` names the registry of an image. `registries` is podman's summary of
/// that file: an entry for each prefix, and the list `search`.
pub(crate) fn is_listed(reference: &str, registries: &Value) -> bool {
    let host = reference.split('/').next().unwrap_or_default();
    let matches = |prefix: &str| match prefix.strip_prefix('*') {
        Some(domain) => host.ends_with(domain),
        None => reference.strip_prefix(prefix).is_some_and(|rest| {
            rest.is_empty()
                || rest.starts_with('/')
                || (prefix.contains('/') && rest.starts_with([':', '@']))
        }),
    };
    let prefixes = registries
        .as_object()
        .into_iter()
        .flat_map(|all| all.keys().map(String::as_str));
    let search = registries["search"]
        .as_array()
        .into_iter()
        .flatten()
        .filter_map(Value::as_str);
    prefixes
        .filter(|key| *key != "search")
        .chain(search)
        .any(matches)
}

/// The hosts and ports that `registries.conf` names, including mirrors. A host may begin with `*.`.
pub(crate) fn listed(registries: &Value) -> BTreeSet<Target> {
    let mut places = vec![];
    for (prefix, entry) in registries.as_object().into_iter().flatten() {
        if let Some(search) = entry.as_array() {
            places.extend(search.iter().filter_map(Value::as_str));
            continue;
        }
        let location = entry["Location"].as_str().filter(|text| !text.is_empty());
        let mirrors = entry["Mirrors"].as_array().into_iter().flatten();
        places.push(location.unwrap_or(prefix));
        places.extend(mirrors.filter_map(|mirror| mirror["Location"].as_str()));
    }

    let targets = |place: &str| {
        let host = place.split('/').next().unwrap_or_default();
        match host.rsplit_once(':') {
            Some((name, port)) => Vec::from_iter(port.parse().ok().map(|port| (name.into(), port))),
            None => WEB_PORTS.map(|port| (host.into(), port)).into(),
        }
    };
    places.into_iter().flat_map(targets).collect()
}

/// Whether a host of [`listed`] stands for this one.
pub(crate) fn covers(listed: &str, host: &str) -> bool {
    listed
        .strip_prefix('*')
        .map_or(listed == host, |domain| host.ends_with(domain))
}

/// Runs blocking work in the machine's network. The runner has none of its own.
pub(crate) async fn on_machine<T: Send + 'static>(
    work: impl FnOnce() -> Result<T> + Send + 'static,
) -> Result<T> {
    let machine = File::open("/proc/1/ns/net")?;
    tokio::task::spawn_blocking(move || nsm_helper::inside(&machine, work)).await?
}

/// The addresses of a host. Unless it is listed, only those count that are on the internet, away
/// from the machine and its neighbours.
pub(crate) fn resolve(host: &str, port: u16, is_listed: bool) -> Result<Vec<SocketAddr>> {
    let mut addresses = look_up(host, port);
    if is_listed {
        return Ok(addresses);
    }

    let mut translator = vec![];
    if addresses.iter().any(SocketAddr::is_ipv6) {
        translator.extend(look_up(DISCOVERY_NAME, 0).iter().map(SocketAddr::ip));
    }
    let surroundings = Surroundings::open(NO_INTERFACE)?;
    addresses.retain(|address| {
        let ip = address.ip().to_canonical();
        let real = unmask(&translator, ip);
        sdk::is_internet(real) && !surroundings.is_near(real) && surroundings.is_routed_away(ip)
    });
    ensure!(
        !addresses.is_empty(),
        "has no public address: the machine's owner can list it in /etc/containers/registries.conf"
    );
    Ok(addresses)
}

fn look_up(host: &str, port: u16) -> Vec<SocketAddr> {
    let found = (host, port).to_socket_addrs();
    found.into_iter().flatten().collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn listing_a_registry_allows_no_other_port_or_path() {
        let registries = serde_json::json!({"nas:5000/team": {}, "localhost": {}, "*.lan": {}, "search": ["10.0.0.1"]});
        for listed in [
            "nas:5000/team/x",
            "nas:5000/team:1",
            "localhost/x",
            "a.lan/x",
            "10.0.0.1/x",
        ] {
            assert!(is_listed(listed, &registries), "{listed}");
        }
        for other in [
            "nas:5000/teams",
            "localhost:22/x",
            "a.lan:22/x",
            "a/b.lan",
            "10.0.0.11/x",
            "search/x",
        ] {
            assert!(!is_listed(other, &registries), "{other}");
        }
    }

    #[test]
    fn the_locations_and_mirrors_of_registries_are_listed() {
        let registries = json!({
            "docker.io": {"Location": "nas:5000/hub", "Mirrors": [{"Location": "cache:1"}]},
            "*.lan": {"Location": ""}, "search": ["10.0.0.1:2"],
        });
        let expected = [
            ("*.lan", 80),
            ("*.lan", 443),
            ("10.0.0.1", 2),
            ("cache", 1),
            ("nas", 5000),
        ];
        assert_eq!(
            listed(&registries),
            expected.map(|(host, port)| (host.into(), port)).into()
        );
    }

    #[test]
    fn a_login_goes_only_to_its_registry() {
        let count = |server: &str, image| {
            let file = json!({"auths": {server: {"auth": "YTpi"}}}).to_string();
            logins(repository(&qualify(image)), &[file]).len()
        };
        assert_eq!(count("https://index.docker.io/v1/", "nginx:1"), 1);
        assert_eq!(count("nas:5000", "nas:5000/x@sha256:00"), 1);
        assert_eq!(count("*.example.org", "eu.example.org/x"), 1);
        assert_eq!(count("ghcr.io/team", "ghcr.io/team/x"), 1);
        assert_eq!(count("ghcr.io/team", "ghcr.io/teams/x"), 0);
        assert_eq!(count("ghcr.io", "ghcr.io.evil.org/x"), 0);
        assert_eq!(count("*.example.org", "evil:1/a.example.org/x"), 0);
        assert_eq!(count("nas:5000", "nas:50000/x"), 0);
    }

    #[test]
    fn a_reason_never_quotes_the_registry() {
        assert_eq!(
            reason("reading manifest 2: manifest unknown: secret"),
            REASONS[0].1
        );
        assert!(!reason("status 500: secret").contains("secret"));
    }
}
