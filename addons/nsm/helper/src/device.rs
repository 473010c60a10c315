//! Creates a device here, moves it into the namespace, and configures it there.
//!
//! A TUN descriptor keeps alive the namespace in which it was opened. If that were the workload's
//! namespace, a container that has ended would keep its wire.

use std::fs::{self, File};
use std::os::fd::{AsFd, AsRawFd, OwnedFd};

use anyhow::{Context, Result, anyhow, ensure};
use futures_util::{FutureExt, TryStreamExt};
use rtnetlink::packet_route::address::AddressHeaderFlags;
use rtnetlink::packet_route::link::{InfoKind, LinkAttribute, LinkInfo, LinkMessage};
use rtnetlink::packet_route::neighbour::NeighbourState;
use rtnetlink::{Handle, LinkUnspec, NeighbourMessageBuilder};
use rustix::thread::{LinkNameSpaceType, move_into_link_name_space};
use tokio::task::JoinSet;
use tun_rs::{DeviceBuilder, Layer};

use crate::{NAME_IN_USE, Plan, check, routes};

const PING_GROUPS: &str = "/proc/sys/net/ipv4/ping_group_range";
const IPV6_OFF: &str = "/proc/sys/net/ipv6/conf/default/disable_ipv6";
/// The highest first byte of a unicast address. A bridge takes the lowest address of its ports, and
/// must keep its own.
const PORT_MAC_START: u8 = 0xfe;

/// Creates a device without the helper's socket, in place of any that has its name. This needs
/// root.
///
/// # Errors
/// A sentence for the user.
pub async fn replace(namespace: File, plan: &Plan) -> Result<OwnedFd> {
    check::plan(plan)?;
    let mut tasks = JoinSet::new();
    let there = inside(&namespace, || connect(&mut tasks))?;
    if let Some(old) = index(&there, &plan.name).await {
        let _already_gone = there.link().del_ifindex(old).execute().await;
    }
    create(&namespace.into(), plan).await
}

/// Removes the rules of devices that no longer exist, if the user owns the namespace.
pub(crate) async fn remove_rules(namespace: &OwnedFd, uid: u32) -> Result<()> {
    let namespace = open_as(namespace, uid)?;
    let mut tasks = JoinSet::new();
    routes::remove_rules(&inside(&namespace, || connect(&mut tasks))?).await
}

/// Creates the device of a plan.
pub(crate) async fn create(namespace: &OwnedFd, plan: &Plan) -> Result<OwnedFd> {
    check::plan(plan)?;
    let namespace = open_as(namespace, plan.uid)?;
    // A netlink socket keeps its namespace alive too. These tasks own the sockets, and end with
    // this function.
    let mut tasks = JoinSet::new();
    let there = inside(&namespace, || connect(&mut tasks))?;
    let name = &plan.name;
    ensure!(
        index(&there, name).await.is_none(),
        "{NAME_IN_USE} {name}: choose another name"
    );
    if plan
        .addresses
        .iter()
        .any(|address| address.addr().is_ipv6())
    {
        let is_off =
            inside(&namespace, || Ok(fs::read(IPV6_OFF)?)).is_ok_and(|value| value != b"0\n");
        ensure!(
            !is_off,
            "IPv6 is off in the namespace: turn it on, or offer the service with IPv4 only"
        );
    }
    let bridge = match &plan.bridge {
        Some(name) => Some(
            bridge_index(&there, name)
                .await
                .with_context(|| format!("there is no bridge {name:?}"))?,
        ),
        None => None,
    };

    there
        .link()
        .set(LinkUnspec::new_with_name("lo").up().build())
        .execute()
        .await?;
    let layer = if plan.is_ethernet {
        Layer::L2
    } else {
        Layer::L3
    };
    let builder = DeviceBuilder::new()
        .name("hm-new%d")
        .layer(layer)
        .offload(true)
        .inherit_enable_state();
    let device = builder
        .build_sync()
        .context("cannot create a device; is /dev/net/tun available?")?;
    let mut mac = plan.mac;
    if bridge.is_some() && mac.is_none() {
        mac.insert(device.mac_address()?)[0] = PORT_MAC_START;
    }
    let moved = LinkUnspec::new_with_ifindex(device.if_index()?)
        .setns_by_fd(namespace.as_raw_fd())
        .name(name);
    connect(&mut tasks)?
        .link()
        .set(moved.build())
        .execute()
        .await
        .context("cannot move the device")?;
    if !check::accepts_advertisements(plan) {
        // Only this file has the setting. It is missing without IPv6, and read-only if the helper
        // runs in a container.
        let path = format!("/proc/sys/net/ipv6/conf/{name}/accept_ra");
        let _unavailable = inside(&namespace, || Ok(fs::write(path, "0")?));
    }
    configure(
        &there,
        &Plan {
            mac,
            ..plan.clone()
        },
        bridge,
    )
    .await
    .with_context(|| format!("cannot configure {name}"))?;
    // Containers often have a read-only /proc/sys. The wire works without ping sockets.
    let _read_only = inside(&namespace, allow_ping);
    Ok(device.as_fd().try_clone_to_owned()?)
}

