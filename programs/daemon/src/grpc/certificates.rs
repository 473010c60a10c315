//! The service `Certificates` of the API.

use std::time::{Duration, Instant};

use data_encoding::HEXUPPER;
use hopmesh::engine::Driver;
use node::CertificateError;
use pem::{EncodeConfig, LineEnding, Pem};
use platform::clock;
use ring::digest::{SHA256, digest};
use tonic::{Request, Response, Status};
use wire::Name;

use super::Reply;
use super::convert::invalid;
use crate::control_thread::ControlThread;

/// How long a call waits for an admin that is online. Admins attest a new name first, which takes
/// some seconds.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(20);
/// How long a call waits for a session with an admin, or for another admin after a refusal.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);
/// Time between two looks for a refusal. The driver signals only new certificates.
const REFUSAL_INTERVAL: Duration = Duration::from_secs(1);

#[tonic::async_trait]
impl api::certificates_server::Certificates for ControlThread {
    async fn get_certificate(
        &self,
        call: Request<api::GetCertificateRequest>,
    ) -> Reply<api::GetCertificateReply> {
        let text = call.into_inner().name;
        let requested = self.run(move |driver| {
            let name = parse_name(&text, driver)?;
            driver
                .certificates_mut()
                .request_certificate(&name, clock::now())
                .map_err(unavailable)?;
            Ok(name)
        });
        let name = requested.await?;

        let certificate = self
            .await_certificate(move |driver, now| driver.certificates().certificate(&name, now))
            .await?;
        let certificate = certificate.map_err(unavailable)?;

        Ok(Response::new(api::GetCertificateReply {
            chain: certificate
                .chain
                .iter()
                .map(|der| pem("CERTIFICATE", der))
                .collect(),
            key: pem("PRIVATE KEY", &certificate.key),
            dns_name: certificate.domain,
            expires_s: certificate.expires_s,
        }))
    }

    async fn get_authority(
        &self,
        _: Request<api::GetAuthorityRequest>,
    ) -> Reply<api::GetAuthorityReply> {
        let requested = self.run(|driver| {
            driver.certificates_mut().request_authority(clock::now());
            let certificates = driver.certificates();
            let zone = certificates.certificate_zone().to_owned();
            Ok((zone, certificates.authority_terms()))
        });
        let (zone, terms) = requested.await?;
        let der = self
            .await_certificate(|driver, now| driver.certificates().authority(now))
            .await?
            .map_err(unavailable)?;
        let fingerprint = HEXUPPER.encode(digest(&SHA256, &der).as_ref());
        Ok(Response::new(api::GetAuthorityReply {
            zone,
            certificate: pem("CERTIFICATE", &der),
            fingerprint,
            admin_days: terms.admin_days.into(),
        }))
    }

    async fn change_authority(
        &self,
        call: Request<api::ChangeAuthorityRequest>,
    ) -> Reply<api::ChangeAuthorityReply> {
        let request = call.into_inner();
        let days = request
            .admin_days
            .map(|days| days.try_into().unwrap_or(u16::MAX));

        // A replacement that we have missed would otherwise count as this one.
        self.catch_up().await?;
        let decided = self.change(move |driver, now| {
            let mut certificates = driver.certificates_mut();
            if request.replace {
                certificates.replace_authority(days, now)?;
            } else {
                certificates.extend_admin_days(days.unwrap_or_default(), now)?;
            }
            Ok(driver.certificates().authority_terms())
        });
        let terms = decided.await?;

        tracing::info!(
            terms.generation,
            terms.admin_days,
            "the terms of the CA are set"
        );
        Ok(Response::new(api::ChangeAuthorityReply {
            admin_days: terms.admin_days.into(),
            ..<_>::default()
        }))
    }
}

impl ControlThread {
    /// Waits until `read` finds a certificate, or until none is likely to arrive soon.
    pub(super) async fn await_certificate<T: Send + 'static>(
        &self,
        read: impl Fn(&Driver, Instant) -> Result<T, CertificateError> + Clone + Send + 'static,
    ) -> Result<Result<T, CertificateError>, Status> {
        let start = clock::now();
        let mut stalled: Option<Instant> = None;
        loop {
            let read = read.clone();
            let checked = self.run(move |driver| {
                Ok((
                    read(driver, clock::now()),
                    driver.snapshots.subscribe_certificates(),
                ))
            });
            let (result, mut certificates) = checked.await?;

            let is_in_progress = matches!(
                result,
                Err(CertificateError::Unconfirmed | CertificateError::Unanswered)
            );
            // After a refusal, another admin may still answer.
            stalled = if is_in_progress {
                None
            } else {
                stalled.or(Some(clock::now()))
            };

            let has_given_up = stalled.is_some_and(|since| clock::now() >= since + CONNECT_TIMEOUT);
            if result.is_ok() || has_given_up || clock::now() >= start + ANSWER_TIMEOUT {
                return Ok(result);
            }

            let _changed_or_late =
                tokio::time::timeout(REFUSAL_INTERVAL, certificates.changed()).await;
        }
    }
}

/// Accepts a label, a full name in the zone, or nothing for the name of this node.
fn parse_name(text: &str, driver: &Driver) -> Result<Name, Status> {
    if text.is_empty() {
        return Ok(driver.membership().claims().name.clone());
    }
    let zone = driver.certificates().certificate_zone();
    match text.trim_end_matches('.').split_once('.') {
        None => text.parse().map_err(invalid),
        Some((label, rest)) if rest.eq_ignore_ascii_case(zone) => label.parse().map_err(invalid),
        Some(_) => Err(invalid(format!(
            "this network has certificates only for names like NAME.{zone}"
        ))),
    }
}

pub(super) fn unavailable(error: CertificateError) -> Status {
    Status::failed_precondition(format!("cannot get the certificate, because {error}"))
}

fn pem(label: &str, der: &[u8]) -> String {
    pem::encode_config(
        &Pem::new(label, der),
        EncodeConfig::new().set_line_ending(LineEnding::LF),
    )
}
