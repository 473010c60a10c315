use super::*;

fn start() -> Instant {
    #[expect(clippy::disallowed_methods, reason = "virtual time counts from any instant")]
    Instant::now()
}

fn limiter(block: BlockSize) -> PrefixLimiter {
    PrefixLimiter::new(PrefixLimits { block, per_block: 10, total: 100, counters: 1024 }, [7; 32])
}

fn taken(limiter: &mut PrefixLimiter, address: &str, times: usize, now: Instant) -> usize {
    (0..times).filter(|_| limiter.take(address.parse().unwrap(), now)).count()
}

#[test]
fn a_window_does_not_count_what_it_rejects() {
    let now = start();
    let mut window = Window::default();
    assert_eq!([7, 4, 3, 1].map(|amount| window.take(amount, 10, now)), [true, false, true, false]);
    assert!(!window.take(1, 10, now + SECOND / 2));
    assert!(window.take(10, 10, now + SECOND));
}

#[test]
fn addresses_of_one_block_share_its_budget_until_the_next_second() {
    for (block, one, neighbour) in [
        (BlockSize::SITE, "192.0.2.1", "192.0.2.254"),
        (BlockSize::SITE, "2001:db8::1", "2001:db8:0:ff::2"),
        (BlockSize::SITE, "192.0.2.1", "::ffff:192.0.2.9"),
        (BlockSize::HOST, "2001:db8::1", "2001:db8::2"),
    ] {
        let now = start();
        let mut limiter = limiter(block);
        assert_eq!(taken(&mut limiter, one, 100, now), 10, "{one}");
        assert_eq!(taken(&mut limiter, neighbour, 100, now), 0, "{neighbour}");
        assert_eq!(taken(&mut limiter, neighbour, 100, now + SECOND - Duration::from_nanos(1)), 0);
        assert_eq!(taken(&mut limiter, neighbour, 100, now + SECOND), 10);
    }
}

#[test]
fn another_block_has_its_own_budget() {
    for (block, one, other) in [
        (BlockSize::SITE, "192.0.2.1", "192.0.3.1"),
        (BlockSize::SITE, "2001:db8::1", "2001:db8:0:100::1"),
        (BlockSize::HOST, "192.0.2.1", "192.0.2.2"),
        (BlockSize::HOST, "2001:db8::1", "2001:db8:0:1::1"),
    ] {
        let now = start();
        let mut limiter = limiter(block);
        assert_eq!([one, other].map(|address| taken(&mut limiter, address, 100, now)), [10, 10], "{other}");
    }
}

#[test]
fn all_blocks_together_get_no_more_than_the_total() {
    let now = start();
    let mut limiter = limiter(BlockSize::SITE);
    let sum: usize = (0..=255).map(|n| taken(&mut limiter, &format!("198.51.{n}.1"), 10, now)).sum();
    assert_eq!(sum, 100);
    assert_eq!(taken(&mut limiter, "203.0.113.1", 1, now + SECOND / 2), 0);
    assert_eq!(taken(&mut limiter, "203.0.113.1", 1, now + SECOND), 1);
}

#[test]
fn a_shared_limiter_refills_when_it_is_renewed() {
    let limiter = limiter(BlockSize::HOST);
    let taken = || (0..1000).filter(|_| limiter.take_shared([192, 0, 2, 1].into())).count();
    assert_eq!([taken(), taken()], [10, 0]);
    limiter.renew();
    assert_eq!(taken(), 10);
}
