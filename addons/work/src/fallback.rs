//! Keeps the last revision of each workload that was ready on this machine. If a replica of that
//! revision ends while its update is stuck, for example in a reboot, it starts again as it was.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::rc::Rc;

use anyhow::Result;
use sdk::durable;
use work_model::Workload;
use work_placement::{Head, Slot, SlotState};

use crate::program::Program;
use crate::{records, store};

/// The revisions by workload. Each has a file with that name.
pub(crate) struct Fallbacks {
    directory: PathBuf,
    programs: BTreeMap<String, Rc<Program>>,
}

impl Fallbacks {
    /// Skips damaged files. Their replicas start with the current revision.
    pub(crate) fn open(directory: &Path) -> Result<Self> {
        let directory = directory.join("fallbacks");
        durable::create_directory(&directory, 0o700)?;
        let load = |file: fs::DirEntry| {
            let (head, workload): (Head, Workload) = store::read(&file.path()).ok()??;
            Some((
                file.file_name().into_string().ok()?,
                Rc::new(Program::new(&head, &workload)),
            ))
        };
        let programs = fs::read_dir(&directory)?
            .flatten()
            .filter_map(load)
            .collect();
        Ok(Self {
            directory,
            programs,
        })
    }

    pub(crate) fn get(&self, workload: &str, uid: u64) -> Option<Rc<Program>> {
        self.programs
            .get(workload)
            .filter(|program| program.head.uid == uid)
            .cloned()
    }

    pub(crate) fn all(&self) -> impl Iterator<Item = (&String, &Rc<Program>)> {
        self.programs.iter()
    }

    pub(crate) fn forget(&mut self, workload: &str) {
        self.programs.remove(workload);
        let _may_not_exist = fs::remove_file(self.directory.join(workload));
    }

    /// Forgets the revisions that no slot has, and saves the current ones that are ready.
    pub(crate) fn update(&mut self, slots: &[Slot], current: &BTreeMap<String, Rc<Program>>) {
        let runs = |slot: &Slot, program: &Program| {
            (slot.uid, slot.revision) == (program.head.uid, program.revision)
        };
        let is_unused = |name: &String, program: &mut Rc<Program>| {
            !slots
                .iter()
                .any(|slot| slot.workload == *name && runs(slot, program))
        };
        for (name, _) in self.programs.extract_if(.., is_unused) {
            let _forgotten_again_after_a_restart = fs::remove_file(self.directory.join(name));
        }
        for slot in slots.iter().filter(|slot| slot.state == SlotState::Ready) {
            let name = &slot.workload;
            let is_new =
                |program: &&Rc<Program>| runs(slot, program) && !self.programs.contains_key(name);
            let Some(program) = current
                .get(name)
                .filter(is_new)
                .filter(|one| one.workload.job().is_none())
            else {
                continue;
            };
            let content = records::encode(&(&program.head, &program.workload));
            if let Err(error) = store::write(&self.directory.join(name), &content) {
                tracing::warn!("{error:#}; check the disk");
            }
            self.programs.insert(name.clone(), program.clone());
        }
    }
}
