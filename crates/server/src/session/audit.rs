//! Logs who has emptied or swapped a database. Each group's leader logs the time that `kvorum backup --until` needs,
//! because this node's clock may differ from the group's (`group/state_machine/apply.rs`).

use kvorum_command::{NodeCommand, Row};

use crate::session::state::Session;

impl Session {
    /// To be called for each command that has or may have taken effect.
    #[inline]
    pub(crate) fn audit(&self, row: &Row) {
        if matches!(row.node_command(), Some(NodeCommand::Flushall | NodeCommand::Flushdb)) || row.swaps_databases() {
            self.log_command(row);
        }
    }

    #[cold]
    fn log_command(&self, row: &Row) {
        let client = &self.client;
        let name = row.name.to_ascii_uppercase();
        tracing::warn!(user = &*String::from_utf8_lossy(&client.user()), client = %client.addr, "a client ran {name}");
    }
}
