//! Asks all servers and proxies about their keys and their slow commands, and answers for this node. Unlike most
//! questions to peers, these are also asked in cluster mode.
//!
//! § Each node leaves out the keys that the asking user may not read. A node that gives no answer is named in the
//! result.

use std::collections::BTreeSet;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::{join, join_all};
use kvorum_command::NodeCommand;
use kvorum_command::acl::Permissions;
use kvorum_protocol::OwnedArgs;
use kvorum_runtime::collections::{CollectTree, SortedMap};
use kvorum_topology::NodeId;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::commands::info::key_scan::SCAN_WAIT_MAX;
use crate::commands::info::{activity, key_prefixes, largest_keys};
use crate::commands::peer_questions::{Question, ask_within, encode};
use crate::local_node::LocalNode;
use crate::search::SearchFigures;
use crate::shared::Diagnostics;
use crate::stats::{KeyName, Load, Metric, Owner, Plan, Report, SpreadRefusals};

/// How many keys the status page lists.
pub(super) const LISTED_KEYS_MAX: usize = 20;
/// How long the status page counts requests.
pub(super) const MEASURED_TIME: Duration = Duration::from_secs(3);
const ANSWER_WAIT_MAX: Duration = Duration::from_secs(2);
/// An answer must fit into a frame of 256 KiB.
const SLOW_PAGE_BYTES_MAX: usize = 224 << 10;

/// Each with its answer. `reader` is the user's encoded [`Permissions`].
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) enum Survey {
    /// Whether a session of HOTKEYS is active.
    IsActive,
    /// Nothing.
    Start(Owner, Plan),
    /// Whether a session of HOTKEYS was active.
    Stop,
    /// Nothing.
    Reset,
    /// An `Option<Report>`.
    Report { owner: Owner, reader: Bytes },
    /// A `Scanned`.
    Largest { reader: Bytes },
    /// The node's `SpreadRefusals`.
    Refusals { reader: Bytes },
    /// A `SlowPage`.
    SlowLog { count: usize },
    /// Nothing.
    ResetSlowLog,
    /// A `Sampled`.
    Prefixes { reader: Bytes },
    /// An `ActivityReport`.
    Activity,
    /// The `SearchFigures` of the groups that the node leads.
    Search,
}

/// The hottest keys of the cluster, for the status page.
#[derive(Debug)]
pub struct HottestKeys {
    /// With their loads per 1000 seconds.
    pub keys: Vec<(KeyName, Load)>,
    pub nodes_not_covered: Vec<String>,
}

impl Survey {
    /// This node's encoded answer.
    pub async fn answer(self, diagnostics: &Diagnostics<'_>) -> Option<Vec<u8>> {
        Some(match self {
            Self::IsActive => encode(&diagnostics.hot_keys.is_active(Owner::Command)),
            Self::Start(owner, plan) => {
                diagnostics.hot_keys.start(owner, plan);
                Vec::new()
            }
            Self::Stop => encode(&diagnostics.hot_keys.stop()),
            Self::Reset => {
                diagnostics.hot_keys.reset();
                Vec::new()
            }
            Self::Report { owner, reader } => {
                let hot_keys = diagnostics.hot_keys.clone();
                kvorum_raft::blocking(move || encode(&hot_keys.report(owner, &Permissions::decode(&reader))))
                    .await
                    .ok()?
            }
            Self::Largest { reader } => encode(&largest_keys::scan_here(diagnostics, reader).await?),
            Self::Refusals { reader } => encode(&diagnostics.stats.spread_refusals_for(&Permissions::decode(&reader))),
            Self::SlowLog { count } => encode(&diagnostics.slowlog.newest(count, SLOW_PAGE_BYTES_MAX)),
            Self::ResetSlowLog => {
                diagnostics.slowlog.reset();
                Vec::new()
            }
            Self::Prefixes { reader } => encode(&Box::pin(key_prefixes::sample_here(diagnostics, reader)).await?),
            Self::Activity => encode(&activity::report_here(diagnostics.local)),
            Self::Search => encode(&diagnostics.searches.led_figures(&diagnostics.local.control)),
        })
    }

    /// The answers of this node and of every peer that answers in time.
    pub(super) async fn ask_everywhere<T: DeserializeOwned>(
        self,
        diagnostics: &Diagnostics<'_>,
    ) -> SortedMap<NodeId, T> {
        let (own, mut answers) = join(self.clone().answer(diagnostics), self.ask_peers(diagnostics)).await;
        let own = own.and_then(|own| postcard::from_bytes(&own).ok());
        answers.extend(own.map(|own| (diagnostics.local.control.replicas.node(), own)));
        answers
    }

