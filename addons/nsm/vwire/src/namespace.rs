//! A network namespace, known by its path so that the agent does not keep it alive, and the
//! programs that run in it.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{Read, Write};
use std::os::fd::{AsFd, AsRawFd};
use std::os::unix::fs::MetadataExt;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::rc::Rc;

use anyhow::{Context, Result, anyhow, bail, ensure};
use rustix::thread::{LinkNameSpaceType, move_into_link_name_space};

use crate::limits::NAMESPACE_POLL;
use crate::permanent;

const OWN: &str = "/proc/self/ns/net";

/// The options that select a namespace.
#[derive(Debug, clap::Args)]
pub(crate) struct Target {
    /// Network namespace: a name from `ip netns`, or a path
    #[arg(long, value_name = "NAME|PATH", group = "namespace")]
    netns: Option<PathBuf>,
    /// Use the network namespace of a running podman or docker container
    #[arg(long, value_name = "ID", group = "namespace")]
    container: Option<String>,
    /// Use this machine's own network: the other end then reaches all its addresses and ports,
    /// whatever the access policy says, and an endpoint chooses its routes
    #[arg(long, group = "namespace")]
    host: bool,
}

impl Target {
    /// Fails unless an option names the namespace. A permanent wire or offer of version 0.3 has none
    /// if it uses the machine's.
    pub(crate) fn require_named(&self) -> Result<()> {
        ensure!(
            self.host || self.name().is_some() || permanent::id_from_unit().is_some(),
            "name a namespace with --netns or --container. To open all addresses and ports of \
             this machine to the other end instead, add --host"
        );
        Ok(())
    }

    pub(crate) fn find(&self) -> Result<Namespace> {
        match (&self.netns, &self.container) {
            (Some(path), _) if path.components().count() > 1 => Namespace::at(path.clone()),
            (Some(name), _) => Namespace::at(Path::new("/run/netns").join(name)),
            (None, Some(id)) => {
                Namespace::at(format!("/proc/{}/ns/net", container_pid(id)?).into())
            }
            (None, None) => Namespace::at(OWN.into()),
        }
    }

    /// Checks that the options select the same namespace in a unit and after a reboot. Returns its
    /// name in `ip netns`.
    pub(crate) fn check_permanent(&self) -> Result<Option<&str>> {
        let namespace = self.find()?;
        if let Some(path) = &self.netns {
            // After a reboot, the same path in /proc belongs to another process.
            let name = path.to_str().filter(|name| !name.contains('/'));
            return name
                .map(Some)
                .context("with --permanent, give --netns a name from `ip netns list`");
        }
        ensure!(
            self.container.is_some() || namespace.inode == fs::metadata("/proc/1/ns/net")?.ino(),
            "with --permanent, name this namespace with --netns or --container"
        );
        Ok(None)
    }

    /// The name or path that the user has given.
    pub(crate) fn name(&self) -> Option<&str> {
        self.container
            .as_deref()
            .or_else(|| self.netns.as_ref()?.to_str())
    }
}

fn container_pid(id: &str) -> Result<u32> {
    for engine in ["podman", "docker"] {
        let output = Command::new(engine)
            .args([
                "container",
                "inspect",
                "--format",
                "{{.State.Pid}}",
                "--",
                id,
            ])
            .output();
        match output
            .ok()
            .and_then(|output| String::from_utf8_lossy(&output.stdout).trim().parse().ok())
        {
            Some(0) => {
                bail!("the container {id} is not running: start it with `{engine} start {id}`")
            }
            Some(pid) => return Ok(pid),
            None => {}
        }
    }
    bail!("neither podman nor docker has a container {id} for this user: see `podman ps`")
}

#[derive(Debug, Clone)]
pub(crate) struct Namespace {
    pub(crate) path: PathBuf,
    pub(crate) inode: u64,
    /// The only reference to a private namespace.
    _private: Option<Rc<File>>,
}

