//! Many more seeds than every run can afford.

#[test]
#[ignore = "3,000 histories take two minutes"]
fn three_thousand_random_histories_keep_the_invariants() {
    (0..3000).for_each(super::histories::check);
}

#[test]
#[ignore = "1,000 exchanges take two minutes"]
fn a_thousand_lossy_exchanges_converge() {
    (0..1000).for_each(super::exchange::check);
}
