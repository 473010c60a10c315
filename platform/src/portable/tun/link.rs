//! Configures our TUN interface. tun-rs does that through the open device, so the host finds that
//! by its name.

use std::io;
use std::net::UdpSocket;
use std::sync::{Arc, Mutex, Weak};
use std::time::Duration;

use ipnet::IpNet;
use tun_rs::SyncDevice;

use crate::portable::diversion;
use crate::sync::lock;

/// Windows takes up to three seconds until a new address can be bound. We check it this often...
const BIND_ATTEMPTS: usize = 100;
/// ...at this interval.
const BIND_INTERVAL: Duration = Duration::from_millis(50);

/// The interfaces of this process.
static LINKS: Mutex<Vec<Weak<Link>>> = Mutex::new(Vec::new());

/// An open interface.
pub(in crate::portable) struct Link {
    pub(super) device: SyncDevice,
    pub(super) name: String,
    pub(in crate::portable) index: u32,
}

impl Link {
    pub(super) fn register(device: SyncDevice) -> io::Result<Arc<Self>> {
        let link = Arc::new(Self {
            name: device.name()?,
            index: device.if_index()?,
            device,
        });
        let mut links = lock(&LINKS);
        links.retain(|other| other.strong_count() > 0);
        links.push(Arc::downgrade(&link));
        Ok(link)
    }

    /// The interface of this process with this name.
    pub(in crate::portable) fn find(name: &str) -> Option<Arc<Self>> {
        let links = lock(&LINKS);
        links
            .iter()
            .filter_map(Weak::upgrade)
            .find(|link| link.name == name)
    }

    /// Brings the interface up, with this MTU in bytes.
    pub(in crate::portable) fn enable(&self, mtu: u32) -> io::Result<()> {
        let mtu = u16::try_from(mtu).map_err(io::Error::other)?;
        if self.device.mtu().ok() != Some(mtu) {
            self.device.set_mtu(mtu)?;
            #[cfg(windows)]
            let _ipv6_may_be_off = self.device.set_mtu_v6(mtu);
        }
        self.device.enabled(true)
    }

    /// Gives the interface these addresses instead of those that are `present`, and waits until
    /// servers can bind them. Returns false if the system has refused the IPv6 address.
    pub(in crate::portable) async fn assign(
        &self,
        wanted: &[IpNet],
        present: &[IpNet],
    ) -> io::Result<bool> {
        let has_ipv6 = self.replace_addresses(wanted, present).await?;
        let is_usable = |own: &IpNet| {
            (own.addr().is_ipv6() && !has_ipv6) || UdpSocket::bind((own.addr(), 0)).is_ok()
        };
        for _ in 0..BIND_ATTEMPTS {
            if wanted.iter().all(is_usable) {
                break;
            }
            tokio::time::sleep(BIND_INTERVAL).await;
        }
        Ok(has_ipv6)
    }

    #[cfg(not(target_os = "linux"))]
    async fn replace_addresses(&self, wanted: &[IpNet], present: &[IpNet]) -> io::Result<bool> {
        for old in present.iter().filter(|old| !wanted.contains(old)) {
            self.device.remove_address(old.addr())?;
        }
        let mut has_ipv6 = true;
        for new in wanted.iter().filter(|new| !present.contains(new)) {
            match new {
                // utun is point-to-point, and needs an address for its other end.
                IpNet::V4(new) => {
                    let other_end = cfg!(target_os = "macos").then_some(new.addr());
                    self.device
                        .set_network_address(new.addr(), new.prefix_len(), other_end)?;
                }
                IpNet::V6(new) => {
                    has_ipv6 = self
                        .device
                        .add_address_v6(new.addr(), new.prefix_len())
                        .is_ok()
                }
            }
        }
        Ok(has_ipv6)
    }

    /// On Linux, tun-rs would need a second netlink library for this.
    #[cfg(target_os = "linux")]
    async fn replace_addresses(&self, wanted: &[IpNet], _present: &[IpNet]) -> io::Result<bool> {
        crate::netlink::Netlink::open()?
            .replace_addresses(&self.name, wanted)
            .await
    }
}

impl Drop for Link {
    fn drop(&mut self) {
        diversion::withdraw(self.index);
    }
}
