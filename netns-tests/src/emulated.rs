//! A whole computer in QEMU, with its own kernel and an ext4 disk. Unlike a namespace, it can lose
//! power and be suspended. It uses software emulation, so it runs everywhere, and slowly.

use std::fs;
use std::io::{BufRead, BufReader, Write};
use std::net::Ipv4Addr;
use std::os::unix::net::{UnixListener, UnixStream};
use std::path::PathBuf;
use std::process::Command;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use rustix::process::Signal;
use serde_json::Value;

use crate::binary::programs;
use crate::cache::{once, run};
use crate::debian::debian;
use crate::{Done, Machine, Process, Up, wait_for};

/// Timeout for a boot or a command.
pub const EMULATED_DEADLINE: Duration = Duration::from_secs(300);
const UNPACK: &str = include_str!("emulator.sh");
const UNPACK_PACKAGES: &str = include_str!("../../xtask/src/setup/unpack.sh");
/// Adds the programs `$@` and their libraries to the guest's files in the tree `$0`, and creates an
/// empty disk.
const PREPARE: &str = r#"cp -a "$0/guest" guest
for program; do
    program=$(command -v "$program")
    strip -o "guest/bin/${program##*/}" "$program" || cp "$program" guest/bin
    for library in $(ldd "$program" | grep -o '/[^ ]*'); do install -D "$library" "guest$library"; done
done
install -D /dev/stdin guest/etc/hopmesh/home.toml <<END
[dns]
host = 'off'
[dht]
enabled = false
END
(cd guest && find . | busybox cpio -o -H newc >../initrd)
truncate -s 32M disk
mkfs.ext4 -q -b 4096 disk"#;
/// Replaces the disk with the layers `$0` of a Debian tree and the package `$1`. A unit takes over
/// the shell.
const DEBIAN: &str = r#"mkdir -p root upper work
mount -t overlay -o "lowerdir=$0,upperdir=upper,workdir=work" root root ||
    echo "$0" | tr : '\n' | tac | xargs -I{} cp --archive {}/. root
dpkg-deb --fsys-tarfile "$1" | tar --extract --keep-directory-symlink --directory root
cp --archive guest/lib/modules root/usr/lib
{ echo 'busybox modprobe overlay'; sed -n '/^exec <>/,$p' guest/init | grep -v ^mount; } >root/shell
printf '[Unit]\nAfter=dbus.service\n[Service]\nPassEnvironment=shell\nExecStart=sh /shell\n' >root/etc/systemd/system/shell.service
ln -s ../shell.service root/etc/systemd/system/multi-user.target.wants
ln -s /dev/null root/etc/systemd/system/serial-getty@.service
echo 0123456789abcdef0123456789abcdef >root/etc/machine-id
truncate -s 2G disk
mkfs.ext4 -Fq -d root disk"#;
/// Runs QEMU from the tree `$0`, with the program and options `$1`, and the kernel's arguments
/// `$2`.
const QEMU: &str = r#"export LD_LIBRARY_PATH="$0/host/usr/lib/x86_64-linux-gnu:$0/host/lib/x86_64-linux-gnu"
export QEMU_MODULE_DIR="$0/host/usr/lib/x86_64-linux-gnu/qemu"
exec "$0"/host/usr/bin/$1 -L "$0/host/usr/share/qemu" -L "$0/host/usr/share/seabios" \
    -accel tcg -m 512 -nodefaults -display none -no-reboot -chardev socket,id=shell,path=shell \
    -kernel "$0/kernel" -initrd initrd -drive file=disk,format=raw,if=virtio \
    -netdev tap,id=lan,ifname=tap0,script=no,downscript=no -device virtio-net-pci,netdev=lan,romfile= \
    -append "quiet panic=-1 mitigations=off cryptomgr.notests no_timer_check $2""#;
/// `hopmesh` in the guest, with its state on the disk.
const HOPMESH: &str = "hopmesh --state-dir /disk/state --json";
/// The guest's shell prints this and a number after each command.
const EXIT_CODE: &str = "exit code ";

