//! `kvorum cluster status`: the cluster as one node sees it, as a table or as JSON. `kvorum cluster locate`
//! finds one key in it.

use std::time::Duration;

use kvorum_config::HostPort;
use kvorum_protocol::slot::Spread;
use kvorum_topology::{ClusterStatus, GroupStatus};
use kvorum_transfer::client::{Access, Connection};

use crate::web::{Verdict, table};

const REPLY_TIME_MAX: Duration = Duration::from_secs(5);

#[derive(serde::Serialize)]
struct Report {
    #[serde(flatten)]
    status: ClusterStatus,
    health: Verdict,
}

/// The text to print.
pub fn cluster_status(node: &HostPort, access: &Access, json: bool) -> Result<String, String> {
    let status = ask_status(node, access)?;
    if json {
        let report = Report { health: Verdict::of(&status), status };
        return Ok(serde_json::to_string_pretty(&report).expect("a status has only string keys"));
    }
    Ok(table(&status))
}

/// The text to print.
pub fn locate(node: &HostPort, access: &Access, key: &str) -> Result<String, String> {
    let status = ask_status(node, access)?;
    let spread = status.spread.as_ref().map(|spread| Spread::new(&spread.prefixes)).unwrap_or_default();
    let key_slot = spread.key_slot_of(key.as_bytes());
    let slot = key_slot.slot().get();
    let owns = |group: &&GroupStatus| group.slot_ranges.iter().any(|(first, last)| (*first..=*last).contains(&slot));
    let group = status.groups.iter().find(owns).ok_or_else(|| format!("{node} knows no group for slot {slot}"))?;
    let leader = status.nodes.iter().find(|node| group.leader.as_ref() == Some(&node.id));
    let leader = leader.map_or("none at the moment", |node| &node.address);
    let home = if !spread.is_empty() && spread.prefix_of(key.as_bytes()).is_none() { " (at home)" } else { "" };
    Ok(format!("key slot  {}{home}\nslot      {slot}\ngroup     {}\nleader    {leader}\n", key_slot.get(), group.id))
}

pub(super) fn ask_status(node: &HostPort, access: &Access) -> Result<ClusterStatus, String> {
    let mut client = Connection::open(node, access, REPLY_TIME_MAX).map_err(|error| error.to_string())?;
    let reply = client.request(&["CLUSTER", "KVORUM", "STATUS"]).map_err(|error| error.to_string())?;
    serde_json::from_str(&reply).map_err(|error| format!("{node} is not a Kvorum of this version: {error}"))
}
