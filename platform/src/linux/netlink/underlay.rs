//! The [`Underlay`] of Linux.

use std::io;
use std::sync::Arc;

use ipnet::IpNet;

use super::{Changes, Netlink, NetlinkError};
use crate::udp::{BindError, Udp};
use crate::underlay::{DefaultGateway, Interface, LocalAddress, NetworkChanges, Query, Reached, Underlay};

/// Opens the [`Underlay`] of this system. Must be called in a tokio runtime.
///
/// # Errors
/// If the system provides no way to read its network.
pub fn open_underlay() -> io::Result<Arc<dyn Underlay>> {
    Ok(Arc::new(Netlink::open().map_err(io::Error::other)?))
}

impl Underlay for Netlink {
    fn bind(&self, port: u16) -> Result<Udp, BindError> {
        Udp::bind(port)
    }

    fn local_addresses<'a>(&'a self, interface: &'a str) -> Query<'a, Vec<LocalAddress>> {
        query(self.read_local_addresses(interface))
    }

    fn lan_interfaces(&self) -> Query<'_, Vec<Interface>> {
        query(self.read_lan_interfaces())
    }

    fn routes(&self) -> Query<'_, Vec<IpNet>> {
        query(self.read_prefixes())
    }

    fn reached_beside<'a>(&'a self, interface: &'a str) -> Query<'a, Reached> {
        query(self.read_reached(interface))
    }

    fn default_gateway(&self) -> Query<'_, Option<DefaultGateway>> {
        query(self.read_default_gateway())
    }

    fn changes(&self) -> io::Result<Box<dyn NetworkChanges>> {
        let changes = Changes::of_routing().map_err(NetlinkError::Unavailable).map_err(io::Error::other)?;
        Ok(Box::new(changes))
    }
}

impl NetworkChanges for Changes {
    fn next(&mut self) -> Query<'_, ()> {
        Box::pin(Changes::next(self))
    }
}

fn query<'a, T>(read: impl Future<Output = Result<T, NetlinkError>> + Send + 'a) -> Query<'a, T> {
    Box::pin(async { read.await.map_err(io::Error::other) })
}
