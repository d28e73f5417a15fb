//! How a pipeline waits for the end of CLIENT PAUSE, and drops the requests of a client that leaves meanwhile.

use kvorum_command::{Flag, Row};
use kvorum_runtime::clock::Boottime;

use crate::clients::{Pause, Paused};
use crate::commands;
use crate::execute::pipeline::request_pipeline::Pipeline;
use crate::session::{Flow, HangUp};

/// Runs a command that waits for a pause by itself, if a leader turns one of its writes back.
pub(super) async fn run_unless_abandoned(
    row: &Row,
    running: impl Future<Output = Flow>,
    hang_up: HangUp<'_>,
    pause: &Pause,
) -> Flow {
    if !row.has(Flag::Write) {
        return running.await;
    }
    hang_up.drop_if_paused(pause, running).await.unwrap_or(Flow::Close)
}

impl Pipeline<'_, '_> {
    /// The client counts as blocked meanwhile, by the command that waits; CLIENT UNBLOCK leaves it alone, as in Redis.
    ///
    /// § The request of a client that has gone is dropped, as in Redis. That client may have sent the request again on
    /// a new connection, and others may have written newer values.
    pub(super) async fn wait_for_unpause(&mut self, row: &'static Row, what: Paused) -> Flow {
        let client = &self.session.client;
        client.mark_active(Boottime::now(), self.shared.stats.number(row));
        let _blocked = client.postpone();
        // The short pause of a starting node is not an operator's, and must not lose what a client sends and leaves.
        let is_starting = self.shared.node_pause.paused().is_some();
        let is_over = tokio::select! {
            biased;
            () = self.shared.pause.outlast(what) => true,
            () = Box::pin(self.output.send_until_closed(client)) => false,
        };
        if is_starting {
            self.shared.pause.outlast(what).await;
        }
        if is_over || is_starting { Flow::Continue } else { Flow::Close }
    }

    /// § No data group logs this write, so none would turn it back if this node has missed the beginning of a pause.
    pub(super) async fn wait_for_cluster_pause(&mut self, row: &'static Row) -> Flow {
        commands::copy_pause(self.shared).await;
        self.wait_for_unpause(row, Paused::Writes).await
    }
}
