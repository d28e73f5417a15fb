//! The facts about a command that other layers need, beyond its keys and its function.
//!
//! § Code outside `families/` asks these, and never compares a command's name. A list of names elsewhere would be wrong
//! without a word for the next command. `declare.rs` has the clause for each fact, and `tests/tidy/commands.rs`
//! enforces the rule.

use kvorum_keyspace::ValueType;
use kvorum_keyspace::types::zset::SortedSet;
use kvorum_protocol::Args;

use crate::parse::Argv;

#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Facts {
    pub marks: &'static [Mark],
    pub plain: Option<Plain>,
    pub timeout: Option<Timeout>,
    pub whole_value: Option<WholeValue>,
    pub touches: Touches,
    pub listing: Option<Listing>,
    pub indexed: Option<Indexed>,
    /// The type that the write adds its arguments to, and the words that make one element (`feed.rs`).
    pub pushes: Option<(ValueType, usize)>,
    pub padding: Option<PaddingFn>,
}

/// Gets the words behind the key, and returns the bytes that the write allocates beyond its request. `None` if the
/// request is malformed.
pub(crate) type PaddingFn = fn(Argv<'_>) -> Option<usize>;

/// The facts that a command either has or lacks.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Mark {
    /// § The command empties a full node, so its ops take no memory for each key.
    DeletesKeys,
    /// The write replaces its destination and changes no other value, so it copies nothing (`copies.rs`).
    ReplacesKey,
    /// The write reads a stored string, although it is of no family of strings (`cold_keys.rs`).
    ReadsStrings,
    /// The write is of a family of strings, but never reads the old string.
    IgnoresStrings,
    /// Without any option but an expiry, the write of an absent key is a *fill*, which a cache may acknowledge early.
    Fills,
    /// The write can give blocked clients something to take, although it is allowed when memory is full.
    WakesClients,
    /// Every repetition of the write may add more: a pending entry or a consumer.
    AddsPending,
    /// The write has a stream's options for trimming behind its key.
    TrimsStream,
    /// The write has a count, so many pairs of key and value, and then the options of SET.
    HasOptionsBehindPairs,
    /// The read always looks at the other series of its key's compaction rules, not only with LATEST.
    ReadsLinks,
    /// In RESP2 the command answers a timeout with a null array, but with a null string if it cannot wait.
    NullWithoutWait,
    /// CLIENT PAUSE WRITE holds the read back, as Redis documents.
    PausedAsWrite,
    /// The command does not count as the one to which CLIENT CACHING applies.
    KeepsCaching,
}

/// § A plain write adds about its own size to the data and has a short reply. So nothing can be found at apply for
/// which its transaction would have to be refused, and a transaction of such writes needs no evaluation.
#[derive(Debug, Clone, Copy)]
pub enum Plain {
    Always,
    /// Always, but the write walks a collection.
    Walking,
    If(fn(&Args<'_>) -> bool),
}

/// Where a blocking command has its timeout.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Timeout {
    /// Seconds, as the first argument.
    First,
    /// Seconds, as the last argument.
    Last,
    /// Milliseconds, behind the option BLOCK. Without that option the command does not block.
    BlockOption,
}

/// How a write brings a value, whatever its size, under a key or into a database.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum WholeValue {
    /// From the first key to the second.
    Renamed,
    /// From the first key to the second, perhaps in the database behind the option DB.
    Copied,
    /// To the database behind the key.
    Moved,
    /// All values of the two databases that the arguments name.
    Swapped,
    /// From a payload of DUMP.
    Restored,
}

