//! The ends of virtual wires, as the fast path finds them. The Node's caller owns their devices and
//! leases.

use nat::MTU_MIN;
use std::collections::BTreeMap;
use std::sync::Arc;
use wire::datagram::VwireAddress;
use wire::frame::ETHERNET_LENGTH;
use wire::{Name, NodeId};

/// One end of a wire on this node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct VwireEnd {
    /// The node of the other end, which may be this one.
    pub peer: NodeId,
    /// The address of this end.
    pub address: VwireAddress,
    /// Whether it carries Ethernet frames, and not IP packets.
    pub is_ethernet: bool,
}

/// The path of all wires to one node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct VwirePath {
    /// The name of that node.
    pub name: Name,
    /// Whether packets can be sent now.
    pub is_ready: bool,
    /// `None` between two ends on this node.
    pub mtu: Option<u16>,
}

impl VwirePath {
    /// The MTU for a device, in bytes. It always suffices for IPv6.
    #[must_use]
    pub fn mtu(&self, is_ethernet: bool) -> u16 {
        let link = if is_ethernet {
            ETHERNET_LENGTH as u16
        } else {
            0
        };
        self.mtu.map_or(crate::limits::LOCAL_VWIRE_MTU, |mtu| {
            mtu.saturating_sub(link).max(MTU_MIN)
        })
    }
}

/// Our ends of the wires to one node, sorted by address. Snapshots share them; a change copies 12
/// bytes for each.
#[derive(Debug, Clone, Default)]
pub struct VwireEnds(Arc<Vec<Entry>>);

#[derive(Debug, Clone, Copy)]
struct Entry {
    address: VwireAddress,
    is_ethernet: bool,
    port: u32,
}

impl VwireEnds {
    /// The port of the end with this address and payload.
    pub(crate) fn port(&self, address: VwireAddress, is_ethernet: bool) -> Option<u32> {
        let entry = self.0[self.search(address).ok()?];
        (entry.is_ethernet == is_ethernet).then_some(entry.port)
    }

    fn search(&self, address: VwireAddress) -> Result<usize, usize> {
        self.0.binary_search_by_key(&address, |entry| entry.address)
    }
}

/// Where the wires to a node lead.
#[derive(Debug, Clone)]
pub enum VwireRoute {
    /// To these ends on this node.
    Local(VwireEnds),
    /// To the peer at this position.
    Peer(usize),
}

/// Our ends of virtual wires, by the node of the other end.
#[derive(Default)]
pub struct Vwires(BTreeMap<NodeId, VwireEnds>);

impl Vwires {
    /// Opens an end. Returns false if its address is in use with that peer.
    pub fn open(&mut self, end: &VwireEnd, port: u32) -> bool {
        let ends = self.0.entry(end.peer).or_default();
        let Err(at) = ends.search(end.address) else {
            return false;
        };
        let entry = Entry {
            address: end.address,
            is_ethernet: end.is_ethernet,
            port,
        };
        Arc::make_mut(&mut ends.0).insert(at, entry);
        true
    }

    /// Closes an end, if it is open.
    pub fn close(&mut self, end: &VwireEnd) {
        let Some(ends) = self.0.get_mut(&end.peer) else {
            return;
        };
        if let Ok(at) = ends.search(end.address) {
            Arc::make_mut(&mut ends.0).remove(at);
        }
        if ends.0.is_empty() {
            self.0.remove(&end.peer);
        }
    }

    /// The nodes at the other ends.
    pub fn nodes(&self) -> impl Iterator<Item = NodeId> {
        self.0.keys().copied()
    }

    /// Our ends of the wires to a node.
    pub fn ends_with(&self, node: &NodeId) -> Option<&VwireEnds> {
        self.0.get(node)
    }

    /// Where the wires to each node lead. `position_of` finds a peer in the tables.
    pub fn routes(
        &self,
        own: NodeId,
        position_of: impl Fn(&NodeId) -> Option<usize>,
    ) -> BTreeMap<NodeId, VwireRoute> {
        let route = |(node, ends): (&NodeId, &VwireEnds)| match *node == own {
            true => Some((*node, VwireRoute::Local(ends.clone()))),
            false => Some((*node, VwireRoute::Peer(position_of(node)?))),
        };
        self.0.iter().filter_map(route).collect()
    }
}