/// Opens a namespace that the user owns.
fn open_as(namespace: &OwnedFd, uid: u32) -> Result<File> {
    let namespace = check::open_namespace(namespace)?;
    inside(&namespace, || check::require_owner(uid))?;
    Ok(namespace)
}

async fn configure(netlink: &Handle, plan: &Plan, bridge: Option<u32>) -> Result<()> {
    let device = index(netlink, &plan.name)
        .await
        .context("it has disappeared")?;
    let mut link = LinkUnspec::new_with_ifindex(device)
        .mtu(plan.mtu.into())
        .up();
    if let Some(mac) = plan.mac.filter(|_| plan.is_ethernet) {
        link = link.address(mac.into());
    }
    if let Some(bridge) = bridge {
        link = link.controller(bridge);
    }
    netlink.link().set(link.build()).execute().await?;
    for address in &plan.addresses {
        let mut request =
            netlink
                .address()
                .replace_ip(device, address.addr(), address.prefix_len());
        // Duplicate address detection would delay the first packet by a second.
        request.message_mut().header.flags |= AddressHeaderFlags::NoDad;
        request
            .execute()
            .await
            .with_context(|| format!("address {address}"))?;
    }
    for (address, mac) in plan.neighbours.iter().filter(|_| plan.is_ethernet) {
        let neighbour = NeighbourMessageBuilder::new()
            .ifindex(device)
            .destination(*address)
            .link_layer_address(mac)
            .state(NeighbourState::Permanent);
        netlink
            .neighbour()
            .replace(neighbour.build())
            .execute()
            .await?;
    }
    routes::add(netlink, device, plan).await
}

/// Runs `work` on a new thread in the namespace.
///
/// # Errors
/// Those of `work`, or if the namespace cannot be entered.
pub fn inside<T: Send>(namespace: &File, work: impl FnOnce() -> Result<T> + Send) -> Result<T> {
    let runtime = tokio::runtime::Handle::current();
    let run = || {
        move_into_link_name_space(namespace.as_fd(), Some(LinkNameSpaceType::Network))
            .context("cannot enter the network namespace")?;
        let _entered = runtime.enter();
        work()
    };
    std::thread::scope(|scope| scope.spawn(run).join())
        .map_err(|_| anyhow!("the helper has failed"))?
}

fn connect(tasks: &mut JoinSet<()>) -> Result<Handle> {
    let (connection, handle, _) = rtnetlink::new_connection()?;
    tasks.spawn(connection.map(drop));
    Ok(handle)
}

async fn index(netlink: &Handle, name: &str) -> Option<u32> {
    Some(find(netlink, name).await?.header.index)
}

/// Other controllers do not count: a port of a bond would receive a share of the machine's own
/// packets.
async fn bridge_index(netlink: &Handle, name: &str) -> Option<u32> {
    let link = find(netlink, name).await?;
    let is_bridge = |attribute: &LinkAttribute| matches!(attribute, LinkAttribute::LinkInfo(all) if all.contains(&LinkInfo::Kind(InfoKind::Bridge)));
    link.attributes
        .iter()
        .any(is_bridge)
        .then_some(link.header.index)
}

async fn find(netlink: &Handle, name: &str) -> Option<LinkMessage> {
    netlink
        .link()
        .dump()
        .match_name(name.to_owned())
        .execute()
        .try_next()
        .await
        .ok()?
}

/// Allows ping sockets. NSM's client checks its wire with them, and a new namespace denies them to
/// all groups.
fn allow_ping() -> Result<()> {
    if fs::read_to_string(PING_GROUPS)?
        .split_whitespace()
        .eq(["1", "0"])
    {
        fs::write(PING_GROUPS, format!("0 {}", i32::MAX))?;
    }
    Ok(())
}
