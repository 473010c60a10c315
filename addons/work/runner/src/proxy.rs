//! The only way out of the network namespace that podman shares with the runner.
//!
//! A registry can send podman anywhere: by a redirect, the URL of a layer or of a login, or a DNS
//! answer. So the check applies to each address at the moment of the connection. It must be public,
//! unless the machine's owner has listed the host.

use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::sync::{Mutex, PoisonError};

use anyhow::{Context, Result, anyhow, bail, ensure};
use tokio::io::{AsyncReadExt, AsyncWriteExt, copy_bidirectional};
use tokio::net::{TcpListener, TcpSocket, TcpStream};
use tokio::sync::Semaphore;
use tokio::task::{JoinSet, spawn_local};
use tokio::time::{sleep, timeout};

use crate::limits::{ADDRESSES_MAX, CALL_TIMEOUT, DIAL_STAGGER, PROXIED_MAX};
use crate::registry;

/// `hopmesh-work-podman.service` names it.
const ADDRESS: (Ipv4Addr, u16) = (Ipv4Addr::new(127, 0, 0, 80), 1080);
/// The messages of SOCKS 5 (RFC 1928).
const NO_AUTHENTICATION: [u8; 2] = [5, 0];
const CONNECT: [u8; 3] = [5, 1, 0];
const SUCCEEDED: [u8; 10] = [5, 0, 0, 1, 0, 0, 0, 0, 0, 0];
const IPV4: u8 = 1;
const NAME: u8 = 3;
const IPV6: u8 = 4;

/// A host and a port.
pub(crate) type Target = (String, u16);

/// The result of [`registry::listed`].
static LISTED: Mutex<BTreeSet<Target>> = Mutex::new(BTreeSet::new());

/// Answers podman from now on.
pub(crate) async fn start() -> Result<()> {
    let listener = TcpListener::bind(ADDRESS)
        .await
        .context("cannot listen for podman")?;
    spawn_local(accept(listener, None));
    Ok(())
}

/// Replaces the hosts that may have local addresses.
pub(crate) async fn allow(listed: BTreeSet<Target>) {
    LISTED
        .lock()
        .unwrap_or_else(PoisonError::into_inner)
        .clone_from(&listed);

    // podman uses no proxy for a loopback address, so such a registry gets its own port here.
    for (host, port) in listed {
        let address = if host == "localhost" {
            Ok(Ipv4Addr::LOCALHOST.into())
        } else {
            host.parse::<IpAddr>()
        };
        // The port is taken if an earlier call has opened it.
        if let Some(address) = address.ok().filter(IpAddr::is_loopback)
            && let Ok(listener) = TcpListener::bind((address, port)).await
        {
            spawn_local(accept(listener, Some((host, port))));
        }
    }
}

/// Without a target, each client names its own.
async fn accept(listener: TcpListener, target: Option<Target>) {
    static CLIENTS: Semaphore = Semaphore::const_new(PROXIED_MAX);
    loop {
        let Ok((client, _)) = listener.accept().await else {
            sleep(DIAL_STAGGER).await;
            continue;
        };
        let permit = CLIENTS.acquire().await;
        let target = target.clone();
        spawn_local(async move {
            if let Err(error) = relay(client, target).await {
                tracing::warn!("podman cannot connect: {error:#}");
            }
            drop(permit);
        });
    }
}

async fn relay(mut client: TcpStream, target: Option<Target>) -> Result<()> {
    let open = async {
        if let Some(target) = target {
            return connect(target).await;
        }
        let server = connect(read_target(&mut client).await?).await?;
        client.write_all(&SUCCEEDED).await?;
        Ok(server)
    };
    let mut server = timeout(CALL_TIMEOUT, open).await??;
    let _podman_reports_it = copy_bidirectional(&mut client, &mut server).await;
    Ok(())
}

async fn read_target(client: &mut TcpStream) -> Result<Target> {
    let _version = client.read_u8().await?;
    let _methods = read_counted(client).await?;
    client.write_all(&NO_AUTHENTICATION).await?;

    let mut command = [0; CONNECT.len()];
    client.read_exact(&mut command).await?;
    ensure!(command == CONNECT, "it has sent an unknown command");
    let host = match client.read_u8().await? {
        IPV4 => Ipv4Addr::from_bits(client.read_u32().await?).to_string(),
        IPV6 => Ipv6Addr::from_bits(client.read_u128().await?).to_string(),
        NAME => String::from_utf8(read_counted(client).await?)?,
        _ => bail!("it has sent an unknown kind of address"),
    };
    Ok((host, client.read_u16().await?))
}

async fn read_counted(client: &mut TcpStream) -> Result<Vec<u8>> {
    let mut bytes = vec![0; client.read_u8().await?.into()];
    client.read_exact(&mut bytes).await?;
    Ok(bytes)
}

async fn connect((host, port): Target) -> Result<TcpStream> {
    let name = format!("{}:{port}", host.escape_debug());
    let covers = |listed: &Target| listed.1 == port && registry::covers(&listed.0, &host);
    let is_listed = LISTED
        .lock()
        .unwrap_or_else(PoisonError::into_inner)
        .iter()
        .any(covers);
    let sockets = registry::on_machine(move || {
        let addresses = registry::resolve(&host, port, is_listed)?;
        Ok(Vec::from_iter(
            addresses.into_iter().take(ADDRESSES_MAX).filter_map(socket),
        ))
    });

    let mut attempts = JoinSet::new();
    for ((socket, address), position) in sockets
        .await
        .map_err(|error| anyhow!("{name} {error}"))?
        .into_iter()
        .zip(0..)
    {
        attempts.spawn_local(async move {
            sleep(DIAL_STAGGER * position).await;
            socket.connect(address).await
        });
    }
    while let Some(attempt) = attempts.join_next().await {
        if let Ok(server) = attempt? {
            return Ok(server);
        }
    }
    bail!("{name} is unreachable")
}

/// `None` on a machine without this version of IP.
fn socket(address: SocketAddr) -> Option<(TcpSocket, SocketAddr)> {
    let socket = if address.is_ipv4() {
        TcpSocket::new_v4()
    } else {
        TcpSocket::new_v6()
    };
    Some((socket.ok()?, address))
}
