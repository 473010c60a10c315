//! The answers to `hopmesh work offer`.

use anyhow::{Result, ensure};
use sdk::control::error_text;
use serde_json::json;
use work_model::{Internet, Offer};

use super::Report;
use crate::access::HOST;
use crate::agent::Agent;
use crate::terms::Terms;

pub(super) async fn offer(agent: &Agent, terms: Option<Terms>) -> Result<Report> {
    let Some(terms) = terms else {
        agent.withdraw_offer().await?;
        return Ok(Report {
            text: "This machine offers nothing.".into(),
            json: json!({"offer": null}),
        });
    };

    if !terms.is_whole() && agent.settings.borrow().offer.is_none() {
        ensure!(
            terms == Terms::default(),
            "a new offer needs --memory and --cpus"
        );
        return Ok(Report {
            text: "This machine runs no replicas until you offer --memory and --cpus.".into(),
            json: json!({"offer": null}),
        });
    }

    let (offer, obstacle) = agent.make_offer(terms).await?;
    let mut text = format!("This machine offers {}.", share(Some(&offer)));
    text.extend(obstacle.map(|reason| format!("\nThe disk is not reserved: {reason}.")));
    if !agent.access.has_any(&agent.node.id, &[HOST]) {
        let name = agent.mirror.borrow().node_name.clone();
        text += &format!(
            "\nIt runs nothing until an admin adds this rule with \
             `hopmesh policy edit`:\n[[allow]]\nfrom = \"node:{name}\"\nto = \"host:*\""
        );
    }
    if let Err(error) = agent.reserve_addresses().await {
        text += &format!(
            "\nIts replicas cannot get addresses yet: {}",
            error_text(&error)
        );
    }
    Ok(Report {
        text,
        json: json!({"offer": offer}),
    })
}

pub(super) fn offer_backups(agent: &Agent, bytes: Option<u64>) -> Result<Report> {
    agent.change_settings(|settings| settings.backup_bytes = bytes)?;
    let text = match bytes {
        Some(bytes) => format!("This machine stores up to {} MiB of backups.", bytes >> 20),
        None => "This machine takes no further backups. Those that it has remain.".into(),
    };
    Ok(Report {
        text,
        json: json!({"backup_bytes": bytes}),
    })
}

pub(super) fn share(offer: Option<&Offer>) -> String {
    let Some(offer) = offer else {
        return "nothing".into();
    };
    let mut amounts = format!(
        "{} MiB, {} CPUs",
        offer.memory_bytes >> 20,
        f64::from(offer.millicpus) / 1e3
    );
    if offer.disk_bytes > 0 {
        amounts += &format!(", {} MiB of disk", offer.disk_bytes >> 20);
    }
    if offer.is_disk_reserved {
        amounts += " (reserved)";
    }
    match offer.internet {
        Internet::Direct => amounts += ", internet",
        Internet::Denied => amounts += ", no internet",
        Internet::ThroughExit => {}
    }
    amounts.extend(
        offer
            .labels
            .iter()
            .map(|(key, value)| format!(", {key}={value}")),
    );
    amounts.extend(offer.shares.iter().map(|share| format!(", {share}")));
    amounts
}
