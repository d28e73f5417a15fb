//! The command table: built once from the families' declarations, and searched by name or by op code. Hot path.

use std::sync::LazyLock;

use kvorum_protocol::Args;
use kvorum_runtime::collections::SortedMap;
use kvorum_topology::LATEST_LEVEL;

use crate::errors::WireError;
use crate::families::{FAMILIES, OPS_WITHOUT_A_ROW, SET_IF, SET_IF_EQUAL};
use crate::spec::{
    Applier, Declaration, DocsLine, Duration, Flag, Growth, Mark, OpCode, Row, Run, RunApplier, WholeValue,
};

static TABLE: LazyLock<Table> = LazyLock::new(Table::build);

struct Table {
    /// Without subcommands. A row is known by its address, which never changes.
    rows: &'static [Row],
    /// A hash table with open addressing. Its size is a power of two, and it is at most a quarter full.
    by_name: Vec<Option<&'static Row>>,
    name_bytes_max: usize,
    by_code: [Option<Applier>; OpCode::COUNT],
    row_by_code: [Option<&'static Row>; OpCode::COUNT],
    may_feed: [bool; OpCode::COUNT],
    growth: [Option<Growth>; OpCode::COUNT],
}

/// All rows, without subcommands.
pub fn rows() -> impl Iterator<Item = &'static Row> {
    TABLE.rows.iter()
}

/// All rows, each container followed by its subcommands.
pub fn rows_and_subcommands() -> impl Iterator<Item = &'static Row> {
    with_subcommands(TABLE.rows)
}

/// The row of a command's first word, in any case.
pub fn lookup(name: &[u8]) -> Option<&'static Row> {
    let table = &*TABLE;
    if name.len() > table.name_bytes_max {
        return None;
    }
    let mut at = hash(name);
    loop {
        let row = table.by_name[at & (table.by_name.len() - 1)]?;
        if row.is_named(name) {
            return Some(row);
        }
        at += 1;
    }
}

/// The subcommand of `container` that `word` names, in any case.
pub fn subcommand(container: &'static Row, word: &[u8]) -> Option<&'static Row> {
    container.subcommands.iter().find(|row| {
        let short = &row.name.as_bytes()[container.name.len() + 1..];
        short.eq_ignore_ascii_case(word)
    })
}

/// The row that answers a request: the command's or its subcommand's. Checks the number of words.
///
/// Errors: unknown command, unknown subcommand, wrong number of arguments.
pub fn resolve(args: &Args<'_>) -> Result<&'static Row, WireError> {
    let Some(mut row) = args.get(0).and_then(lookup) else {
        return Err(WireError::unknown_command(args));
    };
    if row.is_container()
        && let Some(word) = args.get(1)
    {
        row = subcommand(row, word).ok_or_else(|| WireError::unknown_subcommand(row.name, word))?;
    }
    if row.accepts(args.len()) { Ok(row) } else { Err(WireError::WrongArity(row.name)) }
}

/// The row of a command or, as `container|subcommand`, of a subcommand.
pub fn lookup_full(name: &[u8]) -> Option<&'static Row> {
    match name.iter().position(|byte| *byte == b'|') {
        None => lookup(name),
        Some(at) => subcommand(lookup(&name[..at])?, &name[at + 1..]),
    }
}

/// What applies the ops with this code; `None` if no op has it.
pub(super) fn applier(code: OpCode) -> Option<Applier> {
    *TABLE.by_code.get(usize::from(code.0))?
}

/// The command whose ops have this code; `None` for the ops in `OPS_WITHOUT_A_ROW`.
pub fn row_of(code: OpCode) -> Option<&'static Row> {
    *TABLE.row_by_code.get(usize::from(code.0))?
}

/// What bounds the memory of the ops with this code; `None` for an op that no client's command makes.
#[inline]
pub(super) fn growth(code: OpCode) -> Option<Growth> {
    *TABLE.growth.get(usize::from(code.0))?
}

/// What applies a run of ops with this code; `None` if they are applied one by one.
#[inline]
pub(super) fn run_applier(code: OpCode) -> Option<RunApplier> {
    row_of(code)?.run_applier
}

