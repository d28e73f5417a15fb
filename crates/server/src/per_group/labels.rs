//! One group's part of a query of time series by label, at the group's leader. The question is a `Task::Labels` and the
//! command's words.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use kvorum_command::{Argv, FoundGroups, FoundSeries, LabelPart, LabelQuery, LabelScope, NodeCommand, Run, WireError};
use kvorum_group::Group;
use kvorum_keyspace::Time;
use kvorum_protocol::slot::SlotSet;
use kvorum_protocol::{Args, OwnedArgs};
use kvorum_runtime::clock::Boottime;
use kvorum_runtime::task;
use serde::de::{SeqAccess, Visitor};
use serde::{Deserialize, Deserializer, Serialize};

use crate::clients::ReplyLimits;
use crate::per_group::keyed::Failure;
use crate::per_group::question::Covered;
use crate::per_group::reads::read_leading;
use crate::session::Session;

/// How long a query may run in one group. It holds up no write meanwhile.
const QUERY_TIME_MAX: Duration = Duration::from_secs(30);
/// A list is allocated for at most so many series before they are read. The limit on a group's part allows no more.
const SERIES_COUNT_MAX: usize = 1 << 20;

#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum Labelled {
    Found(#[serde(deserialize_with = "deserialize_series")] Vec<FoundSeries>),
    /// The series would take about so many bytes. The origin has to ask again with a larger memory allowance.
    NeedsMemory(usize),
    /// Only in answer to a `Task::LabelGroups`.
    Grouped(FoundGroups),
}

/// Allocates the list once. serde's own list keeps doubling, which leaves as much freed memory behind as it takes.
fn deserialize_series<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Vec<FoundSeries>, D::Error> {
    struct List;

    impl<'de> Visitor<'de> for List {
        type Value = Vec<FoundSeries>;

        fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
            formatter.write_str("a list of series")
        }

        fn visit_seq<A: SeqAccess<'de>>(self, mut input: A) -> Result<Self::Value, A::Error> {
            let mut list = Vec::with_capacity(input.size_hint().unwrap_or(0).min(SERIES_COUNT_MAX));
            while let Some(series) = input.next_element()? {
                list.push(series);
            }
            Ok(list)
        }
    }

    deserializer.deserialize_seq(List)
}

/// § Once the leadership is confirmed, the replica has every write that was acknowledged before the call, and its
/// buckets only move forward from there. A slot that arrives later brings all its earlier writes. So the long read that
/// follows needs no lease. `reduces` is set for a query with GROUPBY.
pub(super) async fn find_series(
    limits: &ReplyLimits<'_>,
    session: &Session,
    group: &Arc<Group>,
    (wanted, available_bytes, reduces): (SlotSet, usize, bool),
    args: &Args<'_>,
) -> Result<Covered<Labelled>, Failure> {
    let row = kvorum_command::table::resolve(args)?;
    let Run::Node(NodeCommand::Labels(which)) = row.run else {
        return Err(WireError::Misunderstood.into());
    };
    let time = Time { marking: session.marking(limits.local), ..read_leading(group, Group::time).await? };
    let permit = limits.computing.clone().acquire_owned().await.map_err(|_| Failure::NotDone)?;
    task::name_command(row.name);
    let words = OwnedArgs::copy(args);
    let replica = group.clone();
    let database = session.database;
    let find = move || {
        let _permit = permit;
        let began = Boottime::now();
        let is_over = || Boottime::now().saturating_since(began) > QUERY_TIME_MAX;
        let is_loading = || replica.is_following() && replica.lacks_snapshot();
        let query = LabelQuery::parse(which, Argv::of_request(words.args()))?;
        let scope =
            LabelScope { keyspace: replica.keyspace(), database, time, available_bytes, reduces, is_over: &is_over };
        let part = (!is_loading()).then(|| query.find(&wanted, &scope));
        // § A new snapshot of a followed Redis may have begun to replace the keys during the read.
        part.filter(|_| !is_loading()).ok_or(WireError::Loading)?
    };
    let LabelPart { slots, series, groups, needs_stamp, needed_bytes, .. } =
        kvorum_raft::blocking(find).await.map_err(|_| Failure::NotDone)??;
    if let Some(bytes) = needed_bytes {
        task::drop_elsewhere((series, groups));
        return Ok(Covered { slots: wanted, value: Labelled::NeedsMemory(bytes) });
    }
    if needs_stamp {
        group.stamp().await;
    }
    Ok(Covered { slots, value: if reduces { Labelled::Grouped(groups) } else { Labelled::Found(series) } })
}
