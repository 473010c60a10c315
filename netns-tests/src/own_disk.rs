//! A separate disk for a machine's state. It is small, so that tests can fill it, and mounted in a
//! private mount namespace.

use std::time::Duration;

use crate::{Done, Machine, Process};

/// The size of the disk. The state of a test node is some dozens of kB.
const SIZE: &str = "1m";
/// Mounts the disk at `$0` and an empty `/run`, and keeps running.
const SCRIPT: &str = r#"mkdir -p "$0" && mount -t tmpfs -o "size=$1,mode=700,nr_inodes=64" none "$0" && mount -t tmpfs none /run && echo mounted && exec sleep infinity"#;
/// Writes to `$0` until the disk is full.
const FILL: &str =
    r#"dd if=/dev/zero of="$0/filler" bs=4k status=none 2>&1 | grep -q 'No space left'"#;
/// Makes a backup with hard links of the files in `$0` that grow. They must then be replaced as a
/// whole, and cannot use the room in their last block.
const LINK: &str =
    r#"cd "$0"; for it in ledger records; do [ ! -e $it.state ] || ln $it.state filler-$it; done"#;
/// Timeout for commands.
const PATIENCE: Duration = Duration::from_secs(10);

/// The disk exists until this value is dropped. Programs that run under [`OwnDisk::wrap`] end with
/// the machine.
pub struct OwnDisk {
    keeper: Process,
    path: String,
}

impl OwnDisk {
    /// Mounts an empty disk at the machine's state directory.
    ///
    /// # Panics
    /// If it cannot be mounted.
    #[must_use]
    pub fn new(machine: &Machine) -> Self {
        let path = machine.state_dir().display().to_string();
        let keeper = machine.start(&[
            "unshare",
            "--mount",
            "--propagation=private",
            "sh",
            "-c",
            SCRIPT,
            &path,
            SIZE,
        ]);
        let is_mounted =
            keeper.wait_stdout(PATIENCE, |text| text.contains("mounted").then_some(()));
        assert!(
            is_mounted.is_some(),
            "cannot mount the disk: {}",
            keeper.stderr()
        );
        Self { keeper, path }
    }

    /// The command prefix that runs its arguments in the mount namespace of the disk.
    #[must_use]
    pub fn wrap(&self) -> [String; 5] {
        let pid = self.keeper.pid().to_string();
        ["nsenter", "--target", &pid, "--mount", "--"].map(str::to_owned)
    }

    /// Fills the disk, so that every write fails.
    pub fn fill(&self, machine: &Machine) {
        self.fill_blocks(machine);
        let _ = self.run(machine, &["sh", "-ec", LINK, &self.path]).ok();
    }

    /// Takes all free blocks. A file can still grow to the end of its last one.
    pub fn fill_blocks(&self, machine: &Machine) {
        let _ = self.run(machine, &["sh", "-c", FILL, &self.path]).ok();
    }

    /// Frees the space that [`OwnDisk::fill`] has used.
    pub fn make_room(&self, machine: &Machine) {
        let _ = self
            .run(machine, &["sh", "-c", r#"rm "$0"/filler*"#, &self.path])
            .ok();
    }

    /// Makes the disk read-only, as the kernel does after an I/O error.
    pub fn lock(&self, machine: &Machine) {
        // Use a bind mount, because files on the original mount are open for writing.
        let _ = self
            .run(machine, &["mount", "--bind", &self.path, &self.path])
            .ok();
        let _ = self
            .run(machine, &["mount", "-o", "remount,bind,ro", &self.path])
            .ok();
    }

    /// Makes the disk writable again.
    pub fn unlock(&self, machine: &Machine) {
        let _ = self.run(machine, &["umount", &self.path]).ok();
    }

    /// Runs a command in the mount namespace of the disk.
    #[must_use]
    pub fn run(&self, machine: &Machine, words: &[&str]) -> Done {
        let wrap = self.wrap();
        machine
            .start(&[&wrap.each_ref().map(String::as_str)[..], words].concat())
            .done(PATIENCE)
    }
}
