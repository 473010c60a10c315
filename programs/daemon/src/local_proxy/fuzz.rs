//! The parsers of the proxy, for [`crate::fuzz`].

use hyper::Request;
use hyper::body::Incoming;
use tokio::io::{join, sink};

use super::http::{Destination, rewrite};
use super::socks::read_request;
use super::udp::Target;

/// Prepares a request for its server. Returns false unless it is for an `http:` URL.
pub fn prepare_request(request: &mut Request<Incoming>) -> bool {
    let uri = request.uri().clone();
    let destination = Destination::of(request.method(), &uri);
    assert!(
        destination.is_none() || uri.authority().is_some(),
        "a web page must not be able to use the proxy"
    );

    let Some(Destination::Url(host, port)) = destination else {
        return false;
    };
    rewrite(request, host, port);
    assert!(request.uri().authority().is_none());
    true
}

/// Reads the bytes as a SOCKS request, and as a datagram. Returns whether they are either.
pub async fn socks(bytes: &[u8]) -> bool {
    let datagram = Target::InHeader.parse(bytes).await;
    assert!(
        datagram
            .as_ref()
            .is_none_or(|(_, payload)| bytes.ends_with(payload))
    );
    datagram.is_some() || read_request(join(bytes, sink())).await.is_ok()
}
