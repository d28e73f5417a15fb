//! docs/reference/commands.md is generated from the command table. After a change to the table, run
//! `KVORUM_UPDATE_DOCS=1 cargo test --test main command_docs`.

use std::path::Path;

use kvorum::command::{Group, Row, Run, table};

const INTRODUCTION: &str = "\
# Commands

<!-- Generated from the command table: KVORUM_UPDATE_DOCS=1 cargo test --test main command_docs -->

These are all the commands that Kvorum knows; any other gets Redis's unknown-command error. Replies are Redis's, apart
from the differences in [compatibility.md](compatibility.md). In a cluster with several groups, the keys of one command
must share a key slot: give them a common hash tag, as in `{user:1}:name`.

In the syntax, `[a]` is optional, `a | b` is a choice, and `a...` is one or more. *Since* is the Kvorum release that
added the command.
";

fn page() -> String {
    let mut page = INTRODUCTION.to_owned();
    for group in Group::ALL {
        let (first, rest) = group.text().split_at(1);
        page += &format!("\n## {}{rest}\n\n| command | what it does | since |\n|---|---|---|\n", first.to_uppercase());
        let is_listed = |row: &&Row| row.docs.group == *group && !matches!(row.run, Run::Container);
        let mut rows: Vec<&Row> = table::rows_and_subcommands().filter(is_listed).collect();
        rows.sort_by_key(|row| row.name.replace('|', " "));
        for row in rows {
            let usage = format!("{} {}", row.name.replace('|', " ").to_uppercase(), row.docs.syntax);
            page +=
                &format!("| `{}` | {} | {} |\n", usage.trim().replace('|', "\\|"), row.docs.summary, row.docs.since);
        }
    }
    page
}

#[test]
fn the_page_of_commands_is_current() {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("docs/reference/commands.md");
    if std::env::var_os("KVORUM_UPDATE_DOCS").is_some() {
        std::fs::write(&path, page()).unwrap();
    }
    let is_current = std::fs::read_to_string(&path).unwrap() == page();
    assert!(
        is_current,
        "docs/reference/commands.md is stale: KVORUM_UPDATE_DOCS=1 cargo test --test main command_docs"
    );
}
