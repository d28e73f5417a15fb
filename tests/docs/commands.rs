//! Generates the reference of the commands from the command table.

use kvorum_command::{Group, Row, Run, table};

use super::pages::{assert_current, read};

const INTRODUCTION: &str = "\
# Commands

These are all the commands that Kvorum knows. [Compatibility](compatibility.md) lists
[those that it lacks](compatibility.md#what-kvorum-lacks), where replies differ from Redis's, and
[which keys one command may combine](compatibility.md#slots-and-databases). A node *answers for* the groups that it
leads, or for all groups in [plain mode](../use/plain-mode.md).

In the syntax, `[a]` is optional, `a | b` is a choice, and `a...` is one or more. *Since* is the Kvorum release that
added the command.
";

fn page() -> String {
    let mut page = INTRODUCTION.to_owned();
    for group in Group::ALL {
        let title = group.text().replace("json", "JSON").replace("bf", "Bloom filters");
        let title = title.replace("cf", "Cuckoo filters").replace("cms", "Count-min sketches");
        let title = title.replace("vector_set", "vector sets").replace("timeseries", "time series");
        let title = title.replace("topk", "Top-k").replace("tdigest", "T-digest");
        let (first, rest) = title.split_at(1);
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
    assert_current("docs/reference/commands.md", &page());
}

#[test]
fn no_command_that_exists_is_listed_as_missing() {
    let page = read("docs/reference/compatibility.md");
    let list = page.split_once("| Missing commands |").unwrap().1.split_once("\n\n").unwrap().0;
    let cells = list.lines().filter_map(|line| line.split('|').nth(2));
    let missing: Vec<_> = cells.flat_map(|cell| cell.split('`').skip(1).step_by(2)).collect();
    assert!(!missing.is_empty());
    for row in table::rows_and_subcommands() {
        let name = row.name.replace('|', " ").to_uppercase();
        assert!(!missing.contains(&name.as_str()), "{name} exists");
    }
}
