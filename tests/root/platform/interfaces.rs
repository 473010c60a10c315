//! Prepares interfaces and privileges in the namespace of a test.

use platform::netlink::Netlink;
use rustix::thread::{CapabilitySet, capabilities, set_capabilities};

use crate::namespace::{alone, ip};

/// Like [`alone`], for asynchronous code. The loopback interface is up.
pub(crate) fn alone_with_netlink<F: Future>(body: impl FnOnce(Netlink) -> F + Send) {
    alone(|| {
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .build()
            .unwrap();
        runtime.block_on(async {
            let netlink = Netlink::open().unwrap();
            netlink.configure("lo", &[], 65_536).await.unwrap();
            body(netlink).await;
        });
    });
}

/// Removes `capability` from the calling thread.
pub(crate) fn drop_capability(capability: CapabilitySet) {
    let mut sets = capabilities(None).unwrap();
    sets.effective.remove(capability);
    set_capabilities(None, sets).unwrap();
}

/// Adds a veth pair. The interface `name` is down and the other end is up. There are no automatic
/// addresses.
pub(crate) fn add_interface(name: &str) {
    ip(&format!("link add {name} type veth peer name {name}-peer"));
    for end in [name, &format!("{name}-peer")] {
        ip(&format!("link set {end} addrgenmode none"));
    }
    ip(&format!("link set {name}-peer up"));
}