/// Where a write changes a stored value, which decides how much it copies of a shared one (`copies.rs`).
#[derive(Debug, Clone, Copy, Default)]
pub(crate) enum Touches {
    /// No part of a string, the ends of a list, and otherwise as many places as the type changes for each argument.
    #[default]
    Usual,
    /// This many pieces of a string.
    Pieces(usize),
    /// A piece of a string for each edit that the op has space for.
    PiecePerEdit,
    /// This many places anywhere in a list.
    Places(u64),
    /// The items of a list that equal the third argument, up to the count in the second.
    EqualItems,
    /// As many members of a set or a sorted set as the last argument says, or one.
    Popped,
    /// One member at an end of a sorted set.
    OnePopped,
    /// A range of a sorted set. The function counts the members that leave the table of members one by one.
    Range(fn(Argv<'_>, &SortedSet) -> Option<usize>),
    /// All of a cuckoo filter.
    Compacted,
    /// All of a cuckoo filter, if one more deletion makes a compaction due.
    CompactedIfDue,
    /// The ends of a stream. The options for trimming and for idempotence touch more.
    StreamEnds,
    /// Any of a stream's pending entries and producers.
    Pending,
    /// The same, unless the write only reads new entries.
    PendingOrNew,
}

/// How many stored elements the reply of a write has (`listing.rs`).
#[derive(Debug, Clone, Copy)]
pub(crate) enum Listing {
    /// The write pops them from the first of its keys that exists.
    Pops(Count, Side),
    /// About so many from each key.
    About(Count),
    /// At most so many from each key, and usually far fewer. A consumer gets only the end of its stream, and SORT may
    /// store what it finds.
    AtMost(Count),
    /// At most what a search of a sorted set finds. The function estimates its bytes, unless the request is malformed.
    Found(fn(&Args<'_>, &SortedSet) -> Option<usize>),
}

/// Where a request says how many elements it wants.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Count {
    One,
    /// The argument behind the key, or 1.
    Argument,
    /// One for each word behind the first four.
    PerWord,
    /// The option COUNT, with its default.
    OptionOrOne,
    OptionOrHundred,
    OptionOrAll,
    /// The second number of the option LIMIT, or all.
    LimitOrAll,
}

/// The end of a list from which a write pops.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Side {
    /// Also for the other types.
    Left,
    Right,
    /// The argument behind the two keys names it.
    BehindKeys,
    /// A word anywhere in the request names it.
    Keyword,
}

/// What a write's arguments give to the search indexes (`index_worst_case.rs`).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Indexed {
    /// Names and values of a hash's fields.
    Fields,
    /// Triples of a key, a path and a JSON text.
    Texts,
    /// Elements of a JSON array, which follow this many arguments.
    Elements(usize),
}

#[cfg(test)]
mod tests {
    use crate::spec::{Category, Flag, KeyFlag, Row};
    use crate::table;

    fn writes_of(categories: &[Category]) -> impl Iterator<Item = &'static Row> {
        let writes = table::rows_and_subcommands().filter(|row| row.run.plan().is_some());
        writes.filter(|row| categories.iter().any(|category| row.categories.contains(category)))
    }

    #[test]
    fn a_write_that_takes_elements_says_how_many_its_reply_has() {
        let takes =
            |row: &&Row| [KeyFlag::Access, KeyFlag::Delete].iter().all(|flag| row.key_specs[0].flags.contains(flag));
        let rows = writes_of(&[Category::List, Category::Set, Category::SortedSet, Category::Hash]).filter(takes);
        let silent: Vec<_> = rows.filter(|row| row.facts.listing.is_none()).map(|row| row.name).collect();
        assert_eq!(silent, ["smove"], "only SMOVE answers with a number");
    }

    #[test]
    fn a_write_that_grows_a_document_says_what_it_gives_to_indexes() {
        let growing = writes_of(&[Category::Hash, Category::Json]).filter(|row| row.has(Flag::DenyOom));
        let mut silent: Vec<_> = growing.filter(|row| row.facts.indexed.is_none()).map(|row| row.name).collect();
        silent.sort_unstable();
        let of_numbers_and_times = ["hexpire", "hexpireat", "hincrby", "hincrbyfloat", "hpexpire", "hpexpireat"];
        assert_eq!(silent, of_numbers_and_times);
    }

    #[test]
    fn a_plain_write_neither_pads_nor_lists_nor_blocks() {
        let plain: Vec<_> = table::rows_and_subcommands().filter(|row| row.plain().is_some()).collect();
        assert!(plain.len() > 30);
        for row in plain {
            let facts = row.facts;
            assert!(row.run.plan().is_some() && facts.whole_value.is_none(), "{}", row.name);
            assert!(facts.padding.is_none() && facts.listing.is_none() && facts.timeout.is_none(), "{}", row.name);
        }
    }
}