    /// The answers of the peers that answer in time.
    pub(super) async fn ask_peers<T: DeserializeOwned>(self, diagnostics: &Diagnostics<'_>) -> SortedMap<NodeId, T> {
        let is_scan = matches!(self, Self::Largest { .. } | Self::Prefixes { .. });
        let is_about_data = is_scan || matches!(self, Self::Activity);
        let wait_max = if is_scan { SCAN_WAIT_MAX } else { ANSWER_WAIT_MAX };
        let question = &Question::Keys(self);
        let mut peers = diagnostics.local.control.peers.responsive_peers();
        peers.retain(|node| !(is_about_data && node.is_proxy()));
        let ask = |node| async move { Some((node, ask_within(diagnostics.local, node, question, wait_max).await?)) };
        join_all(peers.into_iter().map(ask)).await.into_iter().flatten().collect()
    }
}

/// Checks that a user has the commands that give the same information as a table. The error says what is missing.
pub fn check_reader(commands: &[&str], reader: &Permissions, local: &LocalNode) -> Result<(), String> {
    for name in commands {
        let row = local.command_names.lookup_full(name.as_bytes());
        let row = row.ok_or_else(|| format!("rename-command has taken away {name}, which this table needs"))?;
        let words = OwnedArgs::from_words(&name.split('|').collect::<Vec<_>>());
        if !reader.allows_command(row, &words.args()) {
            return Err(format!("this table needs a user with the ACL rules +{}", commands.join(" +")));
        }
        // § The slow log has the arguments of all databases.
        if matches!(row.node_command(), Some(NodeCommand::Slowlog(_)))
            && reader.check_in(0, row, &words.args()).is_err()
        {
            return Err("this table needs a user that may use all databases".to_owned());
        }
    }
    Ok(())
}

/// The search indexes of all groups, each counted at its leader, and the queries of all nodes.
pub async fn search_figures(diagnostics: &Diagnostics<'_>) -> SearchFigures {
    Survey::Search.ask_everywhere(diagnostics).await.into_values().fold(SearchFigures::default(), SearchFigures::plus)
}

/// The report of each node that has a session of this owner.
pub(super) async fn reports(
    owner: Owner,
    reader: &Permissions,
    diagnostics: &Diagnostics<'_>,
) -> SortedMap<NodeId, Report> {
    let survey = Survey::Report { owner, reader: reader.encoded().clone() };
    let answers = survey.ask_everywhere::<Option<Report>>(diagnostics).await;
    answers.into_iter().filter_map(|(node, report)| Some((node, report?))).collect()
}

/// The addresses of the servers and proxies that have no report, sorted.
pub(super) fn nodes_not_covered<T>(reports: &SortedMap<NodeId, T>, local: &LocalNode) -> Vec<String> {
    let topology = local.control.replicas.topology();
    let servers = topology.nodes().iter().map(|(node, info)| (node, info.address().to_string()));
    let proxies = topology.proxies().iter().map(|(node, info)| (node, info.address.clone()));
    let (covered, missing): (Vec<_>, Vec<_>) = servers.chain(proxies).partition(|(node, _)| reports.contains_key(node));
    // A proxy that has restarted is listed under its old id too, for a while.
    let is_covered = |address: &String| covered.iter().any(|(_, other)| other == address);
    let missing = missing.into_iter().map(|(_, address)| address).filter(|address| !is_covered(address));
    missing.collect_tree::<BTreeSet<_>>().into_iter().collect()
}

/// Counts the cluster's requests for a few seconds.
pub async fn hottest_keys(reader: &Permissions, diagnostics: &Diagnostics<'_>) -> HottestKeys {
    // The session outlasts the wait, so that it is still there when its report is asked for.
    let mut plan = Plan::new(vec![Metric::Requests]);
    plan.duration = Some(MEASURED_TIME + 2 * ANSWER_WAIT_MAX);
    Survey::Start(Owner::StatusPage, plan).ask_everywhere::<()>(diagnostics).await;
    tokio::time::sleep(MEASURED_TIME).await;
    let reports = reports(Owner::StatusPage, reader, diagnostics).await;
    let rates = reports.values().flat_map(|report| {
        // A node that was counting for another visitor already has counted for longer.
        let rate = |sum: u64| (sum as f64 * 1e6 / report.times.elapsed_ms.max(1) as f64) as u64;
        report.keys.iter().flatten().map(move |(name, load)| {
            let Load { requests, cpu_ns, net_bytes } = *load;
            (name.clone(), Load { requests: rate(requests), cpu_ns: rate(cpu_ns), net_bytes: rate(net_bytes) })
        })
    });
    let mut keys = Metric::Requests.rank(rates);
    keys.truncate(LISTED_KEYS_MAX);
    HottestKeys { keys, nodes_not_covered: nodes_not_covered(&reports, diagnostics.local) }
}

/// The refusals for `--spread` on all servers and proxies that answer, and the last of them if `reader` may see it.
pub async fn spread_refusals(reader: &Permissions, diagnostics: &Diagnostics<'_>) -> SpreadRefusals {
    let survey = Survey::Refusals { reader: reader.encoded().clone() };
    let all: Vec<SpreadRefusals> = survey.ask_everywhere(diagnostics).await.into_values().collect();
    let count = all.iter().map(|own| own.count).fold(0, u64::saturating_add);
    SpreadRefusals { count, last: all.into_iter().filter_map(|own| own.last).max_by_key(|last| last.time_ms) }
}
