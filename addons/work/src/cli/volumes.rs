//! `hopmesh work volumes` and its commands.

use std::fs::File;
use std::io::{Cursor, Read};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use anyhow::{Context, Result, ensure};
use sdk::{Options, durable};
use tokio::task::spawn_blocking;
use work_runtime::channel::{Channel, Chunk, Output};
use work_runtime::limits::CHUNK_BYTES;

use super::{call, operation};
use crate::commands::{Report, Request, Task};
use crate::volumes::commands::Import;

/// The first bytes of a gzip file (RFC 1952).
const GZIP: [u8; 2] = [0x1f, 0x8b];

#[derive(Debug, clap::Args)]
pub(super) struct Arguments {
    #[command(subcommand)]
    command: Option<Subcommand>,
    /// Delete this volume, with its data
    #[arg(long, value_name = "VOLUME")]
    delete: Option<String>,
    /// The machine of that volume, if several have one
    #[arg(long, value_name = "NAME", requires = "delete")]
    machine: Option<String>,
}

#[derive(Debug, clap::Subcommand)]
enum Subcommand {
    /// Save a volume as a tar archive; its replicas pause meanwhile
    Export {
        /// The volume
        volume: String,
        /// The archive
        file: PathBuf,
        /// Read the data on this machine, even if it is outdated
        #[arg(long, value_name = "NAME")]
        machine: Option<String>,
    },
    /// Fill a volume from a tar archive or a folder
    Import {
        /// The volume
        volume: String,
        /// The archive, which may be compressed with gzip, or the folder
        source: PathBuf,
        /// The machine that gets a new volume [default: one that can run its workloads]
        #[arg(long, value_name = "MACHINE")]
        to: Option<String>,
        /// Overwrite the data that the volume has
        #[arg(long)]
        replace: bool,
    },
    /// Move volumes and their replicas to another machine
    Move {
        /// A volume, a workload or a project
        name: String,
        /// The machine
        #[arg(long, value_name = "MACHINE")]
        to: String,
    },
    /// Give up lost data, so that replicas start with empty volumes
    Abandon {
        /// A volume, a workload or a project
        name: String,
    },
}

/// The source of a tar archive.
pub(super) struct Archive {
    reader: Box<dyn Read + Send>,
    /// The process that writes it, with the path that it reads.
    tar: Option<(std::process::Child, PathBuf)>,
    is_compressed: bool,
    bytes: Option<u64>,
}

impl Arguments {
    pub(super) async fn run(self, options: &Options) -> Result<Report> {
        let machine = self.machine;
        match (self.command, self.delete) {
            (None, None) => call(options, Request::Volumes(options.screen())).await,
            (None, Some(name)) => call(options, Request::DeleteVolume { name, machine }).await,
            (Some(command), delete) => {
                ensure!(delete.is_none(), "--delete takes no further command");
                command.run(options).await
            }
        }
    }
}

impl Subcommand {
    async fn run(self, options: &Options) -> Result<Report> {
        match self {
            Self::Export {
                volume: name,
                file,
                machine,
            } => export(options, Task::Export { name, machine }, &file).await,
            Self::Import {
                volume,
                source,
                to,
                replace,
            } => {
                let archive = match source.is_dir() {
                    true => Archive::pack(&source)?,
                    false => Archive::open(&source)?,
                };
                archive.import(options, volume, to, replace).await
            }
            Self::Move { name, to } => operation::run(options, Task::Move { name, to }).await,
            Self::Abandon { name } => call(options, Request::Abandon(name)).await,
        }
    }
}

/// The file appears only when it is complete.
async fn export(options: &Options, task: Task, path: &Path) -> Result<Report> {
    let cannot_write = || format!("cannot write {}", path.display());
    ensure!(
        path.metadata().map_or(true, |metadata| metadata.is_file()),
        "{} is not a regular file: name one",
        path.display()
    );
    let file = durable::Replacement::begin(path, durable::PRIVATE).with_context(cannot_write)?;
    let mut channel = operation::start(options, task).await?;
    let report = operation::follow(options, &mut channel.input, file.file()).await?;
    file.commit().with_context(cannot_write)?;
    Ok(report)
}

impl Archive {
    fn open(path: &Path) -> Result<Self> {
        let cannot_read = || format!("cannot read {}", path.display());
        let mut file = File::open(path).with_context(cannot_read)?;
        let metadata = file.metadata()?;
        let mut start = vec![];
        let mut head = (&mut file).take(GZIP.len() as u64);
        head.read_to_end(&mut start).with_context(cannot_read)?;
        Ok(Self {
            is_compressed: start == GZIP,
            reader: Box::new(Cursor::new(start).chain(file)),
            tar: None,
            bytes: metadata.is_file().then_some(metadata.len()),
        })
    }

    /// Packs the content of a folder, or a single file.
    pub(super) fn pack(path: &Path) -> Result<Self> {
        let (folder, entry) = match (path.parent(), path.file_name()) {
            (Some(folder), Some(name)) if !path.is_dir() => (folder, Path::new(".").join(name)),
            _ => (path, ".".into()),
        };
        let mut tar = Command::new("tar");
        tar.args([
            "--create",
            "--file=-",
            "--numeric-owner",
            "--sparse",
            "--directory",
        ]);
        tar.arg(folder).arg(entry).stdout(Stdio::piped());
        let mut tar = tar.spawn().context("cannot run tar: install it")?;
        Ok(Self {
            reader: Box::new(tar.stdout.take().context("tar has no output")?),
            tar: Some((tar, path.into())),
            is_compressed: false,
            bytes: None,
        })
    }

    pub(super) async fn import(
        self,
        options: &Options,
        volume: String,
        to: Option<String>,
        may_replace: bool,
    ) -> Result<Report> {
        let import = Import {
            volume,
            to,
            may_replace,
            is_compressed: self.is_compressed,
            bytes: self.bytes,
        };
        let Channel { mut input, output } = operation::start(options, Task::Import(import)).await?;
        tokio::select! {
            biased;
            report = operation::follow(options, &mut input, std::io::sink()) => report,
            Err(error) = self.send(&output) => Err(error),
        }
    }

    /// If the agent stops reading, its own message has the reason.
    async fn send(mut self, output: &Output) -> Result<()> {
        loop {
            let read = spawn_blocking(move || self.read().map(|chunk| (chunk, self)));
            let chunk;
            (chunk, self) = read.await??;
            let is_last = chunk == Chunk::End;
            if output.send(chunk).await.is_err() || is_last {
                return Ok(());
            }
        }
    }

    fn read(&mut self) -> Result<Chunk> {
        let mut bytes = Vec::with_capacity(CHUNK_BYTES);
        let mut next = (&mut self.reader).take(CHUNK_BYTES as u64);
        if next.read_to_end(&mut bytes)? > 0 {
            return Ok(Chunk::Data(bytes));
        }
        if let Some((tar, path)) = &mut self.tar {
            ensure!(
                tar.wait()?.success(),
                "cannot read all of {}: stop the programs that use it, and try sudo",
                path.display()
            );
        }
        Ok(Chunk::End)
    }
}
