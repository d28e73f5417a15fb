//! `kvorum cluster prefixes`: which keys fill the memory, and which are read, missed, evicted or expire.

use indicatif::HumanBytes;
use kvorum_server::{PrefixRow, PrefixTable};

use super::operate::{Members, parse};
use crate::web::columns;

/// The text to print.
pub fn prefixes(members: &Members, json: bool) -> Result<String, String> {
    let table: PrefixTable = parse(members.first(), &members.order(&["PREFIXES"])?)?;
    if json {
        return Ok(serde_json::to_string_pretty(&table).expect("a table has only string keys") + "\n");
    }
    let titles = ["PREFIX", "KEYS", "MEMORY", "HITS/S", "MISSES/S", "EVICTIONS/S", "EXPIRIES/S"];
    let mut text = columns(&titles, table.prefixes.iter().map(cells).collect());
    text += &format!("\n\nScanned {} of {} keys.\n", table.keys_scanned, table.keys_scanned + table.keys_skipped);
    for group in table.groups_not_covered {
        text += &format!("Group {group} is left out: its leader is away or busy with other scans.\n");
    }
    Ok(text)
}

fn cells(row: &PrefixRow) -> Vec<String> {
    let prefix = if row.prefix.is_empty() { "(all other keys)" } else { &row.prefix };
    let rates = [row.hits_per_second, row.misses_per_second, row.evictions_per_second, row.expiries_per_second];
    let sizes = [prefix.to_owned(), row.keys.to_string(), HumanBytes(row.memory_bytes).to_string()];
    sizes.into_iter().chain(rates.map(|rate| rate.to_string())).collect()
}
