//! Two nodes in one process, on loopback and without privileges.

use std::net::{Ipv4Addr, UdpSocket};
use std::path::Path;

use super::*;

/// Generous, because it only ends a test that has failed.
const TIMEOUT: Duration = Duration::from_secs(60);

/// A node that uses no mechanism that would send beyond this machine.
fn builder(state_dir: &Path) -> Builder {
    let port = UdpSocket::bind("0.0.0.0:0").unwrap().local_addr().unwrap().port();
    let mut settings = config::Settings::default();
    settings.listen.port = port;
    settings.dht.enabled = false;
    settings.lan.enabled = false;
    settings.port_mapping.enabled = false;
    settings.stream.enabled = false;
    settings.stun.servers.clear();
    Builder::new(state_dir).settings(settings)
}

async fn ipv4(node: &Node) -> Ipv4Addr {
    let IpAddr::V4(address) = node.addresses().await.unwrap()[0] else { panic!("IPv4 must come first") };
    address
}

/// An empty UDP datagram without checksums, which the mesh does not verify.
fn packet(source: Ipv4Addr, destination: Ipv4Addr) -> Vec<u8> {
    let header = [0x45, 0, 0, 28, 0, 0, 0, 0, 64, 17, 0, 0];
    [&header[..], &source.octets(), &destination.octets(), &[0, 9, 0, 9, 0, 8, 0, 0]].concat()
}

#[tokio::test]
async fn two_nodes_in_one_process_exchange_packets() {
    let folder = tempfile::tempdir().unwrap();
    let (a, mut at_a) = builder(&folder.path().join("a")).name("a").start_in_memory().await.unwrap();
    let invite = a.invite(TIMEOUT).await.unwrap();
    let (b, at_b) = builder(&folder.path().join("b")).name("b").join(invite).start_in_memory().await.unwrap();
    assert_eq!(b.ping("a", TIMEOUT).await.unwrap().peer.name.as_str(), "a");
    assert_eq!(a.peers().await.unwrap().len(), 1);

    let sent = packet(ipv4(&b).await, ipv4(&a).await);
    at_b.sender().send(sent.clone()).await.unwrap();
    assert_eq!(tokio::time::timeout(TIMEOUT, at_a.recv()).await.unwrap(), Some(sent));
}

#[tokio::test]
async fn a_member_starts_with_its_old_invite_but_not_with_that_of_another_network() {
    let folder = tempfile::tempdir().unwrap();
    let named = |name: &str| builder(&folder.path().join(name)).name(name);
    let (a, _packets) = named("a").start_in_memory().await.unwrap();
    let mut invite = a.invite(TIMEOUT).await.unwrap();
    let (b, _packets) = named("b").join(invite.clone()).start_in_memory().await.unwrap();
    let address = ipv4(&b).await;
    b.shutdown().await.unwrap();

    invite.expires_s = 1;
    let (b, _packets) = named("b").join(invite.clone()).start_in_memory().await.unwrap();
    assert_eq!(ipv4(&b).await, address);
    b.shutdown().await.unwrap();

    invite.network = wire::NetworkId([7; 16]);
    let error = named("b").join(invite).start_in_memory().await.err().unwrap();
    assert!(error.to_string().contains("another network"), "{error}");
}

#[tokio::test]
async fn a_node_keeps_its_address_after_a_shutdown() {
    let folder = tempfile::tempdir().unwrap();
    let state_dir = folder.path().join("a");
    let (node, _packets) = builder(&state_dir).start_in_memory().await.unwrap();
    let address = ipv4(&node).await;
    assert!(builder(&state_dir).start_in_memory().await.is_err(), "the state directory must be locked");

    node.clone().shutdown().await.unwrap();
    assert_eq!(node.peers().await.unwrap_err(), stopped());
    let (node, _packets) = builder(&state_dir).start_in_memory().await.unwrap();
    assert_eq!(ipv4(&node).await, address);
}
