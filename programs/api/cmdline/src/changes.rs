//! Whether a command has changed anything.

use std::sync::{Arc, Mutex};

use platform::sync::lock;

/// The words for a change that is not on disk.
pub const UNSAVED_WARNING: &str = "the change applies, but the disk has not accepted it, so a reboot \
    may undo it: `hopmesh status` names the cause";

/// Collects the effects of a command's steps. Its clones share them.
#[derive(Debug, Clone, Default)]
pub struct Changes(Arc<Mutex<Option<Effect>>>);

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Effect {
    Unchanged,
    Changed,
    /// Changed, but not on disk.
    Unsaved,
}

impl Changes {
    /// Notes a step that can change something, and whether it has.
    pub fn note(&self, is_changed: bool) {
        self.add(if is_changed {
            Effect::Changed
        } else {
            Effect::Unchanged
        });
    }

    /// Notes a change that applies, but is not on disk.
    pub fn note_unsaved(&self) {
        self.add(Effect::Unsaved);
    }

    /// Whether any step has changed something; `None` if none could.
    #[must_use]
    pub fn is_changed(&self) -> Option<bool> {
        self.effect().map(|it| it != Effect::Unchanged)
    }

    /// The warning about a change that is not on disk, if there is one.
    #[must_use]
    pub fn warning(&self) -> Option<&'static str> {
        (self.effect() == Some(Effect::Unsaved)).then_some(UNSAVED_WARNING)
    }

    fn add(&self, effect: Effect) {
        let mut noted = lock(&self.0);
        *noted = Some(effect).max(*noted);
    }

    fn effect(&self) -> Option<Effect> {
        *lock(&self.0)
    }
}
