//! Checks a gateway's certificate against its authority's list of revoked ones (RFC 5280).

use anyhow::{Context, Result, anyhow, bail, ensure};
use bytes::Bytes;
use http_body_util::{BodyExt, Empty, Limited};
use hyper::header::HOST;
use hyper::{Request, Uri};
use hyper_util::rt::TokioIo;
use tokio::net::TcpStream;
use tokio::time::timeout;
use tokio_rustls::client::TlsStream;
use tokio_rustls::rustls::client::WebPkiServerVerifier;
use tokio_rustls::rustls::client::danger::ServerCertVerifier;
use tokio_rustls::rustls::pki_types::{ServerName, UnixTime};
use tokio_rustls::rustls::{CertificateError, Error};
use yasna::models::TaggedDerValue;
use yasna::tags::TAG_SEQUENCE;
use yasna::{PCBit, Tag, TagClass};

use crate::Authorities;
use crate::limits::{REVOCATION_LIST_MAX, REVOCATION_TIMEOUT};

/// The object identifier of the extension `cRLDistributionPoints`, 2.5.29.31.
const DISTRIBUTION_POINTS: [u8; 3] = [0x55, 0x1d, 0x1f];
/// The tag of a certificate's extensions.
const EXTENSIONS: Tag = Tag {
    tag_class: TagClass::ContextSpecific,
    tag_number: 3,
};
/// The tag of a name that is a URI.
const URI: Tag = Tag {
    tag_class: TagClass::ContextSpecific,
    tag_number: 6,
};
const HTTP_PORT: u16 = 80;

impl Authorities {
    /// Downloads the list that the certificate of a verified session names, if it names one. Like
    /// browsers, accepts the certificate if the download fails: many machines cannot reach port 80.
    ///
    /// # Errors
    /// If the certificate is revoked, or the list is invalid.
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
        let list = timeout(REVOCATION_TIMEOUT, download(&url)).await;
        let list = match list.unwrap_or_else(|elapsed| Err(elapsed.into())) {
            Ok(list) => list,
            Err(error) => {
                tracing::warn!("{host} is accepted, but we {}: {error:#}", unusable());
                return Ok(());
            }
        };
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
    let certificate = yasna::parse_der(certificate, |it| it.read_tagged_der()).ok()?;
    let signed = parts(certificate).next()?;
    let extensions = parts(signed).find(|field| field.tag() == EXTENSIONS)?;
    let value = parts(extensions).flat_map(parts).find_map(|extension| {
        let mut fields = parts(extension);
        let is_wanted = fields.next()?.value() == DISTRIBUTION_POINTS;
        fields.next_back().filter(|_| is_wanted)
    })?;
    let points = parts(value).flat_map(parts);
    // The first field of a point wraps the list of its names.
    let names = points.filter_map(|point| parts(point).next());
    let names = names.flat_map(parts).flat_map(parts);
    names
        .filter(|name| name.tag() == URI)
        .filter_map(|name| Uri::try_from(name.value()).ok())
        .find(|url| url.scheme_str() == Some("http"))
}

/// The elements inside an element, whatever its tag. There are none if its content is not DER.
fn parts(element: TaggedDerValue) -> std::vec::IntoIter<TaggedDerValue> {
    let content = element.value().to_vec();
    let list = TaggedDerValue::from_tag_pc_and_bytes(TAG_SEQUENCE, PCBit::Constructed, content);
    let list = yasna::construct_der(|writer| writer.write_tagged_der(&list));
    let parts = yasna::parse_der(&list, |it| {
        it.collect_sequence_of(|it| it.read_tagged_der())
    });
    parts.unwrap_or_default().into_iter()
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
