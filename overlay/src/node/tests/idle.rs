//! An idle node rarely wakes and rarely sends.

use super::lab::Lab;
use std::time::Duration;

const TEN_MINUTES: Duration = Duration::from_secs(600);

#[test]
fn an_idle_node_seldom_wakes_and_seldom_sends() {
    let mut lab = Lab::with(&["b", "c", "d", "e"]);
    lab.run(TEN_MINUTES);
    lab.sent.clear();
    let before = lab.machines[0].wake_ups;
    lab.run(TEN_MINUTES);
    let wake_ups = lab.machines[0].wake_ups - before;
    let a = lab.machines[0].remote;
    let sent: usize = lab
        .sent
        .iter()
        .filter(|f| f.from == a)
        .map(|f| f.bytes.len())
        .sum();
    // A traffic check for each of four peers every 1.5 s, a probe every 25 s, the review every 5 s,
    // five rekeys, and a link check every 30 s.
    assert!(wake_ups < 4 * (400 + 24 + 10) + 120 + 20 + 20, "{wake_ups}");
    // Rekeys cause most of the traffic: an initiation has 1232 bytes, and is repeated with a
    // cookie.
    assert!(
        sent < 4 * 12 * 600,
        "{sent} bytes in ten minutes to four peers"
    );
    assert!((1..5).all(|peer| lab.connected(0, peer)));
}

#[test]
fn initiations_to_offline_peers_back_off() {
    let mut lab = Lab::with(&["b", "c"]);
    lab.machines[1].is_up = false;
    lab.machines[2].is_up = false;
    lab.run(TEN_MINUTES);
    lab.sent.clear();
    let before = lab.machines[0].wake_ups;
    lab.run(TEN_MINUTES);
    // Every fourth attempt also uses the permanent secret.
    assert!(lab.sent.len() <= 2 * 25, "{} initiations", lab.sent.len());
    assert!(
        lab.machines[0].wake_ups - before <= 2 * 20 + 120,
        "{}",
        lab.machines[0].wake_ups - before
    );
}

#[test]
fn a_founder_without_peers_wakes_only_to_check_credentials() {
    let mut lab = Lab::new();
    lab.run(TEN_MINUTES);
    assert!(lab.sent.is_empty());
    assert!(
        lab.machines[0].wake_ups <= 123,
        "{}",
        lab.machines[0].wake_ups
    );
}
