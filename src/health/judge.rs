//! Turns check results into a verdict.

use super::limits::FAILURES_MAX;

/// The check history of one instance.
#[derive(Debug, Default)]
pub(super) struct CheckHistory {
    was_healthy: bool,
    failures: u32,
}

impl CheckHistory {
    /// Whether the instance is healthy after this result. The first check decides alone, so that a
    /// name never resolves to a service that was not running when it was published. After that,
    /// [`FAILURES_MAX`] failures in a row are needed.
    pub(super) fn judge(&mut self, passed: bool) -> bool {
        if passed {
            *self = Self {
                was_healthy: true,
                failures: 0,
            };
            return true;
        }
        self.failures = self.failures.saturating_add(1);
        if self.failures >= FAILURES_MAX {
            self.was_healthy = false;
        }
        self.was_healthy
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn verdicts(results: &[bool]) -> Vec<bool> {
        let mut judge = CheckHistory::default();
        results.iter().map(|passed| judge.judge(*passed)).collect()
    }

    #[test]
    fn the_first_check_decides_alone() {
        assert_eq!(verdicts(&[false]), [false]);
        assert_eq!(verdicts(&[true]), [true]);
    }

    #[test]
    fn two_consecutive_failures_mean_unhealthy_and_one_success_healthy() {
        assert_eq!(verdicts(&[true, false, true, false, true]), [true; 5]);
        assert_eq!(
            verdicts(&[true, false, false, false, true]),
            [true, true, false, false, true]
        );
        assert_eq!(
            verdicts(&[false, true, false, false]),
            [false, true, true, false]
        );
    }
}
