use super::*;

fn limiter(block: BlockSize) -> PrefixLimiter {
    PrefixLimiter::new(
        PrefixLimits {
            block,
            per_block: 10,
            total: 100,
            counters: 1024,
        },
        [7; 32],
    )
}

fn taken(limiter: &mut PrefixLimiter, address: &str, times: usize, now: Instant) -> usize {
    (0..times)
        .filter(|_| limiter.take(address.parse().unwrap(), now))
        .count()
}

#[test]
fn a_window_does_not_count_what_it_rejects() {
    let now = start();
    let mut window = Window::default();
    assert_eq!(
        [7, 4, 3, 1].map(|amount| window.take(amount, 10, now)),
        [true, false, true, false]
    );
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
        assert_eq!(
            taken(
                &mut limiter,
                neighbour,
                100,
                now + SECOND - Duration::from_nanos(1)
            ),
            0
        );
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
        assert_eq!(
            [one, other].map(|address| taken(&mut limiter, address, 100, now)),
            [10, 10],
            "{other}"
        );
    }
}

#[test]
fn all_blocks_together_get_no_more_than_the_total() {
    let now = start();
    let mut limiter = limiter(BlockSize::SITE);
    let sum: usize = (0..=255)
        .map(|n| taken(&mut limiter, &format!("198.51.{n}.1"), 10, now))
        .sum();
    assert_eq!(sum, 100);
    assert_eq!(taken(&mut limiter, "203.0.113.1", 1, now + SECOND / 2), 0);
    assert_eq!(taken(&mut limiter, "203.0.113.1", 1, now + SECOND), 1);
}

#[test]
fn a_shared_limiter_refills_when_it_is_renewed() {
    let limiter = limiter(BlockSize::HOST);
    let taken = || {
        (0..1000)
            .filter(|_| limiter.take_shared([192, 0, 2, 1].into()))
            .count()
    };
    assert_eq!([taken(), taken()], [10, 0]);
    limiter.renew();
    assert_eq!(taken(), 10);
}

fn start() -> Instant {
    #[expect(
        clippy::disallowed_methods,
        reason = "virtual time counts from any instant"
    )]
    Instant::now()
}

#[test]
fn allows_the_burst_and_then_the_rate() {
    let rate = Rate::every(SECOND / 4, 10);
    let now = start();
    let mut bucket = TokenBucket::default();
    let mut taken = |now| (0..100).filter(|_| bucket.take(rate, 1, now)).count();
    assert_eq!(
        [now, now + SECOND, now + 3600 * SECOND].map(&mut taken),
        [10, 4, 10]
    );
}

#[test]
fn an_overdraft_is_paid_off_first() {
    let rate = Rate::per_second(1000, 2000);
    let now = start();
    let mut bucket = TokenBucket::default();
    assert!(!bucket.take(rate, 2001, now) && bucket.is_full(now));
    bucket.charge(rate, 3000, now);
    assert!(!bucket.has(rate, 0, now));
    assert!(bucket.has(rate, 0, now + SECOND) && !bucket.has(rate, 1, now + SECOND));
    assert!(bucket.is_full(now + 3 * SECOND));
}

#[test]
fn each_key_has_its_own_maximum() {
    let quota = Quota::new(2);
    let first = quota.acquire("a").unwrap();
    let _second = quota.acquire("a").unwrap();
    assert!(quota.acquire("a").is_none() && quota.acquire("b").is_some());
    drop(first);
    assert!(quota.acquire("a").is_some());
}

#[test]
fn the_total_limits_all_keys_together() {
    let quota = Quota::with_total(2, 3);
    let mut held: Vec<_> = ["a", "a", "a", "b", "c"]
        .iter()
        .filter_map(|key| quota.acquire(*key))
        .collect();
    assert_eq!(
        (quota.taken(), quota.taken_by(&"a"), quota.taken_by(&"c")),
        (3, 2, 0)
    );
    held.pop();
    assert!(quota.acquire("c").is_some());
}

#[test]
fn keys_without_permits_are_forgotten() {
    let quota = Quota::new(1);
    let _held = quota.acquire(0).unwrap();
    for key in 1..1000 {
        drop(quota.acquire(key).unwrap());
        assert!(quota.keys.borrow().len() <= 3);
    }
    assert!(quota.acquire(0).is_none());
}
