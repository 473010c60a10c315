//! Lets a router or an exit forward on a Docker host.
//!
//! Docker sets the policy of the chain `FORWARD` of iptables to `DROP`, and no rule in another table
//! can overrule that. So we append two rules for the mesh interface, and keep them last: all rules
//! of Docker and of the owner decide first. They accept only what our own table has marked, so they
//! open nothing else, even if they outlast the node.
//!
//! This is the only change that we make to the rules of another program.

use super::ForwardingPlan;
use crate::mark::MARK;
use crate::subprocess;

/// The programs for both address families.
const PROGRAMS: [&str; 2] = ["iptables", "ip6tables"];
const CHAIN: &str = "FORWARD";
/// Tells the owner where a rule comes from.
const COMMENT: &str = "hopmesh";
/// These lines of `iptables -S FORWARD` show that Docker drops what its rules do not accept.
const DOCKER_LINES: [&str; 2] = ["-P FORWARD DROP", "-A FORWARD -j DOCKER-USER"];

/// Whether Docker may be in the way of a plan.
pub(super) fn may_block(plan: &ForwardingPlan) -> bool {
    let has_containers = plan.bridges.iter().any(|it| !it.containers.is_empty());
    has_containers && !plan.served.is_empty()
}

/// Adds the rules for an interface where Docker makes them necessary. A failure shows in the
/// inspection of the firewall, with the commands for the owner.
pub(super) async fn open(interface: &str) {
    for program in PROGRAMS {
        let listing = iptables(program, &["-S", CHAIN]).await.unwrap_or_default();
        let is_listed = |wanted: &&str| listing.lines().any(|line| line == *wanted);
        if !DOCKER_LINES.iter().all(is_listed) {
            continue;
        }

        for side in ["-i", "-o"] {
            if let Err(error) = keep_last(program, &listing, side, interface).await {
                tracing::debug!(%error, "cannot let the mesh pass Docker's policy");
            }
        }
    }
}

async fn keep_last(
    program: &str,
    listing: &str,
    side: &str,
    interface: &str,
) -> Result<(), String> {
    let is_of_hopmesh = |line: &str| line.contains(&format!("--comment {COMMENT} "));
    let is_ours =
        |line: &str| is_of_hopmesh(line) && line.contains(&format!("{side} {interface} "));
    let mut at_end = listing.lines().rev().take_while(|line| is_of_hopmesh(line));
    if at_end.any(is_ours) {
        return Ok(());
    }

    change(program, "-A", side, interface).await?;
    if listing.lines().any(is_ours) {
        // This deletes the first of the two.
        change(program, "-D", side, interface).await?;
    }
    Ok(())
}

/// Removes the rules for an interface, if there are any.
pub(super) async fn close(interface: &str) {
    for program in PROGRAMS {
        for side in ["-i", "-o"] {
            let _may_be_absent = change(program, "-D", side, interface).await;
        }
    }
}

async fn change(program: &str, action: &str, side: &str, interface: &str) -> Result<(), String> {
    let mark = format!("{MARK:#x}");
    let rule: [&[&str]; 4] = [
        &[action, CHAIN, side, interface],
        &["-m", "mark", "--mark", &mark],
        &["-m", "comment", "--comment", COMMENT],
        &["-j", "ACCEPT"],
    ];
    iptables(program, &rule.concat()).await.map(drop)
}

async fn iptables(program: &str, arguments: &[&str]) -> Result<String, String> {
    subprocess::exchange(program, &[&["--wait"], arguments].concat(), "").await
}
