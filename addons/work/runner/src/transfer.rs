//! Reads and fills whole volumes, with tar and restic in a [`Jail`].
//!
//! New data goes to the directory `staged`, and replaces a volume only when the agent says so.

use std::fs::{self, DirBuilder, File, Permissions};
use std::net::{Ipv4Addr, TcpListener};
use std::os::unix::fs::{DirBuilderExt, MetadataExt, PermissionsExt, chown};
use std::path::{Path, PathBuf};
use std::process::Stdio;

use anyhow::{Context, Result, ensure};
use sdk::durable;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::process::{ChildStderr, ChildStdin};
use tokio::sync::{Semaphore, SemaphorePermit};
use tokio::task::spawn_blocking;
use work_runtime::channel::{Channel, Chunk, Input};
use work_runtime::check::label;
use work_runtime::transfer::{self, COMPLETE, Restic, ResticCommand, Transfer, Volume};

use crate::jail::{Jail, Mount};
use crate::limits::{COMPLAINT_BYTES_MAX, TRANSFERS_MAX};
use crate::name::{self, Name, PRIVATE};
use crate::podman::ROOT;
use crate::volumes::CLAIM;
use crate::{offer, storage};

const RESTIC: &str = "/usr/bin/restic";
/// restic's exit code after it has skipped files.
const INCOMPLETE: i32 = 3;
/// Keeps what a container can see of a file, and nothing else.
const TAR_OPTIONS: [&str; 3] = ["--numeric-owner", "--xattrs", "--xattrs-include=user.*"];

static TRANSFERS: Semaphore = Semaphore::const_new(TRANSFERS_MAX);

/// One run of tar or restic.
pub(crate) struct Job {
    network: String,
    jail: Jail,
    /// The volumes that it fills.
    staged: Vec<Volume>,
    reads_input: bool,
    /// An exit code besides 0 that counts as success.
    tolerated_code: Option<i32>,
    _permit: SemaphorePermit<'static>,
}

impl Job {
    pub(crate) async fn tar(network: &str, transfer: Transfer) -> Result<Self> {
        let mut job = Self::new(network, "/usr/bin/tar")?;
        job.add_arguments(TAR_OPTIONS);
        match transfer {
            Transfer::Pack(volumes) => {
                job.mount(&volumes)?;
                job.add_arguments(["--create", "--format=posix", "--sparse"]);
                match &volumes[..] {
                    [only] => job.add_arguments(["--directory", &only.path(), "."]),
                    _ => job.add_arguments(volumes.iter().map(Volume::path)),
                }
            }
            Transfer::Unpack {
                volumes,
                is_compressed,
            } => {
                job.add_arguments(["--extract", "--same-owner", "--same-permissions"]);
                job.add_arguments(is_compressed.then_some("--gzip"));
                if let [only] = &volumes[..] {
                    job.add_arguments(["--directory", &only.path()]);
                }
                job.reads_input = true;
                job.stage(volumes).await?;
            }
        }
        Ok(job)
    }

    /// Also returns the socket at which restic expects its repository. Only the runner's children
    /// and podman share its network namespace.
    pub(crate) async fn restic(network: &str, restic: Restic) -> Result<(Self, TcpListener)> {
        ensure!(
            Path::new(RESTIC).exists(),
            "backups need restic on the machine with the volume: install it"
        );
        let mut job = Self::new(network, RESTIC)?;
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?;
        let repository = format!("rest:http://{}/", listener.local_addr()?);
        let variables = [
            ("RESTIC_REPOSITORY", repository.as_str()),
            ("RESTIC_PASSWORD", &restic.password),
            ("RESTIC_CACHE_DIR", "/cache"),
            ("TMPDIR", "/cache"),
        ];
        job.jail.environment = variables.map(|(a, b)| (a.into(), b.into())).into();

        let cache = storage::directory(network).join("cache");
        create_for_containers(&cache)?;
        job.jail.mounts.push(Mount {
            source: cache,
            target: "/cache".into(),
            is_read_only: false,
        });
        job.add_restic_command(restic.command).await?;
        Ok((job, listener))
    }

    /// Runs the program. Its staged data is complete and on disk if this succeeds, and otherwise
    /// deleted.
    pub(crate) async fn run(self, client: &mut Channel) -> Result<()> {
        let result = tokio::select! {
            result = self.run_program(client) => result,
            full = offer::until_full(&self.network), if !self.staged.is_empty() => Err(full),
        };
        let result = match result {
            Ok(()) => self.seal().await,
            failure => failure,
        };
        if result.is_err() {
            for volume in &self.staged {
                name::remove(staged(&self.network).join(&volume.label)).await?;
            }
        }
        result
    }