impl Namespace {
    fn at(path: PathBuf) -> Result<Self> {
        let missing = || {
            format!(
                "cannot find the network namespace {}; see `ip netns list`",
                path.display()
            )
        };
        let metadata = fs::metadata(&path).with_context(missing)?;
        ensure!(metadata.dev() == fs::metadata(OWN)?.dev(), missing());
        Ok(Self {
            inode: metadata.ino(),
            path,
            _private: None,
        })
    }

    /// Creates a namespace that ends with this process.
    pub(crate) fn private() -> Result<Self> {
        let mut command = Command::new("unshare");
        command
            .args(["--net", "sh", "-c", "echo; read line"])
            .stdin(Stdio::piped())
            .stdout(Stdio::piped());
        let mut child = command
            .spawn()
            .context("cannot run unshare; install util-linux")?;
        let started = child.stdout.take().context("no pipe")?.read_exact(&mut [0]);
        let file = started.and_then(|()| File::open(format!("/proc/{}/ns/net", child.id())));
        child.wait()?;
        let file = file
            .ok()
            .context("cannot create a network namespace: run this as root")?;
        let path = format!("/proc/{}/fd/{}", std::process::id(), file.as_raw_fd());
        Ok(Self {
            _private: Some(Rc::new(file)),
            ..Self::at(path.into())?
        })
    }

    /// Fails if the path now leads to another namespace.
    pub(crate) fn open(&self) -> Result<File> {
        let file = File::open(&self.path)
            .with_context(|| format!("cannot open {}", self.path.display()))?;
        ensure!(
            file.metadata()?.ino() == self.inode,
            "the network namespace has ended"
        );
        Ok(file)
    }

    /// Waits until the namespace is deleted or its container stops.
    pub(crate) async fn ended(&self) {
        while fs::metadata(&self.path).is_ok_and(|metadata| metadata.ino() == self.inode) {
            tokio::time::sleep(NAMESPACE_POLL).await;
        }
        tracing::info!("the network namespace has ended");
    }

    /// Runs `work` in the namespace. Its sockets and child processes stay there.
    pub(crate) fn enter<T: Send>(&self, work: impl FnOnce() -> Result<T> + Send) -> Result<T> {
        if self.path == Path::new(OWN) {
            return work();
        }
        let file = self.open()?;
        let runtime = tokio::runtime::Handle::current();
        let run = || {
            move_into_link_name_space(file.as_fd(), Some(LinkNameSpaceType::Network))
                .context("cannot enter the network namespace; run this as root")?;
            let _entered = runtime.enter();
            work()
        };
        std::thread::scope(|scope| scope.spawn(run).join())
            .map_err(|_| anyhow!("a thread has failed"))?
    }

    /// The index of each interface.
    pub(crate) fn interfaces(&self) -> Result<BTreeMap<String, u32>> {
        self.enter(|| {
            let all = nix::net::if_::if_nameindex()?;
            Ok(all
                .iter()
                .map(|one| (one.name().to_string_lossy().into_owned(), one.index()))
                .collect())
        })
    }

    /// Reads a boolean sysctl below `/proc/sys/net`.
    pub(crate) fn sysctl(&self, name: &str) -> Option<bool> {
        self.enter(|| Ok(fs::read_to_string(format!("/proc/sys/net/{name}"))?.trim() != "0"))
            .ok()
    }

    pub(crate) fn turn_on(&self, name: &str) -> Result<()> {
        let path = format!("/proc/sys/net/{name}");
        self.enter(|| fs::write(&path, "1").with_context(|| format!("cannot set {path}")))
    }

    pub(crate) fn has_ipv6(&self) -> bool {
        self.sysctl("ipv6/conf/default/disable_ipv6") == Some(false)
    }

    pub(crate) fn turn_on_forwarding(&self) -> Result<()> {
        self.turn_on("ipv4/conf/all/forwarding")?;
        if self.has_ipv6() {
            self.turn_on("ipv6/conf/all/forwarding")
        } else {
            Ok(())
        }
    }

    /// Runs one `ip` command for each line.
    pub(crate) fn ip(&self, lines: &str) -> Result<()> {
        self.run("ip", &["-batch", "-"], lines).map(drop)
    }

