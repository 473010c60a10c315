//! Lists all nodes and guests, and changes the roles of nodes.

use hopmesh::engine::Driver;
use node::{Action, CommandError, MachineDetails, MachineView, RoleChange};
use platform::clock;
use tonic::{Request, Response, Status};

use super::Reply;
use super::convert::{notices, parse_node, status, texts};
use super::diagnosis::roles;
use crate::control_thread::ControlThread;

#[tonic::async_trait]
impl api::machines_server::Machines for ControlThread {
    async fn list(&self, call: Request<api::ListMachinesRequest>) -> Reply<api::ListMachinesReply> {
        let request = call.into_inner();
        let selector = request.machine.map(parse_node).transpose()?;
        if !request.is_names_only {
            self.survey().await?;
        }

        let machines = self.run(move |driver| {
            driver.report_guest_sessions();
            list(driver, selector.as_deref())
        });
        Ok(Response::new(api::ListMachinesReply {
            machines: machines.await?,
        }))
    }

    async fn promote(&self, call: Request<api::PromoteRequest>) -> Reply<api::RoleReply> {
        let machine = parse_node(call.into_inner().node)?;
        self.change(move |driver, now| driver.membership_mut().promote(&machine, now))
            .await
            .map(role_reply)
            .map(Response::new)
    }

    async fn demote(&self, call: Request<api::DemoteRequest>) -> Reply<api::RoleReply> {
        let machine = parse_node(call.into_inner().node)?;
        // Without the key, the command fails anyway.
        if self
            .run(|driver| Ok(driver.membership().can_use_root_key()))
            .await?
        {
            self.catch_up().await?;
        }

        self.change(move |driver, now| driver.membership_mut().demote(&machine, now))
            .await
            .map(role_reply)
            .map(Response::new)
    }

    async fn actions(&self, call: Request<api::ActionsRequest>) -> Reply<api::ActionsReply> {
        let selector = call.into_inner().machine.map(parse_node).transpose()?;
        let checked = self.run(move |driver| {
            let now = clock::now();
            match selector {
                Some(selector) => driver.actions_on(&selector, now).map_err(status),
                None => Ok(driver.actions(now)),
            }
        });

        let action = |(name, result): Action| {
            let action = api::Action {
                is_permitted: result.as_ref().err().is_none_or(CommandError::is_temporary),
                obstacle: texts(result.err()).concat(),
            };
            (name.to_owned(), action)
        };
        Ok(Response::new(api::ActionsReply {
            actions: checked.await?.into_iter().map(action).collect(),
        }))
    }
}

fn list(driver: &Driver, selector: Option<&str>) -> Result<Vec<api::Machine>, Status> {
    let (presence, now) = (driver.presence(), clock::now());
    let views = match selector {
        Some(selector) => Vec::from_iter(presence.machine(selector, now).map_err(status)?),
        None => presence.machines(now),
    };
    Ok(views
        .into_iter()
        .map(|view| machine(view, driver.membership().claims().node))
        .collect())
}

fn machine(view: MachineView, own: wire::NodeId) -> api::Machine {
    let common = api::Machine {
        name: view.name.to_string(),
        tags: texts(&view.tags),
        user: view.user.map(|user| user.to_string()),
        is_suspended: view.is_suspended,
        is_online: view.presence.is_online,
        last_seen_s: view.presence.age.map(|age| age.as_secs_f64()),
        last_seen_unix: view.presence.last_seen_s,
        ..api::Machine::default()
    };
    match view.details {
        MachineDetails::Node {
            claims,
            signer,
            report,
            has_root_key,
            revision,
            guests,
        } => api::Machine {
            id: claims.node.to_string(),
            addresses: vec![claims.ipv4.addr().to_string(), view.ipv6.to_string()],
            roles: roles(&claims),
            system: report
                .as_ref()
                .map(|report| report.system().to_owned())
                .unwrap_or_default(),
            version: report
                .as_ref()
                .map(|report| report.version().to_owned())
                .unwrap_or_default(),
            revision: revision.map(|revision| revision.number().into()),
            is_self: claims.node == own,
            has_root_key,
            signed_by: signer.map(|name| name.to_string()).unwrap_or_default(),
            joined_unix: Some(claims.not_before_s),
            former_name: claims
                .former_name
                .as_ref()
                .map(|former| former.name.to_string())
                .unwrap_or_default(),
            services: texts(&claims.services),
            subnets: texts(claims.routed_prefixes()),
            guests: texts(&guests),
            ..common
        },
        MachineDetails::Guest(guest) => api::Machine {
            addresses: texts(guest.addresses()),
            roles: vec!["guest".to_owned()],
            host: guest.host_name.to_string(),
            ..common
        },
    }
}

fn role_reply(change: RoleChange) -> api::RoleReply {
    let RoleChange {
        selected,
        is_changed,
        kept_members,
        warnings,
    } = change;
    api::RoleReply {
        node: selected.name.to_string(),
        id: selected.node.to_string(),
        is_changed,
        kept_members: texts(&kept_members),
        warnings: texts(&warnings),
        warning_details: notices(&warnings),
    }
}
