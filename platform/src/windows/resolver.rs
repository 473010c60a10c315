//! The name servers of this machine, and the interfaces that they belong to. `nrpt.rs` adds ours.

#![expect(unsafe_code, reason = "the system returns a linked list")]

use std::ffi::CStr;
use std::net::{IpAddr, SocketAddr, SocketAddrV6};
use std::{io, iter, ptr};

use windows_registry::LOCAL_MACHINE;
use windows_sys::Win32::Foundation::ERROR_BUFFER_OVERFLOW;
use windows_sys::Win32::NetworkManagement::IpHelper::{
    GAA_FLAG_SKIP_ANYCAST, GAA_FLAG_SKIP_MULTICAST, GAA_FLAG_SKIP_UNICAST, GetAdaptersAddresses,
    IP_ADAPTER_ADDRESSES_LH,
};
use windows_sys::Win32::NetworkManagement::Ndis::IfOperStatusUp;
use windows_sys::Win32::Networking::WinSock::{
    AF_INET, AF_INET6, AF_UNSPEC, SOCKADDR, SOCKADDR_IN, SOCKADDR_IN6,
};

use super::call::{check_code, text};
pub(crate) use super::nrpt::open;
pub use crate::host::ResolverSettings as Settings;

/// The registry key with the machine's name, its search domains, and the settings of each
/// interface.
pub(super) const TCPIP: &str = r"SYSTEM\CurrentControlSet\Services\Tcpip\Parameters";
/// The port of DNS. Windows knows no other.
const PORT: u16 = 53;
/// An interface without IPv6 name servers lists placeholders that begin like this.
const PLACEHOLDER: [u16; 4] = [0xfec0, 0, 0, 0xffff];

/// Reads this machine's current settings. The servers of the interface with the best metric come
/// first.
#[must_use]
pub fn settings() -> Settings {
    let mut adapters = adapters().unwrap_or_default();
    adapters.sort_by_key(|adapter| adapter.metric);
    let mut servers = vec![];
    for server in adapters.iter().flat_map(|adapter| &adapter.servers) {
        let is_placeholder =
            matches!(server.ip(), IpAddr::V6(ip) if ip.segments()[..4] == PLACEHOLDER);
        if !is_placeholder && !servers.contains(server) {
            servers.push(*server);
        }
    }

    let list = LOCAL_MACHINE
        .open(TCPIP)
        .and_then(|key| key.get_string("SearchList"))
        .unwrap_or_default();
    let domains = list
        .split(',')
        .chain(adapters.iter().map(|adapter| adapter.domain.as_str()));
    let domains = domains.map(|domain| domain.trim().trim_end_matches('.').to_ascii_lowercase());

    Settings {
        servers,
        behind_stub: None,
        search: domains.filter(|domain| !domain.is_empty()).collect(),
    }
}

/// An interface that is up.
pub(super) struct Adapter {
    pub(super) name: String,
    pub(super) index: u32,
    /// The name of its registry key.
    pub(super) guid: String,
    /// In bytes.
    pub(super) mtu: u32,
    metric: u32,
    servers: Vec<SocketAddr>,
    domain: String,
}

pub(super) fn adapters() -> io::Result<Vec<Adapter>> {
    let flags = GAA_FLAG_SKIP_UNICAST | GAA_FLAG_SKIP_ANYCAST | GAA_FLAG_SKIP_MULTICAST;
    // The size that Microsoft recommends for the first attempt.
    let mut size: u32 = 15_000;
    loop {
        let mut buffer = vec![0_u64; (size as usize).div_ceil(size_of::<u64>())];
        let first: *mut IP_ADAPTER_ADDRESSES_LH = buffer.as_mut_ptr().cast();
        // SAFETY: the buffer is aligned, and has at least `size` bytes.
        match unsafe {
            GetAdaptersAddresses(AF_UNSPEC.into(), flags, ptr::null(), first, &mut size)
        } {
            ERROR_BUFFER_OVERFLOW => continue,
            code => check_code(code)?,
        }

        // SAFETY: all pointers of the result point into the buffer, except for the null at the end
        // of a list.
        unsafe {
            let all = iter::successors(first.as_ref(), |adapter| adapter.Next.as_ref());
            let read = |adapter: &IP_ADAPTER_ADDRESSES_LH| {
                let servers = iter::successors(adapter.FirstDnsServerAddress.as_ref(), |it| {
                    it.Next.as_ref()
                });
                let servers = servers
                    .filter_map(|server| server_at(server.Address.lpSockaddr))
                    .collect();
                Adapter {
                    index: adapter.Anonymous1.Anonymous.IfIndex,
                    guid: CStr::from_ptr(adapter.AdapterName.cast())
                        .to_string_lossy()
                        .into_owned(),
                    name: text(adapter.FriendlyName),
                    mtu: adapter.Mtu,
                    metric: adapter.Ipv4Metric,
                    servers,
                    domain: text(adapter.DnsSuffix),
                }
            };
            return Ok(all
                .filter(|adapter| adapter.OperStatus == IfOperStatusUp)
                .map(read)
                .collect());
        }
    }
}

/// # Safety
/// `address` must point to a socket address.
unsafe fn server_at(address: *const SOCKADDR) -> Option<SocketAddr> {
    // SAFETY: the family names the layout.
    unsafe {
        match (*address).sa_family {
            AF_INET => {
                let address = address.cast::<SOCKADDR_IN>().read_unaligned();
                Some((address.sin_addr.S_un.S_addr.to_ne_bytes(), PORT).into())
            }
            AF_INET6 => {
                let address = address.cast::<SOCKADDR_IN6>().read_unaligned();
                Some(
                    SocketAddrV6::new(
                        address.sin6_addr.u.Byte.into(),
                        PORT,
                        0,
                        address.Anonymous.sin6_scope_id,
                    )
                    .into(),
                )
            }
            _ => None,
        }
    }
}
