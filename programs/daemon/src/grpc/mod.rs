//! The gRPC services on the control socket, and who may call them. Each subject implements its
//! service in its own file.

mod certificates;
pub(crate) mod convert;
mod diagnosis;
mod dns;
mod exits;
mod guests;
mod identity;
mod invites;
mod lifecycle;
mod log;
mod machines;
mod membership;
mod outcome;
mod policy;
mod records;
mod revocation;
mod routes;
mod services;
mod ssh;
mod sso;
mod tunnels;
mod users;
mod viewers;
mod vwires;

pub(crate) use diagnosis::{path_choice, status};
pub(crate) use guests::{GuestNetwork, NewGuests, guest_network, guests, host_for_users};
pub(crate) use membership::Renaming;
pub(crate) use outcome::Outcome;
pub(crate) use ssh::SshAuthority;
pub(crate) use sso::Renewing;
pub(crate) use viewers::Viewers;

use std::future::ready;

use api::certificates_server::{self, CertificatesServer};
use api::daemon_server::{self, DaemonServer};
use api::diagnosis_server::{self, DiagnosisServer};
use api::dns_server::{self, DnsServer};
use api::exits_server::{self, ExitsServer};
use api::guests_server::{self, GuestsServer};
use api::identity_server::{self, IdentityServer};
use api::log_server::{self, LogServer};
use api::machines_server::{self, MachinesServer};
use api::membership_server::{self, MembershipServer};
use api::policy_server::{self, PolicyServer};
use api::records_server::{self, RecordsServer};
use api::routes_server::{self, RoutesServer};
use api::services_server::{self, ServicesServer};
use api::ssh_server::{self, SshServer};
use api::sso_server::{self, SsoServer};
use api::tunnels_server::{self, TunnelsServer};
use api::users_server::{self, UsersServer};
use api::wires_server::{self, WiresServer};
use config::Permission;
use futures_util::stream::BoxStream;
use hyper::Request;
use tokio::sync::mpsc;
use tonic::body::Body;
use tonic::codegen::Service as _;
use tonic::{Response, Status};

use self::records::Records;
use self::ssh::SshService;
use self::tunnels::TunnelService;
use self::viewers::Cost;
use self::vwires::VwireService;
use crate::control::{Access, Caller, GrpcFuture};
use crate::control_thread::{ControlThread, Job};

/// The result of a method.
type Reply<T> = Result<Response<T>, Status>;
/// The messages of a method that streams.
type Replies<T> = BoxStream<'static, Result<T, Status>>;

/// The path of the method that sends a ping.
const PING: &str = "/hopmesh.v1.Diagnosis/Ping";

/// The path of the method that evaluates the access policy.
const ALLOWED: &str = "/hopmesh.v1.Policy/Allowed";

/// The access rule for the method at `path`. Viewers and programs can call only the methods that
/// are named here.
pub(crate) fn access(path: &str) -> Access {
    let permission = match path {
        "/hopmesh.v1.Membership/CreateRecoveryKey" | "/hopmesh.v1.Membership/EraseRootKey" => {
            return Access::Owner;
        }
        "/hopmesh.v1.Diagnosis/Status" | "/hopmesh.v1.Diagnosis/Netcheck" => {
            return Access::Viewer(Some(Permission::Status));
        }
        "/hopmesh.v1.Services/List" | "/hopmesh.v1.Services/Resolve" => {
            return Access::Viewer(Some(Permission::Services));
        }
        "/hopmesh.v1.Identity/WhoIs" => return Access::Viewer(Some(Permission::WhoIs)),
        ALLOWED => return Access::Viewer(Some(Permission::Allowed)),
        PING
        | "/hopmesh.v1.Diagnosis/Why"
        | "/hopmesh.v1.Dns/List"
        | "/hopmesh.v1.Exits/List"
        | "/hopmesh.v1.Guests/List"
        | "/hopmesh.v1.Machines/List"
        | "/hopmesh.v1.Routes/List"
        | "/hopmesh.v1.Users/List" => return Access::Viewer(None),
        "/hopmesh.v1.Ssh/Certify" => return Access::Everyone,
        "/hopmesh.v1.Diagnosis/History"
        | "/hopmesh.v1.Diagnosis/Mesh"
        | "/hopmesh.v1.Exits/Select"
        | "/hopmesh.v1.Machines/Actions" => return Access::Desktop,
        "/hopmesh.v1.Policy/Grants" | "/hopmesh.v1.Policy/Watch" => Permission::Allowed,
        "/hopmesh.v1.Services/Watch" => Permission::Watch,
        "/hopmesh.v1.Services/Publish" | "/hopmesh.v1.Services/Unpublish" => Permission::Publish,
        "/hopmesh.v1.Records/Put"
        | "/hopmesh.v1.Records/Delete"
        | "/hopmesh.v1.Records/Get"
        | "/hopmesh.v1.Records/List"
        | "/hopmesh.v1.Records/Watch" => Permission::Records,
        "/hopmesh.v1.Wires/Open"
        | "/hopmesh.v1.Wires/Attach"
        | "/hopmesh.v1.Wires/Renew"
        | "/hopmesh.v1.Wires/Close"
        | "/hopmesh.v1.Wires/List"
        | "/hopmesh.v1.Wires/SetDnsView"
        | "/hopmesh.v1.Wires/Watch" => Permission::Wires,
        "/hopmesh.v1.Diagnosis/Metrics" => Permission::Metrics,
        _ => return Access::Operator,
    };
    Access::Program(permission)
}

