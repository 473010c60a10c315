//! The size of the calls that any user may make.

use nsm_protocol::Authority;
use nsm_protocol::health::HealthCheckRequest;
use nsm_protocol::health::health_client::HealthClient;
use nsm_protocol::spiffe::ValidateJwtsvidRequest;
use nsm_protocol::spiffe::spiffe_workload_api_client::SpiffeWorkloadApiClient;
use tonic::Code;

#[tokio::test]
async fn a_large_health_check_or_workload_call_is_not_decoded() -> anyhow::Result<()> {
    let directory = tempfile::tempdir()?;
    let socket = directory.path().join("socket");
    let listener = tokio::net::UnixListener::bind(&socket)?;
    let authority = Authority::open(directory.path(), "home", "a")?;
    let tasks = tokio::task::LocalSet::new();
    tasks.spawn_local(async move { nsm_protocol::serve_workloads(&listener, authority).await });
    let channel = nsm_protocol::dial(&socket).await?.channel;
    let large = "x".repeat(16 << 10);

    let mut health = HealthClient::new(channel.clone());
    let reply = tasks
        .run_until(health.check(HealthCheckRequest {
            service: large.clone(),
        }))
        .await;
    assert_eq!(reply.unwrap_err().code(), Code::OutOfRange);

    let mut workloads = SpiffeWorkloadApiClient::new(channel);
    let request = ValidateJwtsvidRequest {
        audience: "a".into(),
        svid: large,
    };
    let reply = tasks.run_until(workloads.validate_jwtsvid(request)).await;
    assert_eq!(reply.unwrap_err().code(), Code::OutOfRange);
    Ok(())
}
