//! Finds the interfaces through which packets to a prefix leave the machine.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::IpAddr;

use futures_util::TryStreamExt;
use ipnet::IpNet;
use rtnetlink::RouteMessageBuilder;
use rtnetlink::packet_route::link::LinkFlags;

use super::{Netlink, address_of, errno, failure, name_of, output_of};

/// The interfaces that have a carrier.
pub(in crate::linux) struct WorkingLinks {
    /// Their names by index.
    names: BTreeMap<u32, String>,
    /// The addresses of all interfaces, each with the index of its interface.
    addresses: Vec<(IpNet, u32)>,
}

impl Netlink {
    /// Lists the interfaces that have a carrier, except for `mesh`.
    pub(in crate::linux) fn working_links(&self, mesh: &str) -> io::Result<WorkingLinks> {
        let links = self.dump_links()?;
        let working = links
            .iter()
            .filter(|link| link.header.flags.contains(LinkFlags::LowerUp));
        let mut names: BTreeMap<u32, String> = working
            .filter_map(|link| Some((link.header.index, name_of(link)?.to_owned())))
            .collect();
        names.retain(|_, name| name != mesh);
        let addresses = self.dump_addresses()?;
        let addresses = addresses
            .iter()
            .filter_map(|it| Some((address_of(it)?, it.header.index)))
            .collect();
        Ok(WorkingLinks { names, addresses })
    }

    /// The names of the `links` that have an address in `prefix`, or that packets with `mark` take
    /// to its first or last host. Listing all routes would take too long on a router that speaks
    /// BGP.
    pub(in crate::linux) async fn interfaces_to(
        &self,
        prefix: IpNet,
        mark: u32,
        links: &WorkingLinks,
    ) -> io::Result<BTreeSet<String>> {
        let attached = links
            .addresses
            .iter()
            .filter(|(own, _)| prefix.contains(&own.trunc()));
        let mut indices: Vec<u32> = attached.map(|(_, index)| *index).collect();
        // If a subnet of the machine has lost its link, the default route takes its packets, but
        // does not lead there.
        if !links.addresses.iter().any(|(own, _)| own.trunc() == prefix) {
            for host in [prefix.hosts().next(), prefix.hosts().next_back()]
                .into_iter()
                .flatten()
            {
                indices.extend(self.output_to(host, mark).await?);
            }
        }
        Ok(indices
            .iter()
            .filter_map(|index| links.names.get(index).cloned())
            .collect())
    }

    /// The index of the interface that the kernel would use; `None` if it has no route.
    async fn output_to(&self, host: IpAddr, mark: u32) -> io::Result<Option<u32>> {
        let request = RouteMessageBuilder::<IpAddr>::new().mark(mark);
        let request = request.destination_prefix(host, IpNet::from(host).prefix_len());
        let request = self.handle.route().lookup(request.build());
        match request
            .map_err(io::Error::other)?
            .execute()
            .try_next()
            .await
        {
            Ok(route) => Ok(route.as_ref().and_then(output_of)),
            // Each kind of route that rejects packets has its own error number.
            Err(error) if errno(&error).is_some() => Ok(None),
            Err(error) => Err(failure("looking up a route", &error)),
        }
    }
}