/// The services for [`control::serve`](crate::control::serve), which send `jobs` to the control
/// thread.
pub(crate) fn services(
    jobs: mpsc::Sender<Job>,
    viewers: Viewers,
) -> impl Fn(&Caller, Request<Body>) -> GrpcFuture + Clone + Send + 'static {
    move |caller, request| {
        let admitted = admit(caller, request.uri().path(), jobs.clone(), &viewers);
        match admitted.and_then(|thread| with_metadata(thread, caller, &request)) {
            Ok(thread) => {
                let outcome = thread.outcome.clone();
                outcome.report(answer(thread, caller.clone(), request))
            }
            Err(refusal) => Box::pin(ready(Ok(refusal.into_http()))),
        }
    }
}

/// The control thread for one call. A caller without a right of its own is a viewer or a
/// desktop user, if the configuration admits these.
fn admit(
    caller: &Caller,
    path: &str,
    jobs: mpsc::Sender<Job>,
    viewers: &Viewers,
) -> Result<ControlThread, Status> {
    let access = access(path);
    let Err(refusal) = caller.check_own_rights(access) else {
        return Ok(match caller.program() {
            Some(_) => ControlThread::for_program(jobs),
            None => ControlThread::for_operator(jobs),
        });
    };

    let Some(uid) = caller.program() else {
        return Err(refusal);
    };
    let is_admitted = match access {
        Access::Viewer(_) => viewers.is_enabled() || viewers.is_desktop_user(uid),
        Access::Desktop => viewers.is_desktop_user(uid),
        Access::Everyone => true,
        Access::Owner | Access::Operator | Access::Program(_) => false,
    };
    if !is_admitted {
        return Err(match access {
            Access::Desktop => Status::permission_denied(format!(
                "{}; `hopmesh set desktop.users USER` allows only exits and the console",
                refusal.message()
            )),
            Access::Owner
            | Access::Operator
            | Access::Program(_)
            | Access::Viewer(_)
            | Access::Everyone => refusal,
        });
    }

    let cost = match path {
        PING => Cost::Ping,
        ALLOWED => Cost::Evaluation,
        _ => Cost::Usual,
    };
    viewers.admit(uid, cost, platform::clock::now())?;
    Ok(ControlThread::for_viewer(jobs))
}

/// Adds the account that the log names for a request, and the root key that it carries. The methods
/// of viewers and programs decide nothing, and are too frequent to look up an account.
fn with_metadata(
    thread: ControlThread,
    caller: &Caller,
    request: &Request<Body>,
) -> Result<ControlThread, Status> {
    if !matches!(
        access(request.uri().path()),
        Access::Owner | Access::Operator
    ) {
        return Ok(thread);
    }

    let headers = request.headers();
    let sudo_user = headers.get(api::SUDO_USER).and_then(|it| it.to_str().ok());
    let lines = headers.get_all(api::ROOT_KEY).iter();
    let root_key = lines.map(|line| line.to_str().unwrap_or_default().parse());
    let root_key = root_key
        .collect::<Result<_, _>>()
        .map_err(convert::invalid)?;
    Ok(thread.asked_by(caller.account(sudo_user), root_key))
}

