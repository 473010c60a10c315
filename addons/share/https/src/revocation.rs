//! Checks a gateway's certificate against its authority's list of revoked ones (RFC 5280).

use anyhow::{Context, Result, anyhow, bail, ensure};
use bytes::Bytes;
use http_body_util::{BodyExt, Empty, Limited};
use hyper::header::HOST;
use hyper::{Request, Uri};
use hyper_util::rt::TokioIo;
use tokio::net::TcpStream;
use tokio_rustls::client::TlsStream;
use tokio_rustls::rustls::client::WebPkiServerVerifier;
use tokio_rustls::rustls::client::danger::ServerCertVerifier;
use tokio_rustls::rustls::pki_types::{ServerName, UnixTime};
use tokio_rustls::rustls::{CertificateError, Error};

use crate::Authorities;
use crate::limits::REVOCATION_LIST_MAX;

/// The object identifier of the extension `cRLDistributionPoints`, 2.5.29.31.
const DISTRIBUTION_POINTS: [u8; 3] = [0x55, 0x1d, 0x1f];
/// The tag of a certificate's extensions.
const EXTENSIONS: u8 = 0xa3;
/// The tag of a name that is a URI.
const URI: u8 = 0x86;
const HTTP_PORT: u16 = 80;

impl Authorities {
    /// Downloads the list that the certificate of a verified session names, if it names one.
    ///
    /// # Errors
    /// If the certificate is revoked, or the list is unavailable or invalid.
    pub async fn check_revocation<S>(self, host: &str, session: &TlsStream<S>) -> Result<()> {
        let chain = session.get_ref().1.peer_certificates().unwrap_or_default();
        let (leaf, intermediates) = chain.split_first().context("it has no certificate")?;
        let Some(url) = list_url(leaf) else {
            return Ok(());
        };
        let unusable = || {
            format!(
                "cannot check whether its certificate is revoked: this machine needs a valid list \
                 from {url}"
            )
        };
        let list = download(&url).await.with_context(unusable)?;
        let verifier =
            WebPkiServerVerifier::builder_with_provider(self.roots.into(), crate::provider())
                .with_crls([list.into()])
                .only_check_end_entity_revocation()
                .enforce_revocation_expiration()
                .build()
                .with_context(unusable)?;
        let name = ServerName::try_from(host)?;
        match verifier.verify_server_cert(leaf, intermediates, &name, &[], UnixTime::now()) {
            Err(Error::InvalidCertificate(CertificateError::Revoked)) => {
                bail!("its certificate is revoked: install a new one there")
            }
            verdict => verdict.map(drop).with_context(unusable),
        }
    }
}

/// The first HTTP address among the distribution points of a certificate.
fn list_url(certificate: &[u8]) -> Option<Uri> {
    let (_, signed) = elements(certificate).next()?;
    let (_, fields) = elements(signed).next()?;
    let (_, extensions) = elements(fields).find(|(tag, _)| *tag == EXTENSIONS)?;
    let is_wanted = |extension: &&[u8]| contents(extension).next() == Some(&DISTRIBUTION_POINTS);
    let extension = contents(extensions).flat_map(contents).find(is_wanted)?;
    let points = contents(contents(extension).last()?).flat_map(contents);
    // The first field of a point wraps the list of its names.
    let names = points.filter_map(|point| contents(point).next());
    let names = names.flat_map(contents).flat_map(elements);
    names
        .filter(|(tag, _)| *tag == URI)
        .filter_map(|(_, text)| Uri::try_from(text).ok())
        .find(|url| url.scheme_str() == Some("http"))
}

fn contents(der: &[u8]) -> impl Iterator<Item = &[u8]> {
    elements(der).map(|(_, content)| content)
}

/// The tag and the content of each element in DER. A certificate in TLS needs at most two bytes for
/// a length.
fn elements(mut der: &[u8]) -> impl Iterator<Item = (u8, &[u8])> {
    std::iter::from_fn(move || {
        let (tag, length, rest) = match der {
            [tag, length @ 0..=0x7f, rest @ ..] | [tag, 0x81, length, rest @ ..] => {
                (*tag, u16::from(*length), rest)
            }
            [tag, 0x82, high, low, rest @ ..] => (*tag, u16::from_be_bytes([*high, *low]), rest),
            _ => return None,
        };
        let content;
        (content, der) = rest.split_at_checked(length.into())?;
        Some((tag, content))
    })
}

/// The list is signed, so authorities serve it without TLS.
async fn download(url: &Uri) -> Result<Vec<u8>> {
    let server = url.authority().context("the address has no host")?;
    let stream = TcpStream::connect((server.host(), url.port_u16().unwrap_or(HTTP_PORT))).await?;
    let (mut sender, connection) =
        hyper::client::conn::http1::handshake(TokioIo::new(stream)).await?;
    let request = Request::get(url.path_and_query().map_or("/", |path| path.as_str()))
        .header(HOST, server.as_str())
        .body(Empty::<Bytes>::new())?;
    let receive = async {
        let response = sender.send_request(request).await?;
        ensure!(response.status().is_success(), "{}", response.status());
        let body = Limited::new(response.into_body(), REVOCATION_LIST_MAX);
        let body = body.collect().await.map_err(|error| anyhow!(error))?;
        Ok(body.to_bytes().into())
    };
    tokio::select! {
        list = receive => list,
        Err(error) = connection => Err(error.into()),
    }
}
