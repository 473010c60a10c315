//! The settings of QUIC. TLS uses raw public keys (RFC 7250): the server name selects a share, and
//! the link pins its key.

use std::collections::BTreeMap;
use std::sync::Arc;

use anyhow::Result;
use quinn::crypto::rustls::{QuicClientConfig, QuicServerConfig};
use quinn::rustls::client::danger::{
    HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier,
};
use quinn::rustls::crypto::CryptoProvider;
use quinn::rustls::crypto::ring::sign::any_eddsa_type;
use quinn::rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use quinn::rustls::server::{ClientHello, ResolvesServerCert};
use quinn::rustls::sign::CertifiedKey;
use quinn::rustls::{self, CertificateError, DigitallySignedStruct, Error, SignatureScheme};
use quinn::{Connection, TransportConfig, VarInt};
use share_https::provider;

use crate::limits::{
    DATAGRAM_BUFFER_BYTES, HANDSHAKES_MAX, IDLE_TIMEOUT_MS, KEEPALIVE, LARGE_PAYLOADS_MAX,
    STREAM_WINDOW_BYTES, STREAMS_MAX, UNADMITTED_WINDOW_BYTES, WINDOW_BYTES,
};
use crate::link::{Protocol, is_signed, share_id};
use crate::shares::Share;

const ALPN: &[u8] = b"hopshare/1";
/// The DER before the 32 bytes of an Ed25519 public key and private key (RFC 8410).
const PUBLIC_KEY_DER: &[u8] = b"\x30\x2a\x30\x05\x06\x03\x2b\x65\x70\x03\x21\x00";
const PRIVATE_KEY_DER: &[u8] = b"\x30\x2e\x02\x01\x00\x30\x05\x06\x03\x2b\x65\x70\x04\x22\x04\x20";

pub(crate) fn server_name(secret: &[u8; 16]) -> String {
    format!("{}.invalid", share_id(secret))
}

pub(crate) fn server<'s>(shares: impl Iterator<Item = &'s Share>) -> Result<quinn::ServerConfig> {
    server_with(provider(), shares)
}

fn server_with<'s>(
    provider: Arc<CryptoProvider>,
    shares: impl Iterator<Item = &'s Share>,
) -> Result<quinn::ServerConfig> {
    let entry = |share: &Share| {
        let public = [PUBLIC_KEY_DER, share.key().verifying_key().as_bytes()].concat();
        let private = any_eddsa_type(&[PRIVATE_KEY_DER, &share.seed].concat().into())?;
        Ok((
            server_name(&share.secret),
            Arc::new(CertifiedKey::new(vec![public.into()], private)),
        ))
    };
    let mut tls = rustls::ServerConfig::builder_with_provider(provider)
        .with_protocol_versions(&[&rustls::version::TLS13])?
        .with_no_client_auth()
        .with_cert_resolver(Arc::new(Keys(shares.map(entry).collect::<Result<_>>()?)));
    tls.alpn_protocols = vec![ALPN.into()];
    tls.send_tls13_tickets = 0;
    let mut config = quinn::ServerConfig::with_crypto(Arc::new(QuicServerConfig::try_from(tls)?));
    config
        .transport_config(transport())
        .max_incoming(HANDSHAKES_MAX)
        .incoming_buffer_size(UNADMITTED_WINDOW_BYTES.into());
    Ok(config)
}

pub(crate) fn client(key: [u8; 32]) -> Result<quinn::ClientConfig> {
    client_with(provider(), key)
}

fn client_with(provider: Arc<CryptoProvider>, key: [u8; 32]) -> Result<quinn::ClientConfig> {
    let mut tls = rustls::ClientConfig::builder_with_provider(provider)
        .with_protocol_versions(&[&rustls::version::TLS13])?
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(Pinned(key)))
        .with_no_client_auth();
    tls.alpn_protocols = vec![ALPN.into()];
    let mut config = quinn::ClientConfig::new(Arc::new(QuicClientConfig::try_from(tls)?));
    config.transport_config(transport());
    Ok(config)
}

/// Raises the limits of a connection after its admission.
pub(crate) fn raise_limits(connection: &Connection, protocol: Protocol) {
    connection.set_receive_window(WINDOW_BYTES.into());
    match protocol {
        Protocol::Tcp => connection.set_max_concurrent_bi_streams(STREAMS_MAX.into()),
        Protocol::Udp => connection.set_max_concurrent_uni_streams(LARGE_PAYLOADS_MAX.into()),
    }
}