    fn new(network: &str, program: &str) -> Result<Self> {
        let permit = TRANSFERS.try_acquire();
        storage::create_directory(network)?;
        Ok(Self {
            network: network.into(),
            jail: Jail {
                program: program.into(),
                ..Jail::default()
            },
            staged: vec![],
            reads_input: false,
            tolerated_code: None,
            _permit: permit.context("this machine copies too many volumes: try again later")?,
        })
    }

    fn add_arguments(&mut self, arguments: impl IntoIterator<Item = impl Into<String>>) {
        let arguments = arguments.into_iter().map(Into::into);
        self.jail.arguments.extend(arguments);
    }

    async fn add_restic_command(&mut self, command: ResticCommand) -> Result<()> {
        match command {
            ResticCommand::Init => self.add_arguments(["init"]),
            ResticCommand::Unlock => self.add_arguments(["unlock", "--remove-all"]),
            ResticCommand::Snapshots => self.add_arguments(["snapshots", "--json", "--no-lock"]),
            ResticCommand::Backup {
                volumes,
                parent,
                tag,
            } => {
                self.mount(&volumes)?;
                self.add_arguments(["backup", "--quiet", "--cleanup-cache"]);
                match &parent {
                    Some(parent) => self.add_arguments(["--parent", hexadecimal(parent)?]),
                    None => self.add_arguments(["--force"]),
                }
                match &tag {
                    Some(tag) => self.add_arguments(["--tag", hexadecimal(tag)?]),
                    None => self.tolerated_code = Some(INCOMPLETE),
                }
                self.add_arguments(volumes.iter().map(Volume::path));
            }
            ResticCommand::Complete(tag) => {
                self.add_arguments(["tag", "--tag", hexadecimal(&tag)?, "--set", COMPLETE]);
            }
            ResticCommand::Forget(snapshots) => {
                self.add_arguments(["forget", "--quiet", "--prune", "--max-repack-size=0"]);
                for snapshot in &snapshots {
                    self.add_arguments([hexadecimal(snapshot)?]);
                }
            }
            ResticCommand::Prune => self.add_arguments(["prune", "--quiet"]),
            ResticCommand::Restore { snapshot, volumes } => {
                let snapshot = hexadecimal(&snapshot)?;
                self.add_arguments(["restore", snapshot, "--no-lock", "--target", "/"]);
                for volume in &volumes {
                    self.add_arguments(["--include", &volume.path()]);
                }
                self.stage(volumes).await?;
            }
        }
        Ok(())
    }

    /// Shows the volumes to the program, for reading.
    fn mount(&mut self, volumes: &[Volume]) -> Result<()> {
        transfer::check(volumes)?;
        for volume in volumes {
            let stored = stored(&Name::new(&self.network, &volume.label)?);
            ensure!(stored.exists(), "this machine lacks {}", volume.name);
            self.jail.directories.push(volume.path());

            // A read error must not result in an empty archive.
            for entry in stored.read_dir()? {
                let name = entry?.file_name();
                let Some(part) = name.to_str().filter(|part| label(part).is_ok()) else {
                    continue;
                };
                let target = match volume.is_claim {
                    true => volume.path(),
                    false => format!("{}/{part}", volume.path()),
                };
                // A directory that still belongs to root has never been used.
                if stored.join(part).symlink_metadata()?.uid() != 0 {
                    self.jail.mounts.push(Mount {
                        source: stored.join(part),
                        target,
                        is_read_only: true,
                    });
                }
            }
        }
        Ok(())
    }

    /// Gives the program an empty directory for each volume.
    async fn stage(&mut self, volumes: Vec<Volume>) -> Result<()> {
        transfer::check(&volumes)?;
        for volume in &volumes {
            let mut source = staged(&self.network).join(&volume.label);
            name::remove(source.clone()).await?;
            if volume.is_claim {
                source.push(CLAIM);
            }
            create_for_containers(&source)?;
            self.jail.mounts.push(Mount {
                source,
                target: volume.path(),
                is_read_only: false,
            });
        }
        self.staged = volumes;
        Ok(())
    }