/// Passes a request to the service that its path names.
fn answer(thread: ControlThread, caller: Caller, request: Request<Body>) -> GrpcFuture {
    match request.uri().path().split('/').nth(1).unwrap_or_default() {
        certificates_server::SERVICE_NAME => CertificatesServer::new(thread).call(request),
        daemon_server::SERVICE_NAME => DaemonServer::new(thread).call(request),
        diagnosis_server::SERVICE_NAME => DiagnosisServer::new(thread).call(request),
        dns_server::SERVICE_NAME => DnsServer::new(thread).call(request),
        exits_server::SERVICE_NAME => ExitsServer::new(thread).call(request),
        guests_server::SERVICE_NAME => GuestsServer::new(thread).call(request),
        identity_server::SERVICE_NAME => IdentityServer::new(thread).call(request),
        log_server::SERVICE_NAME => LogServer::new(thread).call(request),
        machines_server::SERVICE_NAME => MachinesServer::new(thread).call(request),
        membership_server::SERVICE_NAME => MembershipServer::new(thread).call(request),
        policy_server::SERVICE_NAME => PolicyServer::new(thread).call(request),
        records_server::SERVICE_NAME => {
            RecordsServer::new(Records { thread, caller }).call(request)
        }
        routes_server::SERVICE_NAME => RoutesServer::new(thread).call(request),
        services_server::SERVICE_NAME => ServicesServer::new(thread).call(request),
        ssh_server::SERVICE_NAME => SshServer::new(SshService { thread, caller }).call(request),
        sso_server::SERVICE_NAME => SsoServer::new(thread).call(request),
        tunnels_server::SERVICE_NAME => TunnelsServer::new(TunnelService {
            thread,
            caller: caller.uid,
        })
        .call(request),
        users_server::SERVICE_NAME => UsersServer::new(thread).call(request),
        wires_server::SERVICE_NAME => WiresServer::new(VwireService {
            thread,
            caller: caller.program(),
        })
        .call(request),
        _ => Box::pin(ready(Ok(Status::unimplemented(
            "this daemon has no such service",
        )
        .into_http()))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_access_level_covers_the_expected_methods() {
        let generated = include_str!("../../../api/src/generated/hopmesh.v1.rs");
        let is_path = |text: &&str| text.starts_with("/hopmesh.v1.");
        let paths: std::collections::BTreeSet<&str> =
            generated.split('"').filter(is_path).collect();
        let of = |wanted: Access| -> Vec<&str> {
            paths
                .iter()
                .copied()
                .filter(|path| access(path) == wanted)
                .collect()
        };
        assert_eq!(
            of(Access::Owner),
            [
                "/hopmesh.v1.Membership/CreateRecoveryKey",
                "/hopmesh.v1.Membership/EraseRootKey"
            ]
        );
        let for_viewers = paths
            .iter()
            .filter(|path| matches!(access(path), Access::Viewer(_)));
        let for_viewers: Vec<&str> = for_viewers
            .map(|path| path.trim_start_matches("/hopmesh.v1."))
            .collect();
        assert_eq!(
            for_viewers,
            [
                "Diagnosis/Netcheck",
                "Diagnosis/Ping",
                "Diagnosis/Status",
                "Diagnosis/Why",
                "Dns/List",
                "Exits/List",
                "Guests/List",
                "Identity/WhoIs",
                "Machines/List",
                "Policy/Allowed",
                "Routes/List",
                "Services/List",
                "Services/Resolve",
                "Users/List"
            ]
        );
        assert_eq!(
            of(Access::Desktop),
            [
                "/hopmesh.v1.Diagnosis/History",
                "/hopmesh.v1.Diagnosis/Mesh",
                "/hopmesh.v1.Exits/Select",
                "/hopmesh.v1.Machines/Actions"
            ]
        );
        assert_eq!(of(Access::Everyone), ["/hopmesh.v1.Ssh/Certify"]);
        let programs = |permission| of(Access::Program(permission)).len();
        let counts = [
            (Permission::Allowed, 2),
            (Permission::Watch, 1),
            (Permission::Publish, 2),
            (Permission::Records, 5),
            (Permission::Metrics, 1),
            (Permission::Wires, 7),
        ];
        for (permission, count) in counts {
            assert_eq!(programs(permission), count, "{permission}");
        }
        assert_eq!(access("/hopmesh.v1.Membership/Invite"), Access::Operator);
        assert_eq!(access("/hopmesh.v1.Log/List"), Access::Operator);
    }
}
