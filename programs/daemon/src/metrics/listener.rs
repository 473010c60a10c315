//! Metrics over HTTP, on a loopback port from the configuration.
//!
//! Any program on this machine can connect to a loopback port. It can read node names and counters,
//! but change nothing. Each scrape is one call to the control thread, with the same limits as calls
//! from the control socket.

use std::net::SocketAddr;
use std::sync::Arc;

use hyper::header::{self, HeaderValue};
use hyper::http::request::Parts;
use hyper::{Method, StatusCode};
use problem::Problem;
use tokio::net::TcpListener;

use super::exposition::CONTENT_TYPE;
use platform::loopback::{self, HttpResponse, has_allowed_host, hosts, text, with_status};

const PLAIN: &str = "text/plain; charset=utf-8";

/// The listening port for metrics.
#[derive(Debug)]
pub(crate) struct Listener {
    socket: TcpListener,
    /// The address of the port.
    pub(crate) address: SocketAddr,
}

impl Listener {
    /// Opens the port.
    ///
    /// # Errors
    /// For example if another program uses the port.
    pub(crate) async fn bind(address: SocketAddr) -> Result<Self, Problem> {
        let bound = TcpListener::bind(address).await;
        bound
            .and_then(|socket| {
                Ok(Self {
                    address: socket.local_addr()?,
                    socket,
                })
            })
            .map_err(|error| Problem::MetricsCannotListen {
                address: address.to_string(),
                reason: error.to_string(),
            })
    }
}

/// Serves metrics until `end` completes. `scrape` returns their text, or `None` if the daemon is
/// busy or shutting down.
pub(crate) async fn serve<F>(
    listener: Listener,
    scrape: impl Fn() -> F + Clone + Send + 'static,
    end: impl Future<Output = ()>,
) where
    F: Future<Output = Option<String>> + Send + 'static,
{
    let hosts: Arc<[String]> = hosts(listener.address).into();
    let answer = move |request: Parts, _body| {
        let hosts = hosts.clone();
        let scrape = scrape.clone();
        async move {
            let mut answer = match refusal(&request, &hosts) {
                None => scraped(scrape().await),
                Some(refusal) => refusal,
            };
            answer
                .headers_mut()
                .insert(header::CONNECTION, HeaderValue::from_static("close"));
            answer
        }
    };
    loopback::serve(listener.socket, answer, end).await;
}

/// The error response for an invalid request; `None` if the request is valid.
fn refusal(request: &Parts, hosts: &[String]) -> Option<HttpResponse> {
    let refused =
        |status, sentence: &'static str| Some(with_status(status, text(PLAIN, sentence.into())));

    if !has_allowed_host(request, hosts) {
        return refused(
            StatusCode::MISDIRECTED_REQUEST,
            "This server does not accept this host name.\n",
        );
    }

    if request.method != Method::GET {
        let mut answer = with_status(
            StatusCode::METHOD_NOT_ALLOWED,
            text(PLAIN, "Only GET is allowed.\n".into()),
        );
        answer
            .headers_mut()
            .insert(header::ALLOW, HeaderValue::from_static("GET"));
        return Some(answer);
    }

    if request.uri.path() != "/metrics" {
        return refused(StatusCode::NOT_FOUND, "Metrics are at /metrics.\n");
    }
    None
}

fn scraped(metrics: Option<String>) -> HttpResponse {
    let busy = "The daemon is busy or shutting down.\n";
    match metrics {
        Some(metrics) => text(CONTENT_TYPE, metrics.into()),
        None => with_status(StatusCode::SERVICE_UNAVAILABLE, text(PLAIN, busy.into())),
    }
}