fn transport() -> Arc<TransportConfig> {
    let mut transport = TransportConfig::default();
    transport
        .max_concurrent_bidi_streams(1u32.into())
        .max_concurrent_uni_streams(0u32.into())
        .receive_window(UNADMITTED_WINDOW_BYTES.into())
        .stream_receive_window(STREAM_WINDOW_BYTES.into())
        .send_window(WINDOW_BYTES.into())
        .datagram_receive_buffer_size(Some(DATAGRAM_BUFFER_BYTES))
        .datagram_send_buffer_size(DATAGRAM_BUFFER_BYTES)
        .max_idle_timeout(Some(VarInt::from_u32(IDLE_TIMEOUT_MS).into()))
        .keep_alive_interval(Some(KEEPALIVE))
        // The path changes without quinn's knowledge, so datagrams keep the size that fits all
        // paths.
        .mtu_discovery_config(None);
    transport.into()
}

#[derive(Debug)]
struct Keys(BTreeMap<String, Arc<CertifiedKey>>);

impl ResolvesServerCert for Keys {
    fn resolve(&self, hello: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        self.0.get(hello.server_name()?).cloned()
    }

    fn only_raw_public_keys(&self) -> bool {
        true
    }
}

#[derive(Debug)]
struct Pinned([u8; 32]);

impl ServerCertVerifier for Pinned {
    fn verify_server_cert(
        &self,
        key: &CertificateDer<'_>,
        _: &[CertificateDer<'_>],
        _: &ServerName<'_>,
        _: &[u8],
        _: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let is_pinned = key.strip_prefix(PUBLIC_KEY_DER) == Some(&self.0);
        is_pinned
            .then(ServerCertVerified::assertion)
            .ok_or(CertificateError::UnknownIssuer.into())
    }

    fn verify_tls12_signature(
        &self,
        _: &[u8],
        _: &CertificateDer<'_>,
        _: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        Err(CertificateError::BadSignature.into())
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        _: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        let is_valid = is_signed(&self.0, message, signed.signature());
        is_valid
            .then(HandshakeSignatureValid::assertion)
            .ok_or(CertificateError::BadSignature.into())
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        vec![SignatureScheme::ED25519]
    }

    fn requires_raw_public_keys(&self) -> bool {
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn both_ends_have_the_post_quantum_key_exchange_and_x25519() {
        let share = crate::tests::share();
        let key = share.key().verifying_key().to_bytes();
        for name in [
            rustls::NamedGroup::X25519MLKEM768,
            rustls::NamedGroup::X25519,
        ] {
            let mut only = CryptoProvider::clone(&provider());
            only.kx_groups.retain(|group| group.name() == name);
            let only = Arc::new(only);
            for (owner, visitor) in [
                (server([&share].into_iter()), client_with(only.clone(), key)),
                (server_with(only.clone(), [&share].into_iter()), client(key)),
            ] {
                let address = "127.0.0.1:0".parse().unwrap();
                let endpoint = quinn::Endpoint::server(owner.unwrap(), address).unwrap();
                let address = endpoint.local_addr().unwrap();
                let connect =
                    endpoint.connect_with(visitor.unwrap(), address, &server_name(&share.secret));
                let accept = async { endpoint.accept().await.unwrap().await };
                tokio::try_join!(connect.unwrap(), accept).unwrap();
            }
        }
    }

    #[tokio::test]
    async fn a_visitor_accepts_only_the_key_of_its_link() {
        let share = crate::tests::share();
        let other = Share {
            seed: [4; 32],
            ..share.clone()
        };
        let config = server([&share].into_iter()).unwrap();
        let endpoint = quinn::Endpoint::server(config, "127.0.0.1:0".parse().unwrap()).unwrap();
        for (pinned, is_accepted) in [(&share, true), (&other, false)] {
            let config = client(pinned.key().verifying_key().to_bytes()).unwrap();
            let connect = endpoint.connect_with(
                config,
                endpoint.local_addr().unwrap(),
                &server_name(&share.secret),
            );
            let (connection, _) = tokio::join!(connect.unwrap(), async {
                endpoint.accept().await.unwrap().await
            });
            assert_eq!(connection.is_ok(), is_accepted);
        }
    }
}
