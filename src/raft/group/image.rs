//! Takes an image of a group's data for a backup.

use crate::keyspace::Image;
use crate::raft::blocking::blocking;
use crate::raft::group::handle::Group;
use crate::slot::{Slot, SlotSet};

impl Group {
    /// An image of those `wanted` slots that the group serves, or of all slots if it serves them all. `None` unless
    /// this replica leads, and has all of the snapshot of a Redis that it follows.
    ///
    /// § The image holds every write to its slots that was acknowledged before the call, because leadership is
    /// confirmed first. It is taken between two entries, so it holds all of a transaction or none of it. Applying
    /// pauses while one pointer per sub-table is copied; reads and heartbeats go on.
    pub async fn take_image(&self, wanted: SlotSet) -> Option<Image> {
        self.read_index().await.ok()?;
        let (_turn, state) = (self.state.apply_turn.acquire().await.ok()?, self.state.clone());
        if self.lacks_snapshot() {
            return None;
        }
        let take = move || {
            state.progress.read_outside_installs(|| {
                let owned: SlotSet = Slot::all().filter(|slot| state.keyspace.owns(*slot)).collect();
                let slots = owned.iter().filter(|slot| wanted.contains(*slot) || owned == SlotSet::ALL).collect();
                state.keyspace.image(slots, state.stamp())
            })
        };
        blocking(take).await.ok()?
    }
}
