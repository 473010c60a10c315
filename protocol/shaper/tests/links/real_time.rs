//! Calls and videos never do worse than without shaping.

use crate::link::Conditions;
use crate::tcp::Tcp;
use crate::video::{Video, VideoFigures};
use crate::world::{Results, World};
use crate::{BAD, BLOATED, CABLE, LTE};
use shaper::Copying;

const DSL: Conditions = Conditions::new(20.0, 15.0, 60.0);
const POLICED: Conditions = Conditions {
    policer: Some((20.0, 100e3)),
    ..Conditions::new(500.0, 15.0, 20.0)
};

/// Where an upload runs beside the video.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Upload {
    None,
    Inside,
    Outside,
}

/// The figures of a video of this rate in Mbit/s, with shaping and without.
fn video(conditions: Conditions, rate: f64, upload: Upload) -> [VideoFigures; 2] {
    let mut shaped = World::new(&[conditions], 1);
    shaped.set_download(upload == Upload::Inside);
    shaped.tcp = (upload == Upload::Outside).then(Tcp::new);
    let mut bare = World::bare(&[conditions], 1);
    bare.tcp = (upload != Upload::None).then(Tcp::new);

    [shaped, bare].map(|mut world| {
        world.run(3.0);
        world.video = Some(Video::new(rate, 30.0));
        world.run(20.0).video
    })
}

/// A call of 100 kbit/s for a minute.
fn call(mut world: World) -> Results {
    world.video = Some(Video::new(0.1, 50.0));
    world.run(60.0)
}

fn idle(conditions: Conditions) -> World {
    let mut world = World::new(&[conditions], 1);
    world.set_download(false);
    world
}

#[test]
fn a_video_is_no_worse_than_without_shaping() {
    for (conditions, line) in [(DSL, 20.0), (BLOATED, 10.0), (LTE, 12.0), (POLICED, 20.0)] {
        for share in [0.05, 0.3, 0.75] {
            for upload in [Upload::None, Upload::Inside, Upload::Outside] {
                let [shaped, bare] = video(conditions, share * line, upload);
                // An upload outside breaks frames by chance, so only the delay can be compared.
                let is_whole =
                    shaped.broken_percent <= bare.broken_percent + 2.0 || upload == Upload::Outside;
                assert!(
                    is_whole && shaped.p95 <= bare.p95 * 1.05 + 10.0,
                    "{conditions:?}, {share}, {upload:?}: {shaped:?} against {bare:?}"
                );
            }
        }
    }
}

#[test]
fn a_policer_is_not_mistaken_for_random_loss_if_datagrams_are_held_up() {
    for hold_up in [1.0, 2.0, 3.0] {
        for rate in [5.0, 10.0] {
            let [shaped, _] = video(Conditions { hold_up, ..POLICED }, rate, Upload::Inside);
            assert!(shaped.broken_percent < 4.0, "{hold_up}, {rate}: {shaped:?}");
        }
    }
}

#[test]
fn a_repaired_upload_leaves_the_queue_of_a_lossy_link_empty_for_a_video() {
    let conditions = Conditions { loss: 1.0, ..DSL };
    for rate in [1.0, 6.0, 10.0] {
        let [shaped, bare] = video(conditions, rate, Upload::Inside);
        assert!(
            shaped.p95 <= bare.p95 + 10.0,
            "{rate}: {shaped:?} against {bare:?}"
        );
    }
}

#[test]
fn a_repaired_upload_leaves_room_for_a_video_when_a_lossy_link_slows_down() {
    for (loss, rate) in [(1.0, 0.6), (1.0, 3.6), (5.0, 0.6), (5.0, 3.6)] {
        let [shaped, bare] = video(Conditions { loss, ..LTE }, rate, Upload::Inside);
        assert!(
            shaped.p95 <= bare.p95 + 10.0,
            "{loss}, {rate}: {shaped:?} against {bare:?}"
        );
    }
}

#[test]
fn an_upload_beside_a_call_keeps_most_of_its_rate() {
    for conditions in [CABLE, BAD] {
        let figures = call(World::new(&[conditions], 1)).tunnels[0];
        assert!(
            figures.rate > 0.6 * conditions.rate,
            "{conditions:?}: {figures:?}"
        );
    }
}

#[test]
fn copies_hide_most_losses_from_a_call_and_from_pings() {
    for world in [idle(BAD), World::new(&[BAD], 1)] {
        let results = call(world);
        assert!(
            results.video.broken_percent <= 0.5
                && results.video.p95 < BAD.delay + 10.0
                && results.tunnels[0].ping_loss_percent < 1.0,
            "{results:?}"
        );
    }
}

#[test]
fn nothing_is_copied_on_a_clean_path() {
    let overflowing = World::new(&[Conditions::new(20.0, 15.0, 15.0)], 1);
    for world in [idle(CABLE), overflowing] {
        assert_eq!(call(world).tunnels[0].copies, 0);
    }
}

#[test]
fn copies_end_soon_after_the_losses() {
    let mut world = idle(BAD);
    world.video = Some(Video::new(0.1, 50.0));
    assert!(world.run(10.0).tunnels[0].copies > 500);
    world.set_conditions(0, Conditions { loss: 0.0, ..BAD });
    world.run(15.0);
    assert_eq!(world.run(5.0).tunnels[0].copies, 0);
}

#[test]
fn a_video_is_not_copied_but_the_pings_beside_it_are() {
    let mut world = idle(BAD);
    world.video = Some(Video::new(2.0, 30.0));
    world.run(5.0);
    let copies = world.run(10.0).tunnels[0].copies;
    assert!((190..=200).contains(&copies), "{copies}");
}

#[test]
fn copies_do_not_overload_a_link_that_barely_carries_the_call() {
    let conditions = Conditions {
        loss: 5.0,
        ..Conditions::new(0.25, 20.0, 2000.0)
    };
    let results = call(idle(conditions));
    assert!(results.video.p95 < 40.0, "{results:?}");
}

#[test]
fn copies_pause_at_a_policer_that_has_no_room_for_them() {
    let mut world = idle(Conditions {
        policer: Some((0.22, 10e3)),
        ..CABLE
    });
    world.set_copying(Copying::UnlessClean);
    let copies = call(world).tunnels[0].copies;
    assert!((1..500).contains(&copies), "{copies}");
}
