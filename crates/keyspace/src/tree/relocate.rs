//! A tree's part in defragmentation: moving its nodes, a few at a time.

use crate::memory::Relocation;
use crate::tree::node::{Node, Tree};

impl Tree {
    /// Moves the unshared nodes from the element at `rank` on. If the step ends first, returns the rank to go on at,
    /// which is above `rank`.
    pub(crate) fn relocate(&mut self, relocation: &mut Relocation, rank: usize) -> Option<usize> {
        match &mut self.node {
            Node::Empty => (),
            Node::Leaf(leaf) => relocation.relocate_slice(&mut leaf.0),
            Node::Single(element) => {
                relocation.relocate_node(element)?;
            }
            Node::Inner(children) => {
                let children = relocation.relocate_node(children)?;
                let mut start = 0;
                for child in children {
                    let end = start + child.len;
                    if end > rank {
                        if let Some(next) = child.relocate(relocation, rank.saturating_sub(start)) {
                            return Some(start + next);
                        }
                        if relocation.is_step_over() {
                            return Some(end);
                        }
                    }
                    start = end;
                }
            }
        }
        None
    }
}