    async fn run_program(&self, client: &mut Channel) -> Result<()> {
        let mut command = self.jail.command()?;
        command.stdin(Stdio::piped()).stdout(Stdio::piped());
        let mut child = command.stderr(Stdio::piped()).spawn()?;
        let pipes = (child.stdin.take(), child.stdout.take(), child.stderr.take());
        let (Some(stdin), Some(stdout), Some(stderr)) = pipes else {
            unreachable!("all three are pipes");
        };

        let Channel { input, output } = client;
        let program = async {
            let (copied, complaint) = tokio::join!(output.copy(stdout), last_complaint(stderr));
            copied?;
            let status = child.wait().await?;
            let is_tolerated = status
                .code()
                .is_some_and(|it| Some(it) == self.tolerated_code);
            ensure!(status.success() || is_tolerated, "{complaint}");
            Ok(())
        };
        if self.reads_input {
            tokio::try_join!(program, feed(input, stdin))?;
        } else {
            tokio::select! {
                ended = program => ended?,
                left = input.result() => drop(left?),
            }
        }
        output.send(Chunk::End).await
    }

    /// Takes the staged directories away from the program's user, and writes them to disk.
    async fn seal(&self) -> Result<()> {
        for volume in &self.staged {
            let directory = staged(&self.network).join(&volume.label);
            chown(&directory, Some(0), Some(0))?;
            fs::set_permissions(&directory, Permissions::from_mode(0o755))?;
            // Root opens these by their paths.
            for entry in directory.read_dir()? {
                let entry = entry?;
                let name = entry.file_name();
                ensure!(
                    entry.file_type()?.is_dir() && label(&name.to_string_lossy()).is_ok(),
                    "{name:?} is not the folder of one of the replica's volumes: the archive must \
                     look like one from `hopmesh work volumes export`"
                );
            }
        }
        if !self.staged.is_empty() {
            let directory = File::open(staged(&self.network))?;
            spawn_blocking(move || rustix::fs::syncfs(directory)).await??;
        }
        Ok(())
    }
}

/// Keeps all jobs from starting, until the result is dropped.
pub(crate) fn exclude_jobs() -> Result<SemaphorePermit<'static>> {
    let all = TRANSFERS.try_acquire_many(TRANSFERS_MAX.try_into()?);
    all.context("this machine is copying volumes: try again when that has ended")
}

/// See [`work_runtime::Action::CreateVolumes`].
pub(crate) fn create(name: &Name) -> Result<()> {
    storage::create_directory(&name.network)?;
    let directory = stored(name);
    fs::create_dir_all(&directory)?;
    for parent in directory.ancestors().skip(1).take(2) {
        durable::sync_directory(parent)?;
    }
    Ok(())
}

/// See [`work_runtime::Action::InstallStaged`]. After a power failure, repeating it completes it.
pub(crate) async fn install(name: &Name) -> Result<()> {
    let new = staged(&name.network).join(&name.pod);
    if !new.exists() {
        return Ok(());
    }
    let old = new.with_extension("old");
    name::remove(old.clone()).await?;
    create(name)?;
    durable::rename(&stored(name), &old)?;
    durable::rename(&new, &stored(name))?;
    name::remove(old).await
}

/// The directory with the staged data of a network, by label.
pub(crate) fn staged(network: &str) -> PathBuf {
    storage::directory(network).join("staged")
}

fn stored(name: &Name) -> PathBuf {
    Path::new(PRIVATE).join(name.volumes(true))
}

fn create_for_containers(directory: &Path) -> Result<()> {
    DirBuilder::new()
        .recursive(true)
        .mode(0o700)
        .create(directory)?;
    chown(directory, Some(ROOT), Some(ROOT))?;
    Ok(fs::set_permissions(
        directory,
        Permissions::from_mode(0o777),
    )?)
}

/// Passes the client's data to a program. It fails unless all of it has arrived, because tar does
/// not notice every truncation.
async fn feed(input: &mut Input, mut stdin: ChildStdin) -> Result<()> {
    while let Some(bytes) = input.data().await? {
        let _tar_reports_its_own_failure = stdin.write_all(&bytes).await;
    }
    Ok(())
}

/// The last line of a program's errors that names a cause.
async fn last_complaint(stderr: ChildStderr) -> String {
    const SUMMARIES: [&str; 4] = [
        "Exiting with",
        "not recoverable",
        "rest:http",
        "Is there a repo",
    ];
    let mut stderr = BufReader::new(stderr);
    let mut last = "the program was killed".to_owned();
    loop {
        let mut line = vec![];
        let mut limited = (&mut stderr).take(COMPLAINT_BYTES_MAX);
        let Ok(1..) = limited.read_until(b'\n', &mut line).await else {
            return last;
        };
        let line = String::from_utf8_lossy(&line).trim().to_owned();
        if !line.is_empty() && !SUMMARIES.iter().any(|summary| line.contains(summary)) {
            last = line;
        }
    }
}

fn hexadecimal(text: &str) -> Result<&str> {
    let is_valid = !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_hexdigit());
    ensure!(is_valid, "{text:?} is not the ID of a copy");
    Ok(text)
}
