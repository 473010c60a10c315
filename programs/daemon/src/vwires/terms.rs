//! The description of an end: the checked request, and everything else that must survive a restart.

use std::time::Duration;

use api::WireRole;
use hopmesh::engine::vwire_devices::InternetAccess;
use minicbor::{Decode, Encode};
use node::{Guest, VwireEnd};
use platform::entropy;
use tonic::Status;
use wire::datagram::VwireAddress;
use wire::{GuestKey, NodeId};

use super::limits::{ID_LENGTH_MAX, LEASE_S_MAX, SERVICE_LENGTH_MAX};
use crate::grpc::convert::invalid;

/// The user of a program; `None` for callers who control the daemon, and see all ends.
pub(crate) type Owner = Option<u32>;

#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub(crate) struct Terms {
    #[n(0)]
    pub(super) id: String,
    #[n(1)]
    pub(super) owner: Owner,
    #[n(2)]
    pub(super) service: String,
    #[n(3)]
    pub(super) is_ethernet: bool,
    #[n(4)]
    lease_s: u32,
    #[n(5)]
    pub(super) role: Role,
    #[cbor(n(6), with = "minicbor::bytes")]
    pub(super) context: Vec<u8>,
    /// The number of an [`api::InternetAccess`]. Older versions did not store it.
    #[n(7)]
    pub(super) internet: Option<i32>,
}

/// The purpose of an end, with the peer and the wire's number.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub(super) enum Role {
    #[n(0)]
    Client(#[n(0)] NodeId, #[n(1)] u32),
    #[n(1)]
    Endpoint(#[n(0)] NodeId, #[n(1)] u32),
    /// A guest. Its key is random, and only determines its IPv6 address.
    #[n(2)]
    Guest(#[n(0)] Guest),
}

impl Role {
    pub(super) fn name(&self) -> &'static str {
        match self {
            Self::Client(..) => "client",
            Self::Endpoint(..) => "endpoint",
            Self::Guest(_) => "guest",
        }
    }
}

impl Terms {
    pub(crate) fn parse(request: api::OpenWireRequest, owner: Owner) -> Result<Self, Status> {
        let role = parse_role(&request)?;
        let api::OpenWireRequest {
            id,
            service,
            is_ethernet,
            lease_s,
            ..
        } = request;

        let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b".-".contains(&byte);
        if !(1..=ID_LENGTH_MAX).contains(&id.len()) || !id.bytes().all(is_plain) {
            return Err(invalid(format!(
                "the ID of a wire has 1 to {ID_LENGTH_MAX} letters, digits, dots and hyphens"
            )));
        }
        if !(1..=SERVICE_LENGTH_MAX).contains(&service.len()) || service.contains(char::is_control)
        {
            return Err(invalid(format!(
                "the name of a service has 1 to {SERVICE_LENGTH_MAX} bytes of printable text"
            )));
        }
        if !(1..=LEASE_S_MAX).contains(&lease_s) {
            return Err(invalid(format!(
                "the lease of a wire is 1 to {LEASE_S_MAX} seconds"
            )));
        }

        Ok(Self {
            id,
            owner,
            service,
            is_ethernet,
            lease_s,
            role,
            context: vec![],
            internet: None,
        })
    }

    pub(super) fn request(&self) -> api::OpenWireRequest {
        let (role, peer_id, number) = match self.role {
            Role::Client(peer, number) => (WireRole::Client, peer.to_string(), number),
            Role::Endpoint(peer, number) => (WireRole::Endpoint, peer.to_string(), number),
            Role::Guest(_) => (WireRole::Guest, String::new(), 0),
        };
        let id = self.id.clone();
        let service = self.service.clone();
        let &Self {
            is_ethernet,
            lease_s,
            ..
        } = self;
        api::OpenWireRequest {
            id,
            role: role.into(),
            service,
            peer_id,
            number,
            is_ethernet,
            lease_s,
        }
    }

    /// `None` for a guest, and for an invalid number.
    pub(super) fn end(&self) -> Option<VwireEnd> {
        let (Role::Client(peer, number) | Role::Endpoint(peer, number)) = self.role else {
            return None;
        };
        let address = VwireAddress::new(number, matches!(self.role, Role::Endpoint(..)))?;
        Some(VwireEnd {
            peer,
            address,
            is_ethernet: self.is_ethernet,
        })
    }

    pub(super) fn internet(&self) -> InternetAccess {
        match self.internet.unwrap_or_default().try_into() {
            Ok(api::InternetAccess::Unspecified) => InternetAccess::ThroughExit,
            Ok(api::InternetAccess::Direct) => InternetAccess::Direct,
            Ok(api::InternetAccess::Denied) | Err(_) => InternetAccess::Denied,
        }
    }

    pub(super) fn lease(&self) -> Duration {
        Duration::from_secs(self.lease_s.into())
    }

    pub(super) fn is_visible_to(&self, caller: Owner) -> bool {
        caller.is_none() || caller == self.owner
    }
}

fn parse_role(request: &api::OpenWireRequest) -> Result<Role, Status> {
    let bytes = data_encoding::BASE32_NOPAD.decode(request.peer_id.to_ascii_uppercase().as_bytes());
    let peer = bytes
        .ok()
        .and_then(|bytes| bytes.try_into().ok())
        .map(NodeId);

    // A guest has no peer, so only the other roles return this error.
    let peer = peer.ok_or_else(|| invalid("the peer of a wire is a complete node ID in base32"));

    match request.role() {
        WireRole::Unspecified => Err(invalid("the end of a wire needs a role")),
        WireRole::Client => Ok(Role::Client(peer?, request.number)),
        WireRole::Endpoint => Ok(Role::Endpoint(peer?, request.number)),
        WireRole::Guest
            if request.is_ethernet || request.number != 0 || !request.peer_id.is_empty() =>
        {
            Err(invalid(
                "the wire of a guest carries IP, and has no peer and no number",
            ))
        }
        WireRole::Guest => {
            let name = request.service.parse().map_err(invalid)?;
            Ok(Role::Guest(Guest {
                name,
                key: GuestKey(entropy::seed()),
                ipv4: None,
            }))
        }
    }
}
