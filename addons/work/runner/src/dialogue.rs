//! The protocols of probes. Each error continues a sentence that starts with a port, and never
//! quotes the pod.

use std::os::fd::AsFd;
use std::sync::Arc;

use anyhow::{Context, Result, ensure};
use http_body_util::{BodyExt, Full, Limited};
use hyper::Request;
use hyper::body::Bytes;
use hyper_util::rt::TokioIo;
use prost::Message;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tokio_rustls::rustls::client::danger::{
    HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier,
};
use tokio_rustls::rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use tokio_rustls::rustls::{self, ClientConfig, DigitallySignedStruct, SignatureScheme};
use work_model::{Duplex, Handler};

use crate::limits::PROBE_REPLY_MAX;

/// `HealthCheckResponse.ServingStatus.SERVING`.
const SERVING: u32 = 1;
/// Bytes before a gRPC message: a flag and the length.
const GRPC_PREFIX: usize = 5;

/// The main function of the child. Standard input has the handler, and standard output is the
/// connection.
pub(crate) async fn run() -> Result<()> {
    let handler = serde_json::from_reader(std::io::stdin())?;
    let stream = TcpStream::from_std(std::io::stdout().as_fd().try_clone_to_owned()?.into())?;
    let peer = stream.peer_addr().ok().context("closes the connection")?;
    if let Handler::Http { path, headers, .. } = &handler {
        let stream = connector()?
            .connect(peer.ip().into(), stream)
            .await
            .ok()
            .context("does not speak TLS")?;
        return http(stream, &peer.to_string(), path, headers).await;
    }
    let Handler::Grpc { service, .. } = handler else {
        anyhow::bail!("needs no child")
    };
    let status = grpc(stream, &peer.to_string(), &service)
        .await
        .context("does not answer gRPC's health check")?;
    ensure!(
        status == SERVING,
        "reports that its gRPC service is not serving"
    );
    Ok(())
}

/// Sends a GET request with the default headers of Kubernetes, and reads only the status.
pub(crate) async fn http(
    mut stream: impl Duplex,
    host: &str,
    path: &str,
    headers: &[(String, String)],
) -> Result<()> {
    let defaults = [
        ("Host", host),
        ("User-Agent", "kube-probe/1.32"),
        ("Accept", "*/*"),
        ("Connection", "close"),
    ];
    let defaults = defaults.into_iter().filter(|(name, _)| {
        headers
            .iter()
            .all(|(own, _)| !own.eq_ignore_ascii_case(name))
    });
    let all = defaults.chain(headers.iter().map(|(name, value)| (&**name, &**value)));
    let lines: String = all
        .map(|(name, value)| format!("{name}: {value}\r\n"))
        .collect();
    let request = format!("GET {} HTTP/1.1\r\n{lines}\r\n", path.replace(' ', "%20"));
    let mut start = *b"HTTP/1.1 200";
    let exchange = async {
        stream.write_all(request.as_bytes()).await?;
        stream.flush().await?;
        stream.read_exact(&mut start).await
    };
    exchange
        .await
        .ok()
        .context("closes the connection without an answer")?;
    let status = start
        .strip_prefix(b"HTTP/1.")
        .and_then(|rest| str::from_utf8(&rest[2..]).ok()?.parse::<u16>().ok());
    let status = status.context("does not speak HTTP")?;
    // Many servers log an error if the client leaves before the end of the reply.
    let mut rest = stream.take(PROBE_REPLY_MAX as u64);
    let _only_politeness = tokio::time::timeout(
        crate::limits::PROGRESS_INTERVAL,
        tokio::io::copy(&mut rest, &mut tokio::io::sink()),
    )
    .await;
    ensure!(
        (200..400).contains(&status),
        "answers with HTTP status {status}"
    );
    Ok(())
}

/// The request and the reply each have one field, like protobuf's wrappers of a string and a
/// number.
async fn grpc(stream: TcpStream, host: &str, service: &str) -> Option<u32> {
    let (mut sender, connection) =
        hyper::client::conn::http2::handshake(sdk::LocalExecutor, TokioIo::new(stream))
            .await
            .ok()?;
    tokio::task::spawn_local(connection);
    let message = service.to_owned().encode_to_vec();
    let body = [
        &[0][..],
        &u32::try_from(message.len()).ok()?.to_be_bytes(),
        &message,
    ]
    .concat();
    let request = Request::post(format!("http://{host}/grpc.health.v1.Health/Check"));
    let request = request
        .header("content-type", "application/grpc")
        .header("te", "trailers");
    let response = sender
        .send_request(request.body(Full::new(Bytes::from(body))).ok()?)
        .await
        .ok()?;
    let reply = Limited::new(response.into_body(), PROBE_REPLY_MAX)
        .collect()
        .await
        .ok()?;
    u32::decode(reply.to_bytes().get(GRPC_PREFIX..)?).ok()
}

#[expect(
    deprecated,
    reason = "ring lacks post-quantum key exchange, but the connection is local"
)]
fn connector() -> Result<TlsConnector> {
    let builder =
        ClientConfig::builder_with_provider(Arc::new(rustls::crypto::ring::default_provider()));
    let schemes = builder
        .crypto_provider()
        .signature_verification_algorithms
        .supported_schemes();
    let builder = builder.with_safe_default_protocol_versions()?.dangerous();
    Ok(Arc::new(
        builder
            .with_custom_certificate_verifier(Arc::new(AnyCertificate(schemes)))
            .with_no_client_auth(),
    )
    .into())
}

#[derive(Debug)]
struct AnyCertificate(Vec<SignatureScheme>);

impl ServerCertVerifier for AnyCertificate {
    fn verify_server_cert(
        &self,
        _: &CertificateDer<'_>,
        _: &[CertificateDer<'_>],
        _: &ServerName<'_>,
        _: &[u8],
        _: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        _: &[u8],
        _: &CertificateDer<'_>,
        _: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        Ok(HandshakeSignatureValid::assertion())
    }

    fn verify_tls13_signature(
        &self,
        _: &[u8],
        _: &CertificateDer<'_>,
        _: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        Ok(HandshakeSignatureValid::assertion())
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.0.clone()
    }
}
