//! The SPIFFE Workload API, which gives each local process the identity of its user.

use std::sync::Arc;
use std::time::Duration;

use futures_util::stream;
use prost_types::{Struct, Value};
use sdk::unix_time;
use tokio::net::UnixListener;
use tonic::codegen::BoxStream;
use tonic::{Request, Response, Result, Status};

use crate::authority::is_fresh;
use crate::limits::{CALL_MAX, RENEWAL_CHECK_INTERVAL};
use crate::server::unchanging;
use crate::spiffe::spiffe_workload_api_server::{SpiffeWorkloadApi, SpiffeWorkloadApiServer};
use crate::token::Claims;
use crate::{Authority, Peer, Services, denied, serve, spiffe};

/// Serves the Workload API.
pub async fn serve_workloads(listener: &UnixListener, authority: Arc<Authority>) -> ! {
    let server =
        SpiffeWorkloadApiServer::new(Workloads(authority)).max_decoding_message_size(CALL_MAX);
    serve(listener, None, Services::default().with(server)).await
}

struct Workloads(Arc<Authority>);

#[tonic::async_trait]
impl SpiffeWorkloadApi for Workloads {
    type FetchX509SVIDStream = BoxStream<spiffe::X509svidResponse>;
    type FetchX509BundlesStream = BoxStream<spiffe::X509BundlesResponse>;
    type FetchJWTBundlesStream = BoxStream<spiffe::JwtBundlesResponse>;

    async fn fetch_x509svid(
        &self,
        request: Request<spiffe::X509svidRequest>,
    ) -> Result<Response<Self::FetchX509SVIDStream>> {
        let uid = attest(&request)?;
        let state = (
            self.0.clone(),
            self.0.key_of(uid).map_err(unavailable)?,
            None::<Duration>,
        );
        let renewals = stream::try_unfold(state, move |(authority, key, issued)| async move {
            while issued.is_some_and(|issued| is_fresh(issued, unix_time())) {
                tokio::time::sleep(RENEWAL_CHECK_INTERVAL).await;
            }
            let spiffe_id = authority.id_of(uid);
            let now = unix_time();
            let svid = spiffe::X509svid {
                x509_svid: authority
                    .issue(&spiffe_id, &key, now)
                    .map_err(unavailable)?
                    .to_vec(),
                x509_svid_key: key.serialize_der(),
                bundle: authority.root.to_vec(),
                hint: String::new(),
                spiffe_id,
            };
            let message = spiffe::X509svidResponse {
                svids: vec![svid],
                ..Default::default()
            };
            Ok(Some((message, (authority, key, Some(now)))))
        });
        Ok(Response::new(Box::pin(renewals)))
    }

    async fn fetch_x509_bundles(
        &self,
        request: Request<spiffe::X509BundlesRequest>,
    ) -> Result<Response<Self::FetchX509BundlesStream>> {
        attest(&request)?;
        let bundles = [(self.0.trust_domain.clone(), self.0.root.to_vec())].into();
        Ok(unchanging(spiffe::X509BundlesResponse {
            bundles,
            crl: Vec::new(),
        }))
    }

    async fn fetch_jwtsvid(
        &self,
        request: Request<spiffe::JwtsvidRequest>,
    ) -> Result<Response<spiffe::JwtsvidResponse>> {
        let spiffe_id = self.0.id_of(attest(&request)?);
        let request = request.into_inner();
        if request.audience.is_empty() {
            return Err(Status::invalid_argument("name at least one audience"));
        }
        if !request.spiffe_id.is_empty() && request.spiffe_id != spiffe_id {
            return Err(denied());
        }
        let svid = self
            .0
            .jwt_signer
            .sign(&Claims::new(&spiffe_id, request.audience));
        let svids = vec![spiffe::Jwtsvid {
            spiffe_id,
            svid,
            hint: String::new(),
        }];
        Ok(Response::new(spiffe::JwtsvidResponse { svids }))
    }

    async fn fetch_jwt_bundles(
        &self,
        request: Request<spiffe::JwtBundlesRequest>,
    ) -> Result<Response<Self::FetchJWTBundlesStream>> {
        attest(&request)?;
        let bundles = [(
            self.0.trust_domain.clone(),
            self.0.jwt_signer.key_set().into(),
        )]
        .into();
        Ok(unchanging(spiffe::JwtBundlesResponse { bundles }))
    }

    async fn validate_jwtsvid(
        &self,
        request: Request<spiffe::ValidateJwtsvidRequest>,
    ) -> Result<Response<spiffe::ValidateJwtsvidResponse>> {
        attest(&request)?;
        let request = request.into_inner();
        let invalid =
            || Status::invalid_argument("the token has expired, or has another issuer or audience");
        let claims = Claims::verify(&request.svid, self.0.jwt_signer.public_key());
        let Claims { sub, aud, exp } = claims
            .filter(|claims| claims.aud.contains(&request.audience))
            .ok_or_else(invalid)?;
        let audience: Vec<_> = aud.into_iter().map(Value::from).collect();
        let fields = [
            ("sub", Value::from(sub.clone())),
            ("aud", audience.into()),
            ("exp", exp.into()),
        ];
        let claims = Struct {
            fields: fields.map(|(name, value)| (name.to_owned(), value)).into(),
        };
        Ok(Response::new(spiffe::ValidateJwtsvidResponse {
            spiffe_id: sub,
            claims: Some(claims),
        }))
    }
}

/// Returns the caller's user. The standard requires the header as a defence against forged requests
/// through proxies.
fn attest<T>(request: &Request<T>) -> Result<u32> {
    if request
        .metadata()
        .get("workload.spiffe.io")
        .is_none_or(|value| value != "true")
    {
        return Err(Status::invalid_argument(
            "send the header `workload.spiffe.io: true`",
        ));
    }
    Ok(Peer::of(request)?.uid)
}

fn unavailable(error: anyhow::Error) -> Status {
    Status::unavailable(format!("cannot issue a certificate: {error:#}"))
}
