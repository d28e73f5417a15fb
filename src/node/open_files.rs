//! How many files and sockets the process may have open, and how many clients that limit allows.
//!
//! Without free file descriptors the node could not begin a log segment, write a snapshot or accept a peer. So some are
//! reserved for that, and clients get the rest. As in Redis the soft limit is raised to the hard one, and `maxclients`
//! lowered where that does not suffice.

use kvorum_config::Config;
use kvorum_keyspace::spill::segment_count_max;
use kvorum_runtime::platform::raise_open_files_limit;

use super::NodeError;

/// File descriptors reserved for log segments, snapshots (written, sent and received), peers, the HTTP port, and each
/// worker thread's poller.
const RESERVED: u64 = 256;
/// As many as `maxclients` can ask for.
const OPEN_FILES_MAX: u64 = 1_000_000 + RESERVED;

/// Lowers `maxclients` if need be; returns the most that it may be set to later.
pub fn make_room_for_clients(config: &mut Config) -> Result<u32, NodeError> {
    let most = clients_max(limit_beside_spilling(config)?)?.div_ceil(port_count(config));
    if config.maxclients > most {
        tracing::warn!(
            asked_for = config.maxclients,
            maxclients = most,
            reserved = RESERVED,
            "the limit of open files is too low for maxclients, which is lowered: raise the hard limit (ulimit -Hn, LimitNOFILE)"
        );
        config.maxclients = most;
    }
    Ok(most)
}

/// How many side links to peers may be open: a quarter of the reserve, and what `maxclients` leaves unused.
pub fn side_links_max(config: &Config) -> usize {
    let for_clients = limit_beside_spilling(config).and_then(clients_max).unwrap_or(0);
    (RESERVED / 4) as usize + for_clients.saturating_sub(config.maxclients.saturating_mul(port_count(config))) as usize
}

/// Each segment of cold strings stays open.
fn limit_beside_spilling(config: &Config) -> Result<u64, NodeError> {
    let limit = raise_open_files_limit(OPEN_FILES_MAX);
    let count = segment_count_max(config.spill_max.0);
    if count > 0 && limit <= RESERVED + count {
        return Err(
            format!("spill-max needs {count} open files more than the limit of {limit} leaves (ulimit -n)").into()
        );
    }
    Ok(limit - count)
}

/// The Sentinel port admits `maxclients` connections of its own.
fn port_count(config: &Config) -> u32 {
    1 + u32::from(config.sentinel_port().is_some())
}

fn clients_max(limit: u64) -> Result<u32, NodeError> {
    match limit.min(OPEN_FILES_MAX).saturating_sub(RESERVED) {
        0 => Err(format!(
            "at most {limit} files may be open (ulimit -n), and a node needs {RESERVED} beside its clients: raise the limit to {} at least",
            RESERVED + 1
        )
        .into()),
        most => Ok(u32::try_from(most).expect("below OPEN_FILES_MAX")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn clients_get_what_the_reserve_leaves() {
        for (limit, most) in [(RESERVED + 1, 1), (1024, 768), (u64::MAX, 1_000_000)] {
            assert_eq!(clients_max(limit).unwrap(), most);
        }
        for limit in [0, 100, RESERVED] {
            let error = clients_max(limit).unwrap_err().to_string();
            assert!(
                error.contains(&format!("at most {limit} files")) && error.contains("raise the limit to 257"),
                "{error}"
            );
        }
    }
}
