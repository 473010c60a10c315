//! Parts of the fuzz targets `api`, `http_proxy` and `socks` (`tests/fuzz`). They are here because
//! the parsers are private.

use http_body_util::Full;
use hyper::Request;
use hyper::body::Bytes;
use hyper::header::HeaderValue;
use tokio::sync::mpsc;
use tonic::body::Body;

pub use crate::local_proxy::fuzz::{prepare_request, socks};

use crate::control::{Access, Caller};
use crate::control_thread::REQUESTS_MAX;
use crate::grpc::{self, Viewers};

/// Calls the method at `path` for one of three kinds of caller. Returns whether the call would
/// reach the control thread.
pub async fn call(kind: u8, path: &str, root_key: &[u8], message: &[u8]) -> bool {
    let length = u32::try_from(message.len()).unwrap_or(u32::MAX);
    let frame = [&[0][..], &length.to_be_bytes(), message].concat();
    let mut request = Request::post(path)
        .header("content-type", "application/grpc")
        .body(Body::new(Full::new(Bytes::from(frame))))
        .expect("the path is that of a method");
    if let Ok(key) = HeaderValue::from_bytes(root_key)
        && !key.is_empty()
    {
        request.headers_mut().insert(api::ROOT_KEY, key);
    }

    let viewers = Viewers::default();
    viewers.configure(&config::Settings::default());
    let (jobs, mut queue) = mpsc::channel(REQUESTS_MAX);
    let services = grpc::services(jobs, viewers);
    let caller = Caller::of_kind(kind);
    let is_queued = tokio::select! {
        _refusal = services(&caller, request) => false,
        job = queue.recv() => job.is_some(),
    };

    let is_for_everyone = matches!(grpc::access(path), Access::Viewer(_));
    assert!(
        !is_queued || is_for_everyone || caller.program().is_none(),
        "a user without rights has reached {path}"
    );
    is_queued
}
