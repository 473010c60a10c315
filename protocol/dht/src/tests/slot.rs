//! Slots, which several hosts poll and write.

use std::net::SocketAddrV4;
use std::time::Duration;

use super::key;
use super::light::light_host;
use super::network::Network;
use crate::limits::ITEM_LIFE;
use crate::slot::Slot;
use crate::{Event, Operation};

const INTERVAL: Duration = Duration::from_secs(3);
/// Enough for a lookup, a write and a round of polls.
const PATIENCE: Duration = Duration::from_secs(40);

type Listener = (SocketAddrV4, Operation);

fn listen(network: &mut Network) -> Listener {
    let host = light_host(network);
    let slot = Slot::new(key(1), INTERVAL, network.now);
    (host, network.client(host).start(slot))
}

/// Writes a value, and returns the hosts that read it.
fn write(network: &mut Network, by: Listener, value: u8, sequence: i64) -> Vec<SocketAddrV4> {
    let (now, (host, operation)) = (network.now, by);
    let slot: &mut Slot = network.client(host).task_mut(operation).unwrap();
    slot.write(vec![value], sequence, 7, now);

    let events = std::iter::from_fn(|| network.next_event(now + PATIENCE));
    let is_value = |event: &Event| matches!(event, Event::Item(item) if item.value == [value]);
    let readers = events.filter(|(_, event)| is_value(event));
    readers.map(|(host, _)| host).collect()
}

#[test]
fn each_value_reaches_the_other_host_once_whatever_its_clock_shows() {
    let mut network = Network::new(12, 1000, 0);
    network.kill(30);
    let [a, b] = [listen(&mut network), listen(&mut network)];

    assert_eq!(write(&mut network, a, 1, 5000), [b.0]);
    assert_eq!(write(&mut network, b, 2, 10), [a.0]);
    assert_eq!(write(&mut network, a, 3, 5000), [b.0]);
}

#[test]
fn an_old_listener_soon_recovers_from_a_minute_of_heavy_loss() {
    const MINUTE: Duration = Duration::from_secs(60);
    for seed in 0..10 {
        let mut network = Network::new(seed, 200, 0);
        let listener = listen(&mut network);
        network.run_for(180 * MINUTE);
        network.loss_percent = 90;
        network.run_for(MINUTE);
        network.loss_percent = 2;
        network.run_for(MINUTE);

        let caller = listen(&mut network);
        assert_eq!(write(&mut network, caller, 1, 1), [listener.0], "{seed}");
    }
}

#[test]
fn the_sequence_of_a_fast_clock_ends_with_its_item() {
    let mut network = Network::new(13, 200, 0);
    let [listener, fast] = [listen(&mut network), listen(&mut network)];
    assert_eq!(write(&mut network, fast, 1, 1_000_000), [listener.0]);
    network.client(fast.0).cancel(fast.1);

    network.run_for(ITEM_LIFE.saturating_sub(PATIENCE));
    network.delete_items();
    network.run_for(PATIENCE);
    let later = listen(&mut network);
    assert_eq!(write(&mut network, later, 2, 10_000), [listener.0]);
}
