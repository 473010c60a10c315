//! Converts a Service.

use anyhow::{Result, bail};
use serde_json::Value;
use work_model::{Content, NODE_PORTS, Port, PortOptions, ServiceOptions};

use super::port;
use crate::json::Json;
use crate::report::Report;

pub(super) fn convert(spec: &Value, report: &mut Report) -> Content {
    let is_alias = spec["type"] == "ExternalName";
    let is_headless = spec["clusterIP"] == "None";
    let selector = spec["selector"].labels();
    let external_name = spec["externalName"]
        .word()
        .filter(|_| is_alias)
        .map(str::to_owned);
    report.require(
        is_alias || !selector.is_empty(),
        "spec.selector needs the labels of the pods",
    );
    report.require(
        !is_alias || external_name.is_some(),
        "spec.externalName needs a DNS name",
    );
    report.require(
        is_headless || spec["clusterIP"].is_blank(),
        "the cluster address follows from the service's name: omit spec.clusterIP",
    );
    report.require(
        !is_headless || !has_node_ports(spec),
        "a headless service must have the type ClusterIP",
    );
    let converted = spec["ports"]
        .items()
        .iter()
        .filter_map(|one| report.take(service_port(spec, one)));
    let (ports, details) = converted.unzip();
    let options = ServiceOptions {
        has_cluster_address: !is_headless && !is_alias,
        has_all_ports: false,
        includes_unready: spec["publishNotReadyAddresses"] == true,
        has_affinity: spec["sessionAffinity"] == "ClientIP",
        external_name,
        ports: details,
        ranges: vec![],
    };
    Content::Service {
        selector,
        ports,
        options,
    }
}

pub(crate) fn has_node_ports(spec: &Value) -> bool {
    spec["type"] == "NodePort" || spec["type"] == "LoadBalancer"
}

fn service_port(spec: &Value, one: &Value) -> Result<((Port, u16), PortOptions)> {
    let own = port(one, "port")?;
    let target_name = one["targetPort"].word().map(str::to_owned);
    let target = if target_name.is_some() {
        own
    } else {
        port(one, "targetPort")?
    };
    let node_port = match one["nodePort"].integer().map(u16::try_from) {
        None | Some(Ok(0)) => None,
        Some(_) if !has_node_ports(spec) => {
            bail!("nodePort needs the type NodePort or LoadBalancer")
        }
        Some(Ok(number)) if NODE_PORTS.contains(&number) => Some(number),
        Some(_) => bail!(
            "nodePort must be from {} to {}",
            NODE_PORTS.start(),
            NODE_PORTS.end()
        ),
    };
    Ok((
        (own, target.number),
        PortOptions {
            name: one["name"].text().to_owned(),
            target_name,
            node_port,
        },
    ))
}
