//! `up`, `down` and `pull`: the commands that read a Compose file.

use std::path::{Path, PathBuf};

use anyhow::{Context, Result};
use sdk::Options;
use work_compose::{Project, Seed, Settings};
use work_model::Labels;

use super::volumes::Archive;
use super::{call, operation};
use crate::commands::{Report, Request, Task};
use crate::limits::GRACE_DEFAULT_S;
use crate::project::Target;
use crate::validation::check_submitted;

/// Selects a project.
#[derive(Debug, clap::Args)]
pub(super) struct Selection {
    /// Compose files, of which later ones override earlier ones [default: compose.yaml]
    #[arg(value_name = "FILE")]
    files: Vec<PathBuf>,
    /// Name of the project [default: the file's `name`, or its folder]
    #[arg(short, long, value_name = "NAME")]
    project_name: Option<String>,
    /// Accept a project of this name that comes from another file, folder or machine
    #[arg(long)]
    take_over: bool,
}

impl Selection {
    /// The volumes get their first content before any replica can start.
    pub(super) async fn up(self, options: &Options) -> Result<Report> {
        let target = self.load()?;
        let mut lines = vec![];
        if !target.project.seeds.is_empty() {
            let prepared = call(options, Request::Prepare(target.clone())).await?;
            let seeds: Vec<(Seed, String)> = serde_json::from_value(prepared.json)?;
            for (Seed { claim, path }, machine) in seeds {
                let archive = Archive::pack(&path)?;
                let imported = archive.import(options, claim.name, Some(machine), false);
                let cannot_copy = || format!("cannot copy {} into its volume", path.display());
                lines.push(imported.await.with_context(cannot_copy)?.text);
            }
        }

        let report = operation::run(options, Task::Up(target)).await?;
        lines.push(report.text);
        Ok(Report {
            text: lines.join("\n"),
            json: report.json,
        })
    }

    /// Like [`Self::load`], but the files may have problems, and a named project needs none.
    pub(super) fn locate(&self) -> Result<Target> {
        self.load().or_else(|_| {
            let name = match &self.project_name {
                Some(name) => work_compose::namespace(name)?,
                None => work_compose::name_of(&self.files()?, &variables())?,
            };
            self.target(Project {
                name,
                ..Project::default()
            })
        })
    }

    pub(super) fn load(&self) -> Result<Target> {
        let settings = Settings {
            name: self.project_name.clone(),
            variables: variables(),
            grace_s: GRACE_DEFAULT_S,
            check: check_submitted,
        };
        self.target(work_compose::load(&self.files()?, &settings)?)
    }

    fn target(&self, project: Project) -> Result<Target> {
        let files = self.files().unwrap_or_default();
        let path = files.first().map(|file| work_compose::location(file));
        Ok(Target {
            project,
            path: path.transpose()?,
            takes_over: self.take_over,
        })
    }

    fn files(&self) -> Result<Vec<PathBuf>> {
        match &self.files[..] {
            [] => work_compose::default_files(Path::new("")),
            files => Ok(files.into()),
        }
    }
}

fn variables() -> Labels {
    std::env::vars_os()
        .filter_map(|(name, value)| name.into_string().ok().zip(value.into_string().ok()))
        .collect()
}
