//! Answers plain HTTP with a redirect to HTTPS, so that `http://photos` opens the service. A
//! certificate cannot be valid for such a short name.

use std::convert::Infallible;
use std::future::ready;
use std::sync::Arc;

use hyper::service::service_fn;
use hyper::{Request, StatusCode, server};
use hyper_util::rt::TokioIo;
use platform::reverse_proxy::{self, append};
use tokio::time::timeout;

use super::Sites;
use super::exchange::{Reply, page};
use crate::proxy::limits::{HANDSHAKE_TIMEOUT, HEAD_LENGTH_MAX};
use crate::proxy::listening::Bound;
use crate::proxy::socket::{Incoming, TcpListener};

/// The port of plain HTTP.
pub(crate) const HTTP_PORT: u16 = 80;

/// Accepts connections on one socket, forever. Dropping the future closes them.
pub(in crate::proxy) async fn serve(listener: Bound<TcpListener>, sites: Arc<Sites>) {
    let serving = listener.socket.serve_all(|flow, client, tasks| {
        let Some(permit) = sites.admit(flow) else {
            return;
        };
        let sites = sites.clone();
        tasks.spawn(async move {
            let _any_end = timeout(HANDSHAKE_TIMEOUT, serve_connection(client, &sites)).await;
            drop(permit);
        });
    });
    serving.await;
}

async fn serve_connection(client: Incoming, sites: &Sites) -> anyhow::Result<()> {
    let stream = TokioIo::new(client.accept()?.into_inner());
    let service = service_fn(|request| ready(Ok::<_, Infallible>(answer(&request, sites))));
    let connection = server::conn::http1::Builder::new()
        .keep_alive(false)
        .max_buf_size(HEAD_LENGTH_MAX)
        .serve_connection(stream, service);
    Ok(connection.await?)
}

fn answer<B>(request: &Request<B>, sites: &Sites) -> Reply {
    let host = reverse_proxy::host(request.headers()).unwrap_or_default();
    let Some(url) = sites.url(&host.trim_end_matches('.').to_ascii_lowercase()) else {
        let text = "This machine has no web server on port 80, and no HTTPS service of this name.";
        return page(StatusCode::NOT_FOUND, text);
    };

    let target = reverse_proxy::origin_form(request.uri()).to_string();
    // Anything but a path would become a part of the host.
    let path = if target.starts_with('/') {
        &target
    } else {
        "/"
    };

    // Browsers would keep a permanent redirect even after a server has taken port 80.
    let mut reply = page(StatusCode::TEMPORARY_REDIRECT, &format!("Use {url}."));
    append(reply.headers_mut(), "location", format!("{url}{path}"));
    reply
}