/// See `Outline::may_feed`.
pub(super) fn may_feed(code: OpCode) -> bool {
    TABLE.may_feed.get(usize::from(code.0)) == Some(&true)
}

/// Whether the op can put a stored value, whatever its size, under another name or into another database.
pub(super) fn moves_values(code: OpCode) -> bool {
    let way = row_of(code).and_then(|row| row.facts.whole_value);
    matches!(way, Some(WholeValue::Renamed | WholeValue::Moved | WholeValue::Swapped))
}

impl Table {
    /// Panics on a mistake in the declarations, which are compiled in, so any test finds it.
    fn build() -> Self {
        let rows: &'static [Row] = declared_rows().leak();
        let mut by_name: Vec<Option<&Row>> = vec![None; (4 * rows.len()).next_power_of_two()];
        for row in rows {
            let mut places = (hash(row.name.as_bytes())..).map(|at| at % by_name.len());
            let free = places.find(|at| by_name[*at].is_none()).expect("the table is never full");
            by_name[free] = Some(row);
        }
        let of_rows = with_subcommands(rows).filter_map(|row| match row.run {
            Run::Write { code, apply, plan: _ } => Some((code, Applier::Planned(apply))),
            Run::Logged { code, run, duration } => Some((code, Applier::Logged { run, duration })),
            Run::Read(_) | Run::Node(_) | Run::Container => None,
        });
        let joint = |(code, run)| (code, Applier::Logged { run, duration: Duration::Short });
        let mut by_code = [None; OpCode::COUNT];
        for (code, applier) in
            of_rows.chain(rows.iter().filter_map(|row| row.joint.map(joint))).chain(OPS_WITHOUT_A_ROW.iter().copied())
        {
            assert!(code.level() <= LATEST_LEVEL, "code {} has no feature level: see `OpCode::level`", code.0);
            assert!(by_code[usize::from(code.0)].replace(applier).is_none(), "two ops have code {}", code.0);
        }
        let name_bytes_max = rows.iter().map(|row| row.name.len()).max().unwrap_or(0);
        let mut row_by_code = [None; OpCode::COUNT];
        for row in with_subcommands(rows) {
            let codes = row.run.plan().map(|(code, _)| code).into_iter().chain(row.joint.map(|(code, _)| code));
            codes.for_each(|code| row_by_code[usize::from(code.0)] = Some(row));
        }
        let may_feed =
            row_by_code.map(|row| row.is_some_and(|row| row.has(Flag::DenyOom) || row.is(Mark::WakesClients)));
        let mut growth = row_by_code.map(|row| row?.growth);
        [SET_IF, SET_IF_EQUAL].iter().for_each(|code| growth[usize::from(code.0)] = Some(Growth::Strings));
        Self { rows, by_name, name_bytes_max, by_code, row_by_code, may_feed, growth }
    }
}

/// Joins each declaration with its line of docs, and each container with its subcommands.
fn declared_rows() -> Vec<Row> {
    let lines = FAMILIES.iter().flat_map(|family| DocsLine::parse_all(family.docs));
    let mut docs: SortedMap<&str, DocsLine> = lines.map(|line| (line.name, line)).collect();
    let mut into_row = |declaration: Declaration, subcommands| {
        let name = declaration.name;
        let line = docs.remove(name).unwrap_or_else(|| panic!("{name} is declared twice or has no line in docs.txt"));
        declaration.into_row(&line, subcommands)
    };
    let mut commands = Vec::new();
    let mut subcommands = SortedMap::<&str, Vec<Row>>::new();
    for declaration in FAMILIES.iter().flat_map(|family| family.blocks).flat_map(|block| block()) {
        match declaration.name.split_once('|') {
            Some((container, _)) => subcommands.entry(container).or_default().push(into_row(declaration, Vec::new())),
            None => commands.push(declaration),
        }
    }
    let mut rows = Vec::new();
    for declaration in commands {
        let own = subcommands.remove(declaration.name).unwrap_or_default();
        rows.push(into_row(declaration, own));
    }
    assert!(docs.is_empty(), "documented but not declared: {:?}", docs.keys());
    assert!(subcommands.is_empty(), "containers that are not declared: {:?}", subcommands.keys());
    rows
}

