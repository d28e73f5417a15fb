//! `X HELP`, derived from the table.

use kvorum_protocol::{Args, Reply};

use crate::spec::Row;
use crate::table;

/// Answers the `HELP` of the command that `args[0]` names.
pub fn reply(args: &Args<'_>, reply: &mut Reply) {
    let row = table::lookup(&args[0]).expect("the request was resolved by this name");
    // DEBUG has no rows for its subcommands: its own syntax lists them.
    let described = if row.is_container() { row.subcommands } else { std::slice::from_ref(row) };
    let mut described: Vec<&Row> = described.iter().collect();
    described.sort_by_key(|row| (row.name.ends_with("|help"), row.name));
    reply.array(1 + 2 * described.len());
    reply.simple(&format!("{} <subcommand> [argument ...], with one of these subcommands:", row.name.to_uppercase()));
    for row in described {
        let name = row.name.split_once('|').map_or("", |(_, name)| name).to_uppercase();
        reply.simple(format!("{name} {}", row.docs.syntax).trim());
        reply.simple(&format!("    {}", row.docs.summary));
    }
}
