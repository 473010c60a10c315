//! Which members become lighthouses, and which stay so.

use super::*;

#[test]
fn new_lighthouses_replace_those_that_have_crashed_together() {
    let mut world = network(2);
    // This leaf crashes with its lighthouses, so no peer reports it as gone.
    let (asker, leaf) = strangers(&world);
    for machine in lighthouses(&world).into_iter().chain([ADMIN, leaf]) {
        world.kill(machine);
    }
    // An idle path is lost after a minute.
    run(&mut world, 3 * MINUTE);

    let lighthouses = lighthouses(&world);
    assert!(lighthouses.len() >= 3, "{lighthouses:?}");
    assert_eq!(
        leaves(&world).len() + lighthouses.len(),
        running(&world).len()
    );
    assert_connected(&mut world);
    assert_eq!(online_at(&mut world, asker), running(&world));
}
