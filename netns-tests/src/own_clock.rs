//! A separate wall clock for the programs on a machine, with libfaketime. The monotonic clock and
//! file timestamps remain correct.

use std::fs;
use std::path::PathBuf;

use crate::Machine;

/// The path of Debian's library for multithreaded programs.
const LIBRARY: &str = "faketime/libfaketimeMT.so.1";

/// A clock for the programs that run under [`OwnClock::wrap`].
pub struct OwnClock(PathBuf);

impl OwnClock {
    /// Creates a clock that shows the correct time.
    #[must_use]
    pub fn new(machine: &Machine) -> Self {
        let clock = Self(machine.folder().join("clock"));
        clock.set("+0");
        clock
    }

    /// Sets the offset to the correct time, such as `+1h` or `-50y`. Running programs see the
    /// change immediately.
    ///
    /// # Panics
    /// If the file cannot be written.
    pub fn set(&self, offset: &str) {
        let new = self.0.with_extension("new");
        fs::write(&new, format!("{offset}\n")).expect("the test's folder must be writable");
        // Readers must never see an incomplete file.
        fs::rename(&new, &self.0).expect("the test's folder must be writable");
    }

    /// The command prefix that runs its arguments with this clock.
    ///
    /// # Panics
    /// If the package `faketime` is not installed.
    #[must_use]
    pub fn wrap(&self) -> [String; 7] {
        let found = fs::read_dir("/usr/lib")
            .expect("every machine has one")
            .filter_map(Result::ok);
        let library = found
            .map(|entry| entry.path().join(LIBRARY))
            .find(|path| path.is_file());
        let library = library.expect("install `faketime`, as `cargo xtask test netns` does");
        [
            "env".to_owned(),
            format!("LD_PRELOAD={}", library.display()),
            format!("FAKETIME_TIMESTAMP_FILE={}", self.0.display()),
            "FAKETIME_NO_CACHE=1".to_owned(),
            "FAKETIME_DONT_FAKE_MONOTONIC=1".to_owned(),
            // The name of the same option in older versions.
            "DONT_FAKE_MONOTONIC=1".to_owned(),
            "NO_FAKE_STAT=1".to_owned(),
        ]
    }
}