/// A kind of computer. Its first serial port is the console, and its second a shell.
struct Model {
    /// QEMU's Debian package, the guest's Debian architecture, and the package of its kernel.
    packages: [&'static str; 3],
    /// QEMU's program and options.
    qemu: &'static str,
    /// The names of the serial ports, as arguments for the kernel.
    ports: &'static str,
}

const PC: Model = Model {
    packages: ["qemu-system-x86", "amd64", "linux-image-cloud-amd64"],
    qemu: "qemu-system-x86_64 -cpu qemu64,+rdrand -serial stdio -serial chardev:shell",
    ports: "console=ttyS0 shell=ttyS1",
};
const ARM: Model = Model {
    packages: ["qemu-system-arm", "arm64", "linux-image-cloud-arm64"],
    qemu: "qemu-system-aarch64 -machine virt -cpu cortex-a53 -serial stdio -device \
        pci-serial,chardev=shell",
    ports: "console=ttyAMA0 shell=ttyS0",
};

/// A computer that takes over the cable and the IPv4 address of a machine. Its disk outlasts each
/// [`Running`].
pub struct Emulated {
    machine: Machine,
    model: &'static Model,
    tree: PathBuf,
    address: Ipv4Addr,
    listener: UnixListener,
}

impl Emulated {
    /// Prepares a computer with BusyBox, `hopmesh`, `hopmeshd` and `wg`, and an empty disk at
    /// `/disk`.
    ///
    /// # Panics
    /// If QEMU or the kernel cannot be downloaded.
    #[must_use]
    pub fn new(machine: Machine) -> Self {
        Self::with(&PC, machine, &[programs(), vec!["wg".into()]].concat())
    }

    /// Like [`Emulated::new`], with a 64-bit ARM processor and these static programs.
    #[must_use]
    pub fn arm(machine: Machine, programs: &[PathBuf]) -> Self {
        Self::with(&ARM, machine, programs)
    }

    /// Like [`Emulated::new`], with Debian, a [layer](crate::debian::layer) and one of our packages
    /// on the disk. `exec switch_root /disk /sbin/init` boots it.
    ///
    /// # Panics
    /// Also if the disk cannot be written.
    #[must_use]
    pub fn debian(machine: Machine, layer: PathBuf, package: &str) -> Self {
        let computer = Self::with(&PC, machine, &[]);
        let layers = std::env::join_paths([layer, debian()]).expect("the paths have no colon");
        let mut install = Command::new("unshare");
        install
            .args(["--mount", "sh", "-ec", DEBIAN])
            .arg(layers)
            .arg(crate::package::build(package));
        run(install.current_dir(computer.machine.folder()))
            .expect("cannot write Debian to the disk");
        computer
    }

    fn with(model: &'static Model, machine: Machine, programs: &[PathBuf]) -> Self {
        let tree = once(model.packages[0], UNPACK, |tree| {
            fs::create_dir(tree)?;
            run(Command::new("sh")
                .args(["-ec", UNPACK, UNPACK_PACKAGES])
                .args(model.packages)
                .current_dir(tree))
        });
        let tree = tree.unwrap_or_else(|why| panic!("{why}"));
        let mut prepare = Command::new("sh");
        prepare
            .args(["-ec", PREPARE])
            .arg(&tree)
            .args(programs)
            .current_dir(machine.folder());
        run(&mut prepare).expect("cannot prepare the guest's files");
        let address = machine.underlay4().expect("the machine has IPv4");
        machine.ip("address flush dev eth0\ntuntap add tap0 mode tap\nlink add br0 up type bridge");
        machine.ip("link set eth0 master br0\nlink set tap0 up master br0");
        let listener = UnixListener::bind(machine.folder().join("shell"))
            .expect("the test's folder must be writable");
        listener
            .set_nonblocking(true)
            .expect("the socket must accept the option");
        Self {
            machine,
            model,
            tree,
            address,
            listener,
        }
    }

