//! An HTTPS client for identity providers: one connection for each request.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use hopmesh::engine::WebConnector;
use http_body_util::{BodyExt, Full, Limited};
use hyper::body::Bytes;
use hyper::client::conn::http1;
use hyper::header::{ACCEPT, AUTHORIZATION, HOST, HeaderValue, USER_AGENT};
use hyper::{Request, Response, StatusCode, Uri};
use hyper_util::rt::TokioIo;
use openidconnect::{AsyncHttpClient, HttpRequest, HttpResponse};
use serde::de::DeserializeOwned;
use tokio::time::timeout;
use tokio_rustls::TlsConnector;
use tokio_rustls::rustls::pki_types::pem::PemObject;
use tokio_rustls::rustls::pki_types::{CertificateDer, ServerName};
use tokio_rustls::rustls::{ClientConfig, RootCertStore, crypto};
use wire::HostPort;

use super::Failure;

/// The time for one request, from the lookup of the name to the end of the response.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(15);
/// Bytes of a response. The key sets of large providers have some 20 kB.
const RESPONSE_SIZE_MAX: usize = 256 << 10;
const HTTPS_PORT: u16 = 443;

/// A client that trusts one set of root certificates.
#[derive(Clone)]
pub(super) struct Https {
    connector: WebConnector,
    tls: Arc<ClientConfig>,
}

/// The settings of TLS with these roots in PEM, or else with those of the system.
#[expect(
    deprecated,
    reason = "ring lacks post-quantum key exchange, and is our only library for cryptography"
)]
pub(super) fn tls_settings(ca: Option<&str>) -> Result<Arc<ClientConfig>, Failure> {
    let certificates = match ca {
        Some(pem) => Vec::from_iter(CertificateDer::pem_slice_iter(pem.as_bytes()).flatten()),
        None => rustls_native_certs::load_native_certs().certs,
    };
    let mut roots = RootCertStore::empty();
    roots.add_parsable_certificates(certificates);
    if roots.is_empty() {
        return Err(Failure::unreachable(match ca {
            Some(_) => "the CA contains no certificate in PEM",
            None => {
                "this machine has no root certificates: install ca-certificates, or name a file in SSL_CERT_FILE"
            }
        }));
    }

    let settings = ClientConfig::builder_with_provider(Arc::new(crypto::ring::default_provider()))
        .with_safe_default_protocol_versions()
        .expect("ring supports the default versions")
        .with_root_certificates(roots)
        .with_no_client_auth();
    Ok(Arc::new(settings))
}

impl Https {
    pub(super) fn new(connector: WebConnector, tls: Arc<ClientConfig>) -> Self {
        Self { connector, tls }
    }

    /// Fetches a JSON document, perhaps with an access token (RFC 6750).
    pub(super) async fn get<T: DeserializeOwned>(
        &self,
        url: &str,
        token: Option<&str>,
    ) -> Result<T, Failure> {
        let failed =
            |reason: &dyn std::fmt::Display| Failure::unreachable(format!("{url}: {reason}"));
        let mut request = Request::get(url).header(ACCEPT, "application/json");
        if let Some(token) = token {
            request = request.header(AUTHORIZATION, format!("Bearer {token}"));
        }
        let request = request.body(vec![]).map_err(|it| failed(&it))?;

        let response = self.call(request).await.map_err(|it| failed(&it))?;
        if response.status() != StatusCode::OK {
            return Err(failed(&format_args!("HTTP {}", response.status())));
        }
        serde_json::from_slice(response.body()).map_err(|it| failed(&it))
    }

    async fn exchange(&self, request: HttpRequest) -> io::Result<HttpResponse> {
        let server = server_of(request.uri())?;
        let name = ServerName::try_from(server.host.clone()).map_err(io::Error::other)?;
        let stream = self.connector.connect(&server).await?;
        let tls = TlsConnector::from(self.tls.clone());
        let stream = TokioIo::new(tls.connect(name, stream).await?);

        let (mut sender, connection) = http1::handshake(stream).await.map_err(io::Error::other)?;
        let exchange = async {
            let response = sender.send_request(in_origin_form(request)?).await;
            let (head, body) = response.map_err(io::Error::other)?.into_parts();
            let body = Limited::new(body, RESPONSE_SIZE_MAX).collect().await;
            let body = body.map_err(io::Error::other)?.to_bytes();
            Ok(Response::from_parts(head, body.to_vec()))
        };

        // The connection must run while the exchange does, and may end first.
        let run_connection = async {
            let _reported_by_exchange = connection.await;
            std::future::pending().await
        };
        tokio::select! {
            response = exchange => response,
            never = run_connection => never,
        }
    }
}

impl<'c> AsyncHttpClient<'c> for Https {
    type Error = io::Error;
    type Future = BoxFuture<'c, io::Result<HttpResponse>>;

    fn call(&'c self, request: HttpRequest) -> Self::Future {
        Box::pin(async move {
            let response = timeout(REQUEST_TIMEOUT, self.exchange(request)).await;
            response.map_err(|_| io::Error::new(io::ErrorKind::TimedOut, "no answer"))?
        })
    }
}

fn server_of(url: &Uri) -> io::Result<HostPort> {
    let (Some("https"), Some(host)) = (url.scheme_str(), url.host()) else {
        return Err(io::Error::other("not an HTTPS URL"));
    };
    Ok(HostPort {
        host: host.trim_matches(['[', ']']).to_owned(),
        port: url.port_u16().unwrap_or(HTTPS_PORT),
    })
}

/// Moves the server from the URL to the header `Host` (RFC 9112, section 3.2.1).
fn in_origin_form(request: HttpRequest) -> io::Result<Request<Full<Bytes>>> {
    let (mut head, body) = request.into_parts();
    let host = head.uri.authority().map_or("", |it| it.as_str());
    let host = HeaderValue::from_str(host).map_err(io::Error::other)?;
    head.headers.insert(HOST, host);
    head.headers
        .insert(USER_AGENT, HeaderValue::from_static("hopmesh"));

    head.uri = head
        .uri
        .path_and_query()
        .cloned()
        .map(Uri::from)
        .unwrap_or_default();
    Ok(Request::from_parts(head, body.into()))
}