    /// The items that an `ip` command lists.
    pub(crate) fn list(&self, arguments: &[&str]) -> Result<Vec<serde_json::Value>> {
        Ok(serde_json::from_slice(&self.run(
            "ip",
            &[&["-json"], arguments].concat(),
            "",
        )?)?)
    }

    pub(crate) fn nft(&self, rules: &str) -> Result<()> {
        self.run("nft", &["-f", "-"], rules).map(drop)
    }

    /// Runs a short program, and returns its output.
    pub(crate) fn run(&self, program: &str, arguments: &[&str], input: &str) -> Result<Vec<u8>> {
        self.enter(|| {
            let mut command = Command::new(program);
            command
                .args(arguments)
                .stdin(Stdio::piped())
                .stdout(Stdio::piped())
                .stderr(Stdio::piped());
            let mut child = command
                .spawn()
                .with_context(|| format!("cannot run {program}; install iproute2 and nftables"))?;
            child
                .stdin
                .take()
                .context("no pipe")?
                .write_all(input.as_bytes())?;
            let output = child.wait_with_output()?;
            ensure!(
                output.status.success(),
                "{program}: {}",
                String::from_utf8_lossy(&output.stderr).trim()
            );
            Ok(output.stdout)
        })
    }
}

/// Shell commands that run in reverse order when this value is dropped or the agent is killed.
///
/// A waiting shell collects them until its input closes. Unlike a table with nftables'
/// `flags owner`, it can turn forwarding off before it removes the rules that restrict forwarding.
pub(crate) struct Undo(Child);

impl Undo {
    /// The commands can use `arguments` as `$1` and so on.
    pub(crate) fn new(arguments: &[&std::ffi::OsStr]) -> Result<Self> {
        let script = r#"trap '' HUP INT TERM; all=:; while read -r one; do all="$one; $all"; done; eval "$all""#;
        let mut command = Command::new("sh");
        command
            .args(["-c", script, "hopmesh-wire-undo"])
            .args(arguments)
            .process_group(0);
        Ok(Self(
            command
                .stdin(Stdio::piped())
                .stdout(Stdio::null())
                .stderr(Stdio::null())
                .spawn()?,
        ))
    }

    /// Makes the commands also wait for all later child processes, which inherit the pipe.
    /// Otherwise an `nft` that outlives a killed agent could repeat a change after it was undone.
    pub(crate) fn wait_for_children(&self) -> Result<()> {
        Ok(rustix::io::fcntl_setfd(
            self.0.stdin.as_ref().context("no pipe")?,
            rustix::io::FdFlags::empty(),
        )?)
    }

    /// Adds a command that undoes a change. Call this before making the change.
    pub(crate) fn push(&mut self, command: &str) -> Result<()> {
        Ok(writeln!(
            self.0.stdin.as_mut().context("no pipe")?,
            "{command}"
        )?)
    }
}

impl Drop for Undo {
    fn drop(&mut self) {
        let _already_ended = self.0.wait();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_path_cannot_be_permanent() {
        let target = Target {
            netns: Some(OWN.into()),
            container: None,
            host: false,
        };
        assert!(
            target
                .check_permanent()
                .unwrap_err()
                .to_string()
                .contains("a name from `ip netns list`")
        );
    }

    #[test]
    fn undo_waits_for_a_child_that_outlives_the_agent() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let mut undo = Undo::new(&[file.path().as_ref()]).unwrap();
        undo.wait_for_children().unwrap();
        undo.push(r#"echo undone >> "$1""#).unwrap();
        // A slow machine can only hide a failure.
        let script = r#"sleep 0.2; echo changed >> "$0""#;
        let mut child = Command::new("sh")
            .args(["-c", script])
            .arg(file.path())
            .spawn()
            .unwrap();
        drop(undo);
        child.wait().unwrap();
        assert_eq!(fs::read_to_string(file).unwrap(), "changed\nundone\n");
    }
}
