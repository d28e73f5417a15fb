//! Asks all servers and proxies about their hot, large and refused keys, and answers for this node. Unlike most
//! questions to peers, these are also asked in cluster mode.
//!
//! § Each node leaves out the keys that the asking user may not read. A node that gives no answer is named in the
//! result.

use std::collections::BTreeSet;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::{join, join_all};
use kvorum_command::acl::Permissions;
use kvorum_runtime::collections::{CollectTree, SortedMap};
use kvorum_topology::NodeId;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::clients::Diagnostics;
use crate::commands::info::largest_keys::{self, LARGEST_WAIT_MAX};
use crate::commands::peer_questions::{Question, ask_within, encode};
use crate::local_node::LocalNode;
use crate::stats::{KeyName, Load, Metric, Owner, Plan, Report, SpreadRefusals};

/// How many keys the status page lists.
pub(super) const LISTED_KEYS_MAX: usize = 20;
/// How long the status page counts requests.
const MEASURED_TIME: Duration = Duration::from_secs(3);
const ANSWER_WAIT_MAX: Duration = Duration::from_secs(2);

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
        })
    }

    /// The answers of this node and of every peer that answers in time.
    pub(super) async fn ask_everywhere<T: DeserializeOwned>(
        self,
        diagnostics: &Diagnostics<'_>,
    ) -> SortedMap<NodeId, T> {
        let is_about_data = matches!(self, Self::Largest { .. });
        let wait_max = if is_about_data { LARGEST_WAIT_MAX } else { ANSWER_WAIT_MAX };
        let question = &Question::Keys(self.clone());
        let mut peers = diagnostics.local.control.peers.responsive_peers();
        peers.retain(|node| !(is_about_data && node.is_proxy()));
        let ask = |node| async move { Some((node, ask_within(diagnostics.local, node, question, wait_max).await?)) };
        let (own, answers) = join(self.answer(diagnostics), join_all(peers.into_iter().map(ask))).await;
        let own =
            own.and_then(|own| Some((diagnostics.local.control.replicas.node(), postcard::from_bytes(&own).ok()?)));
        answers.into_iter().flatten().chain(own).collect()
    }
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
pub(super) fn nodes_not_covered(reports: &SortedMap<NodeId, Report>, local: &LocalNode) -> Vec<String> {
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
