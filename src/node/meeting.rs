//! CLUSTER MEET on a node that is alone and empty: the node gives up its cluster of one and restarts as a member of
//! another cluster.
//!
//! § The node stops first, so that no client writes to the data that it gives up, and then checks again that it is
//! empty. Its old data is set aside, not deleted. If the other cluster refuses the node, it restarts as it was.
//!
//! Tools continue as soon as they have their answer, even on the same connection. So the connection stays open, as
//! standard input, and is answered when the node serves again.

use std::io::Write;
use std::net::TcpStream;
use std::os::fd::{AsFd, OwnedFd};
use std::os::unix::process::CommandExt;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use kvorum_config::Config;
use kvorum_control::bootstrap::{FormationConfig, power_loss};
use kvorum_control::plane::{Failure, join_other};
use kvorum_raft::NodeRecord;
use kvorum_server::{Meeting, Shared};
use kvorum_topology::NodeId;

use super::{NodeError, host_towards, open_log};

/// In the environment of a node that has started itself again: the reply that is owed to its standard input.
const OWED_REPLY: &str = "_KVORUM_OWED_REPLY";
/// For the new cluster's leaders to be known here.
const FORMED_WAIT_MAX: Duration = Duration::from_secs(5);
const FORMED_POLL: Duration = Duration::from_millis(10);

/// A reply, and who waits for it.
pub struct Owed {
    asker: TcpStream,
    reply: String,
}

/// Returns when this node is to join another cluster. Cancel-safe.
pub async fn asked(shared: &Shared) -> Meeting {
    // The sender is in `shared`.
    drop(shared.meeting.subscribe().wait_for(Option::is_some).await);
    shared.meeting.send_replace(None).expect("nobody else takes it")
}

/// `alone` is the node's id, or says why it is not alone.
pub async fn meet(
    config: &Config,
    formation: &FormationConfig,
    meeting: Meeting,
    alone: Result<NodeId, Failure>,
) -> Option<Owed> {
    let Meeting { address, newcomer, asker } = meeting;
    let mut formation = formation.clone();
    formation.info.host = host_towards(config, &address.host, address.port).unwrap_or(formation.info.host);
    let joined = match alone {
        Ok(node) => join_other(&formation, node, newcomer, config.replicas, &address).await,
        Err(reason) => Err(reason.into()),
    };
    let aside = joined.and_then(|record| begin_anew(config, &record).map_err(|error| error.to_string()));
    match &aside {
        Ok(aside) => tracing::info!(
            %address, aside = %aside.display(),
            "this node has joined another cluster and starts again; what it was is set aside and may be deleted"
        ),
        Err(reason) => tracing::error!(
            %address, reason, "this node could not join the other cluster and starts again as it was"
        ),
    }
    let refusal = |reason: String| format!("-ERR {}", reason.replace(['\r', '\n', '\0'], " "));
    Some(Owed { asker: asker?, reply: aside.map_or_else(refusal, |_| "+OK".to_owned()) })
}

/// Where what the node had is now.
fn begin_anew(config: &Config, record: &NodeRecord) -> Result<PathBuf, NodeError> {
    power_loss::announce_new_member(&config.data_dir)?;
    let aside = power_loss::set_aside(&config.data_dir, record)?;
    open_log(config, false)?.0.close();
    power_loss::settled(&config.data_dir)?;
    Ok(aside)
}

/// As the same process, with the same flags. Returns only if that fails.
pub fn start_again(owed: Option<Owed>) -> String {
    let mut command = match kvorum_runtime::platform::own_program() {
        Ok(command) => command,
        Err(error) => return format!("start this node again: its program is not to be found: {error}"),
    };
    match owed {
        Some(Owed { asker, reply }) => command.env(OWED_REPLY, reply).stdin(OwnedFd::from(asker)),
        None => command.env_remove(OWED_REPLY),
    };
    let error = command.args(kvorum_runtime::platform::given_arguments().iter().skip(1)).exec();
    format!("start this node again: it could not do so itself: {error}")
}

/// Tells the client for whom this node has started again, if there is one, and serves it on.
pub async fn answer(shared: Arc<Shared>) {
    let Some(Owed { mut asker, reply }) = take_owed() else { return };
    let began = tokio::time::Instant::now();
    while !shared.local.control.routes.is_formed() && began.elapsed() < FORMED_WAIT_MAX {
        tokio::time::sleep(FORMED_POLL).await;
    }
    if asker.write_all(format!("{reply}\r\n").as_bytes()).is_ok() {
        kvorum_server::serve_again(asker, shared).await;
    }
}

fn take_owed() -> Option<Owed> {
    let reply = std::env::var(OWED_REPLY).ok()?;
    let asker = std::io::stdin().as_fd().try_clone_to_owned().ok()?.into();
    // Or the connection would stay open after it is closed.
    rustix::stdio::dup2_stdin(std::fs::File::open("/dev/null").ok()?).ok()?;
    Some(Owed { asker, reply })
}
