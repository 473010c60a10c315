//! Checks the connection to the DHT, through which members find each other after all their addresses have changed.

use super::{Inputs, Outcome};

pub(super) fn check(around: &Inputs) -> Outcome {
    match around.answers() {
        Ok(answers) => judge(answers.netcheck.dht.as_ref()),
        Err(outcome) => outcome,
    }
}

fn judge(dht: Option<&api::Dht>) -> Outcome {
    let Some(dht) = dht else { return Outcome::skipped("the daemon does not report the state of the DHT") };
    if !dht.enabled {
        return Outcome::ok("disabled in the configuration");
    }
    if !dht.bootstrapped || dht.nodes == 0 {
        return Outcome::warning(
            "the DHT does not answer, so members cannot find each other if all their addresses change",
            "allow outgoing UDP to all ports; if the network forbids this, set `[dht] bootstrap` to a node of your own",
        );
    }
    Outcome::ok(format!("answers, {} nodes known", dht.nodes))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_disabled_dht_passes_and_an_unreachable_one_warns() {
        let dht =
            |enabled, bootstrapped, nodes| api::Dht { enabled, bootstrapped, nodes, last_published_s: None };
        assert_eq!(judge(Some(&dht(true, true, 120))).word(), "ok");
        assert_eq!(judge(Some(&dht(false, false, 0))).word(), "ok");
        assert_eq!(judge(Some(&dht(true, false, 3))).word(), "warning");
        assert_eq!(judge(Some(&dht(true, true, 0))).word(), "warning");
        assert_eq!(judge(None).word(), "skipped");
    }
}
