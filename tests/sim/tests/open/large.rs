//! The model of a large open network.

use super::HOUR;
use sim::large_network::OpenNetwork;
use std::net::Ipv4Addr;

/// Grows a network within an hour, and replaces its members every four hours on average, during a
/// flood from one /16.
fn stays_connected_and_quiet(size: usize, admins: u32, hours: usize, bytes_per_second_max: u64) {
    let limit = 4 * size as u32;
    let stay = 4 * HOUR;
    let mut network = OpenNetwork::new(admins, limit, 1);
    (1..=60).for_each(|minute| network.step(size * minute / 60, stay));
    println!("growth: {:?}", network.take_tally());
    for hour in 1..=hours {
        let mut flooded = 0;
        for _ in 0..60 {
            flooded += (0..=255)
                .map(|third| network.flood(Ipv4Addr::new(203, 0, third, 1)))
                .sum::<usize>();
            network.step(size, stay);
        }
        let tally = network.take_tally();
        let rate = tally.bytes / tally.member_s;
        let places = network.places_taken();
        let listed = network.listed.alive();
        println!("hour {hour}: {rate} B/s per member, {places} places, {listed} listed, {tally:?}");
        assert!(flooded <= limit as usize / 8, "{flooded}");
        // One in 65,536 joiners comes from the flooded prefix.
        assert!(tally.refusals * 2000 <= tally.joins && tally.leaves > size as u64 / 5);
        assert!(tally.cut_off_s * 10_000 < tally.member_s);
        assert!(rate < bytes_per_second_max);
        let record = network.listed.publish();
        network.listed.run(HOUR / 360);
        let reached = network.reached(record);
        println!("        a record reaches {reached} in 10 s");
        assert!(reached * 1000 >= size * 999);
    }
    // Once members stop leaving, none is left out.
    (0..3).for_each(|_| network.step(size, u32::MAX * HOUR));
    network.listed.run(HOUR / 60);
    assert_eq!(network.listed.largest_component(), network.listed.alive());
    let record = network.listed.publish();
    network.listed.run(HOUR / 360);
    assert_eq!(network.reached(record), size);
}

#[test]
fn five_thousand_members_stay_connected_and_quiet_under_churn() {
    stays_connected_and_quiet(5000, 2, 8, 200);
}

mod long {
    #[test]
    #[ignore = "slow: `cargo xtask test long-sim` runs it"]
    fn a_hundred_thousand_members_stay_connected_and_quiet_under_churn() {
        super::stays_connected_and_quiet(100_000, 8, 12, 1500);
    }
}
