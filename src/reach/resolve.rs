//! Resolves the names of servers with the host's resolver.

use std::net::SocketAddr;

use super::limits::RESOLVE_TIMEOUT;

/// The addresses of `name`, which has the form `host:port`. Empty if it has none or the resolver
/// does not respond in time.
///
/// The lookup runs on a thread of the runtime, and may continue there after a timeout.
pub(crate) async fn resolve(name: &str) -> Vec<SocketAddr> {
    match tokio::time::timeout(RESOLVE_TIMEOUT, tokio::net::lookup_host(name)).await {
        Ok(Ok(addresses)) => addresses.collect(),
        Ok(Err(_)) | Err(_) => Vec::new(),
    }
}

#[cfg(test)]
mod tests {
    use super::resolve;

    #[tokio::test]
    async fn addresses_need_no_resolver_and_invalid_names_resolve_to_nothing() {
        assert_eq!(
            resolve("192.0.2.1:3478").await,
            ["192.0.2.1:3478".parse().unwrap()]
        );
        assert_eq!(
            resolve("[2001:db8::1]:3478").await,
            ["[2001:db8::1]:3478".parse().unwrap()]
        );
        assert!(resolve("no port").await.is_empty());
    }
}
