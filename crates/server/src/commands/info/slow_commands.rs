//! SLOWLOG, and the slow commands of the whole cluster for the status page.
//!
//! A command is logged at the node that has executed it. In plain mode a client does not know that node, so SLOWLOG
//! covers all nodes and proxies there. In cluster mode it is the node's own, since clients ask each node.

use std::cmp::Reverse;

use kvorum_command::{SlowlogCommand, WireError, integer_argument};
use kvorum_protocol::{Args, Reply};
use kvorum_runtime::collections::SortedMap;
use kvorum_topology::NodeId;

use crate::commands::context::CommandContext;
use crate::commands::info::key_surveys::{Survey, nodes_not_covered};
use crate::shared::Diagnostics;
use crate::stats::{SlowEntry, SlowPage};

const SLOWLOG_ENTRIES_DEFAULT: usize = 10;
/// How many commands the status page lists.
const LISTED_COUNT_MAX: usize = 50;

/// The newest slow commands of the cluster.
#[derive(Debug)]
pub struct SlowCommands {
    /// Each with the address of the node that has executed it.
    pub entries: Vec<(String, SlowEntry)>,
    pub nodes_not_covered: Vec<String>,
}

pub async fn slowlog(command: SlowlogCommand, args: &Args<'_>, context: &mut CommandContext<'_>) {
    let diagnostics = context.shared.diagnostics();
    let config = &context.shared.config;
    let has_others = config.is_proxy || diagnostics.local.control.replicas.topology().nodes().len() > 1;
    let covers_cluster = has_others && !config.cluster_enabled;
    match command {
        SlowlogCommand::Len => {
            let len: usize = pages(0, covers_cluster, &diagnostics).await.values().map(|page| page.len).sum();
            context.reply.integer(len as i64);
        }
        SlowlogCommand::Reset => {
            diagnostics.slowlog.reset();
            if covers_cluster {
                Survey::ResetSlowLog.ask_everywhere::<()>(&diagnostics).await;
            }
            context.reply.ok();
        }
        SlowlogCommand::Get => match slowlog_count(args) {
            Ok(count) if covers_cluster => {
                let entries = merged(pages(count, true, &diagnostics).await, count).into_iter();
                let entries: Vec<_> =
                    entries.map(|(_, entry)| SlowEntry { id: id_in_cluster(&entry), ..entry }).collect();
                reply_with(&entries, context.reply);
            }
            Ok(count) => reply_with(&diagnostics.slowlog.newest(count, usize::MAX).entries, context.reply),
            Err(error) => error.reply(context.reply),
        },
    }
}

pub async fn slow_commands(diagnostics: &Diagnostics<'_>) -> SlowCommands {
    let pages = pages(LISTED_COUNT_MAX, true, diagnostics).await;
    let nodes_not_covered = nodes_not_covered(&pages, diagnostics.local);
    let topology = diagnostics.local.control.replicas.topology();
    let address =
        |node| topology.proxies().get(&node).map_or_else(|| topology.name_of(node), |own| own.address.clone());
    let entries = merged(pages, LISTED_COUNT_MAX).into_iter().map(|(node, entry)| (address(node), entry)).collect();
    SlowCommands { entries, nodes_not_covered }
}

async fn pages(count: usize, asks_peers: bool, diagnostics: &Diagnostics<'_>) -> SortedMap<NodeId, SlowPage> {
    let mut pages = if asks_peers { Survey::SlowLog { count }.ask_peers(diagnostics).await } else { SortedMap::new() };
    pages.insert(diagnostics.local.control.replicas.node(), diagnostics.slowlog.newest(count, usize::MAX));
    pages
}

/// Newest first.
fn merged(pages: SortedMap<NodeId, SlowPage>, count: usize) -> Vec<(NodeId, SlowEntry)> {
    let of_node = |(node, page): (NodeId, SlowPage)| page.entries.into_iter().map(move |entry| (node, entry));
    let mut entries: Vec<_> = pages.into_iter().flat_map(of_node).collect();
    entries.sort_by_key(|(_, entry)| Reverse(entry.at));
    entries.truncate(count);
    entries
}

/// An entry's id among those of several nodes. § Monitoring remembers the highest id that it has seen. So ids follow
/// the time, and stay as they are when nodes come, go or restart.
fn id_in_cluster(entry: &SlowEntry) -> u64 {
    entry.at.as_ms().unsigned_abs() * 1000 + entry.id % 1000
}

fn slowlog_count(args: &Args<'_>) -> Result<usize, WireError> {
    if args.len() > 3 {
        return Err(WireError::subcommand_or_arity("SLOWLOG", &args[1]));
    }
    let Some(word) = args.get(2) else { return Ok(SLOWLOG_ENTRIES_DEFAULT) };
    match integer_argument(word).map_err(|_| WireError::SlowlogCount)? {
        -1 => Ok(usize::MAX),
        count => usize::try_from(count).map_err(|_| WireError::SlowlogCount),
    }
}

fn reply_with(entries: &[SlowEntry], reply: &mut Reply) {
    reply.array(entries.len());
    for entry in entries {
        reply.array(6);
        reply.integer(entry.id as i64);
        reply.integer(entry.at.as_ms() / 1000);
        reply.integer(entry.usec as i64);
        reply.array(entry.args.len());
        entry.args.iter().for_each(|arg| reply.bulk(arg));
        reply.bulk(entry.addr.to_string().as_bytes());
        reply.bulk(&entry.name);
    }
}

#[cfg(test)]
mod tests {
    use kvorum_protocol::OwnedArgs;

    use super::*;

    fn words(line: &str) -> OwnedArgs {
        OwnedArgs::from_words(&line.split(' ').collect::<Vec<_>>())
    }

    #[test]
    fn the_slow_log_is_asked_for_in_redis_words() {
        assert_eq!(slowlog_count(&words("slowlog get").args()), Ok(10));
        assert_eq!(slowlog_count(&words("slowlog get -1").args()), Ok(usize::MAX));
        assert_eq!(slowlog_count(&words("slowlog get 0").args()), Ok(0));
        for line in ["slowlog get -2", "slowlog get x"] {
            let error = slowlog_count(&words(line).args()).unwrap_err().to_string();
            assert_eq!(error, "ERR count should be greater than or equal to -1");
        }
        assert_eq!(
            slowlog_count(&words("SLOWLOG GET 1 2").args()).unwrap_err().to_string(),
            "ERR unknown subcommand or wrong number of arguments for 'GET'. Try SLOWLOG HELP."
        );
    }
}
