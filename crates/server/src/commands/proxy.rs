//! The commands that a proxy refuses: those that write a file, and those that change the cluster's layout or
//! password.

use kvorum_command::{ClusterChange, ClusterCommand, ConfigCommand, NodeCommand};
use kvorum_protocol::Args;

const NO_FILES: &str = "ERR a proxy writes no files; send this command to a server";
const NO_LAYOUT: &str = "ERR a proxy does not manage the cluster; send this command to a server";
const NO_PASSWORD: &str = "ERR servers admit proxies by their own requirepass; send this command to every server";
/// The questions of `CLUSTER KVORUM` that a proxy answers.
const REPORTS: [&str; 7] = ["info", "nodes", "slots", "myid", "status", "events", "prefixes"];

/// The error that a proxy gives for this command, if any.
pub fn refusal(command: NodeCommand, args: &Args<'_>) -> Option<&'static str> {
    let is_report = |word: &[u8]| REPORTS.iter().any(|report| word.eq_ignore_ascii_case(report.as_bytes()));
    let names_password = || args.iter().skip(2).step_by(2).any(|name| name.eq_ignore_ascii_case(b"requirepass"));
    match command {
        NodeCommand::Config(ConfigCommand::Set) if names_password() => Some(NO_PASSWORD),
        NodeCommand::Save
        | NodeCommand::Bgsave
        | NodeCommand::Bgrewriteaof
        | NodeCommand::Config(ConfigCommand::Rewrite) => Some(NO_FILES),
        NodeCommand::Cluster(ClusterCommand::Kvorum) if !args.get(2).is_some_and(is_report) => Some(NO_LAYOUT),
        NodeCommand::Cluster(
            ClusterCommand::Failover | ClusterCommand::Change(ClusterChange::Meet | ClusterChange::Forget),
        ) => Some(NO_LAYOUT),
        // Any other command works as on a server in plain mode.
        _ => None,
    }
}
