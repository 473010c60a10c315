//! Retained wills that were published for a silent hub. Such a will only hides the real entry of
//! its topic, because the client may be alive. The real entry keeps following the mesh, and is
//! visible again when that hub is back.

use super::{Entry, Retained};
use crate::context::Context;
use crate::message::{Content, Message};
use crate::store::Key;

impl Retained {
    /// Hides the real entry of a topic. Returns false if there is no room.
    pub(super) fn presume(&mut self, mut will: Entry, context: &mut Context) -> bool {
        let topic = will.message.topic.clone();
        if !self.fits(&will) {
            return false;
        }
        if !self.entries.contains_key(&topic) {
            // Searches walk the real entries, so the topic needs one. This tombstone loses to any
            // other.
            let empty = Message::new(Content {
                topic: topic.clone(),
                retain: true,
                ..Content::default()
            });
            if !self.insert(
                Entry {
                    supplier: will.supplier.clone(),
                    ..Entry::new(empty, &will.origin, 0)
                },
                context,
            ) {
                return false;
            }
        }
        will.serial = context.next_serial();
        context.store(Key::Presumed(&topic), &will);
        self.restore_presumed(will);
        true
    }

    pub(crate) fn restore_presumed(&mut self, will: Entry) {
        *self.sizes.entry(will.account().clone()).or_default() += will.message.size();
        if let Some(replaced) = self.presumed.insert(will.message.topic.clone(), will) {
            self.release(replaced);
        }
    }

    /// Removes the wills that were published for a hub, and returns them.
    pub(crate) fn withdraw(&mut self, origin: &str, context: &mut Context) -> Vec<Message> {
        let wills = self.presumed.values().filter(|will| will.origin == origin);
        let wills: Vec<_> = wills.map(|will| will.message.clone()).collect();
        wills
            .iter()
            .for_each(|will| self.remove_presumed(&will.topic, context));
        wills
    }

    pub(super) fn remove_presumed(&mut self, topic: &str, context: &mut Context) {
        if let Some(will) = self.presumed.remove(topic) {
            self.release(will);
            context.delete_later(Key::Presumed(topic));
        }
    }
}
