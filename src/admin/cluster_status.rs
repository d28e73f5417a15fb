//! `kvorum cluster status`: the cluster as one node sees it, as a table or as JSON.

use std::time::Duration;

use kvorum_config::HostPort;
use kvorum_topology::ClusterStatus;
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
    let mut client = Connection::open(node, access, REPLY_TIME_MAX).map_err(|error| error.to_string())?;
    let reply = client.request(&["CLUSTER", "KVORUM", "STATUS"]).map_err(|error| error.to_string())?;
    let status: ClusterStatus =
        serde_json::from_str(&reply).map_err(|error| format!("{node} is not a Kvorum of this version: {error}"))?;
    if json {
        let report = Report { health: Verdict::of(&status), status };
        return Ok(serde_json::to_string_pretty(&report).expect("a status has only string keys"));
    }
    Ok(table(&status))
}