fn with_subcommands(rows: &'static [Row]) -> impl Iterator<Item = &'static Row> {
    rows.iter().flat_map(|row| std::iter::once(row).chain(row.subcommands))
}

/// The same for a name in any case. The table's contents are fixed, so clients cannot provoke long probe sequences.
fn hash(name: &[u8]) -> usize {
    let sum = name.iter().fold(0u32, |sum, byte| (sum ^ u32::from(byte | 0x20)).wrapping_mul(0x9E37_79B1));
    (sum >> 16) as usize
}

#[cfg(test)]
mod tests {
    use kvorum_protocol::OwnedArgs;

    use super::*;
    use crate::spec::{Flag, key_positions, keys_of};

    #[test]
    fn every_command_is_found_in_any_case() {
        for row in rows_and_subcommands() {
            assert!(std::ptr::eq(lookup_full(row.name.as_bytes()).unwrap(), row));
            assert!(std::ptr::eq(lookup_full(row.name.to_uppercase().as_bytes()).unwrap(), row));
        }
        for name in [&b""[..], b"ge", b"gett", b"get\0", b"bitfield\x7fro", b"no-such-command-anywhere"] {
            assert!(lookup(name).is_none(), "{name:?}");
        }
    }

    #[test]
    fn the_basic_ops_keep_their_own_encoding_and_later_ones_log_their_arguments() {
        for code in (0..=u16::MAX).map(OpCode) {
            match applier(code) {
                None => assert!(code.0 == 0 || code.level() >= LATEST_LEVEL, "{code:?} is free in a released level"),
                Some(Applier::Group) => assert!(code.is_group_wide(), "{code:?}"),
                Some(Applier::Planned(_))
                    if matches!(
                        code,
                        OpCode::EVICT
                            | OpCode::EVICT_VOLATILE
                            | OpCode::EVICT_UNLESS_PERSISTENT_SET
                            | OpCode::EXPIRE_STEP
                    ) => {}
                Some(Applier::Planned(_)) => assert!(code.is_basic() && !code.is_group_wide(), "{code:?}"),
                Some(Applier::Logged { .. }) => assert!(!code.is_basic(), "{code:?}"),
            }
        }
    }

    #[test]
    fn flags_say_what_runs_a_command() {
        for row in rows_and_subcommands() {
            let has_keys = !row.key_specs.is_empty();
            let agrees = match row.run {
                Run::Read(_) => row.has(Flag::Readonly) && has_keys,
                Run::Write { .. } | Run::Logged { .. } => {
                    row.has(Flag::Write) && (has_keys || row.check_reach.is_some())
                }
                Run::Node(_) => !has_keys || !row.has(Flag::Write),
                Run::Container => !has_keys && row.is_container(),
            };
            assert!(agrees, "{}", row.name);
        }
    }

    #[test]
    fn key_ranges_and_key_specs_agree() {
        let words = ["0", "1", "2", "3", "4", "5", "6"];
        for row in rows_and_subcommands().filter(|row| !row.has(Flag::MovableKeys)) {
            for word_count in 1..=words.len() {
                let by_range = key_positions(row, word_count).map(|position| words[position].as_bytes());
                assert!(by_range.eq(keys_of(row, &OwnedArgs::from_words(&words[..word_count]).args())), "{}", row.name);
            }
        }
    }

    #[test]
    fn positions_follow_first_last_and_step() {
        let positions =
            |name: &str, words| key_positions(lookup_full(name.as_bytes()).unwrap(), words).collect::<Vec<_>>();
        assert_eq!(positions("get", 2), [1]);
        assert_eq!(positions("mset", 5), [1, 3]);
        assert_eq!(positions("del", 4), [1, 2, 3]);
        assert_eq!(positions("rename", 3), [1, 2]);
        assert_eq!(positions("bitop", 5), [2, 3, 4]);
        assert_eq!(positions("object|encoding", 3), [2]);
        assert!(positions("ping", 2).is_empty());
    }
}