    /// Switches the computer on, and waits for its shell.
    ///
    /// # Panics
    /// If it does not boot.
    #[must_use]
    pub fn boot(&self) -> Running {
        let folder = self.machine.folder().display().to_string();
        let tree = self.tree.display().to_string();
        let kernel = format!("{} address={}/24", self.model.ports, self.address);
        let qemu = self.machine.start(&[
            "env",
            "-C",
            &folder,
            "sh",
            "-c",
            QEMU,
            &tree,
            self.model.qemu,
            &kernel,
        ]);
        let accepted = wait_for(EMULATED_DEADLINE, || self.listener.accept().ok());
        let (stream, _) =
            accepted.unwrap_or_else(|| panic!("QEMU does not start: {}", qemu.stderr()));
        stream
            .set_read_timeout(Some(EMULATED_DEADLINE))
            .expect("the socket must accept the option");
        let shell = BufReader::new(stream);
        let running = Running {
            qemu: qemu.into(),
            shell: shell.into(),
        };
        let _ = running
            .read_result("mounting the disk")
            .unwrap_or_else(|| running.fail("the boot"))
            .ok();
        running
    }

    /// The file that contains the disk.
    #[must_use]
    pub fn disk(&self) -> PathBuf {
        self.machine.folder().join("disk")
    }
}

/// A computer that is switched on. Dropping it cuts the power: the disk keeps only what the kernel
/// has written to it.
pub struct Running {
    qemu: Mutex<Process>,
    shell: Mutex<BufReader<UnixStream>>,
}

impl Running {
    /// Runs one line in the shell. Its `stdout` includes standard error. Returns `None` if the
    /// power was cut first.
    #[must_use]
    pub fn try_shell(&self, line: &str) -> Option<Done> {
        writeln!(self.shell.lock().ok()?.get_ref(), "{line}").ok()?;
        self.read_result(line)
    }

    /// Runs one line in the shell, and returns its output.
    ///
    /// # Panics
    /// If it fails.
    pub fn shell(&self, line: &str) -> String {
        self.try_shell(line).unwrap_or_else(|| self.fail(line)).ok()
    }

    /// Runs a command of `hopmesh`, and returns its JSON. Returns `None` if the power was cut
    /// first.
    ///
    /// # Panics
    /// If it fails.
    #[must_use]
    pub fn try_json(&self, arguments: &str) -> Option<Value> {
        let text = self.try_shell(&format!("{HOPMESH} {arguments}"))?.ok();
        Some(
            serde_json::from_str(&text)
                .unwrap_or_else(|error| panic!("{arguments}: {error}\n{text}")),
        )
    }

    /// Like [`Running::try_json`].
    ///
    /// # Panics
    /// Also if the computer does not answer.
    pub fn json(&self, arguments: &str) -> Value {
        self.try_json(arguments)
            .unwrap_or_else(|| self.fail(arguments))
    }

    /// Runs `up` or `join`, and waits until the node is up. Its log is in `/tmp/log`.
    ///
    /// # Panics
    /// If the node ends instead.
    pub fn run_node(&self, arguments: &str) -> Up {
        self.shell("rm -f /tmp/out; mkfifo /tmp/out");
        let start = format!("{HOPMESH} {arguments} >/tmp/out 2>/tmp/log & exec 3</tmp/out");
        let text = self.shell(&format!(
            "{start}; grep -m 1 '\"listen\"' <&3 || cat /tmp/log"
        ));
        Up::parse(&text).unwrap_or_else(|| panic!("the node does not start: {text}"))
    }

    /// Cuts the power. Another thread may be waiting for a command.
    pub fn cut_power(&self) {
        self.qemu().signal(Signal::KILL);
    }

    /// Whether the computer is still running.
    #[must_use]
    pub fn has_power(&self) -> bool {
        self.qemu().runs()
    }

    fn qemu(&self) -> MutexGuard<'_, Process> {
        self.qemu.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn read_result(&self, what: &str) -> Option<Done> {
        let mut shell = self.shell.lock().ok()?;
        let mut text = String::new();
        while shell.read_line(&mut text).ok()? > 0 {
            if let Some((stdout, code)) = text.strip_suffix('\n')?.rsplit_once(EXIT_CODE) {
                let code = code.parse().ok();
                return Some(Done {
                    what: what.to_owned(),
                    code,
                    stdout: stdout.to_owned(),
                    stderr: String::new(),
                });
            }
        }
        None
    }

    fn fail(&self, what: &str) -> ! {
        let qemu = self.qemu();
        panic!("{what} does not end\n{}\n{}", qemu.stdout(), qemu.stderr())
    }
}
