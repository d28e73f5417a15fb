//! What `COMMAND DOCS`, `HELP` and docs/reference/commands.md say about a command, and the `docs.txt` files that it
//! comes from.
//!
//! Each family has one such file, with one line per command:
//!
//! ```text
//! # A comment.
//! [string 0.1.0]                              the group of the lines below, and the release that added them
//! get key :: O(1) :: Returns the value.       name and syntax (see `syntax.rs`) :: complexity :: summary
//! ```
//!
//! A fourth field, if there is one, is a note on the command's first key specification.

use crate::spec::syntax::{self, Argument};
use kvorum_runtime::feature::FLOOR_LEVEL;

/// The documentation of one command.
#[derive(Debug, Clone, Copy)]
pub struct Docs {
    pub summary: &'static str,
    /// The Kvorum release that added the command.
    pub since: &'static str,
    pub group: Group,
    pub complexity: &'static str,
    /// Always `None`: Kvorum has deprecated no command.
    pub deprecated: Option<Deprecated>,
    /// Always empty: the changelog tells what a release changed.
    pub history: &'static [(&'static str, &'static str)],
    pub arguments: &'static [Argument],
    /// The arguments as people read them: `key [NX | XX]`.
    pub syntax: &'static str,
}

impl Docs {
    /// The feature level that the command needs. A node of the last release does not know the name of a newer one.
    pub fn level(&self) -> u16 {
        if self.since == "0.9.0" { kvorum_topology::LATEST_LEVEL } else { FLOOR_LEVEL }
    }
}

#[derive(Debug, Clone, Copy)]
pub struct Deprecated {
    pub since: &'static str,
    pub replaced_by: &'static str,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Group {
    Generic,
    String,
    Connection,
    Server,
    Cluster,
    Scripting,
    Bitmap,
    Hash,
    List,
    Set,
    SortedSet,
    Stream,
    Pubsub,
    HyperLogLog,
    Geo,
    Transactions,
    Json,
    Bloom,
    Search,
    Cuckoo,
    CountMin,
    TopK,
    TDigest,
    TimeSeries,
    VectorSet,
    Throttle,
}

/// One command's line of a `docs.txt`.
#[derive(Debug, Clone, Copy)]
pub struct DocsLine {
    pub name: &'static str,
    syntax: &'static str,
    complexity: &'static str,
    summary: &'static str,
    pub key_note: Option<&'static str>,
    group: Group,
    since: &'static str,
}

impl Group {
    /// All groups, in the order of docs/reference/commands.md.
    pub const ALL: &[Self] = &[
        Self::String,
        Self::Bitmap,
        Self::Hash,
        Self::List,
        Self::Set,
        Self::SortedSet,
        Self::Stream,
        Self::HyperLogLog,
        Self::Geo,
        Self::Json,
        Self::Bloom,
        Self::Cuckoo,
        Self::CountMin,
        Self::TopK,
        Self::TDigest,
        Self::TimeSeries,
        Self::VectorSet,
        Self::Throttle,
        Self::Search,
        Self::Pubsub,
        Self::Generic,
        Self::Transactions,
        Self::Scripting,
        Self::Connection,
        Self::Server,
        Self::Cluster,
    ];

    pub fn text(self) -> &'static str {
        match self {
            Self::Generic => "generic",
            Self::String => "string",
            Self::Connection => "connection",
            Self::Server => "server",
            Self::Cluster => "cluster",
            Self::Scripting => "scripting",
            Self::Bitmap => "bitmap",
            Self::Hash => "hash",
            Self::List => "list",
            Self::Set => "set",
            Self::SortedSet => "sorted-set",
            Self::Stream => "stream",
            Self::Pubsub => "pubsub",
            Self::HyperLogLog => "hyperloglog",
            Self::Geo => "geo",
            Self::Json => "json",
            Self::Bloom => "bf",
            Self::Search => "search",
            Self::Cuckoo => "cf",
            Self::CountMin => "cms",
            Self::TopK => "topk",
            Self::TDigest => "tdigest",
            Self::TimeSeries => "timeseries",
            Self::VectorSet => "vector_set",
            Self::Throttle => "throttle",
            Self::Transactions => "transactions",
        }
    }
}

impl DocsLine {
    /// The lines of a `docs.txt`. Panics on a malformed file, which is compiled in, so any test finds the mistake.
    pub fn parse_all(file: &'static str) -> Vec<Self> {
        let mut lines = Vec::new();
        let mut section = None;
        for line in file.lines().filter(|line| !line.is_empty() && !line.starts_with('#')) {
            if let Some(header) = line.strip_prefix('[').and_then(|line| line.strip_suffix(']')) {
                let (name, since) = header.split_once(' ').expect("a section names a group and a release");
                let group = Group::ALL.iter().find(|group| group.text() == name).expect("the group exists");
                section = Some((*group, since));
                continue;
            }
            let (group, since) = section.expect("a section comes first");
            let fields: Vec<&str> = line.split(" :: ").collect();
            let [usage, complexity, summary, ref note @ ..] = fields[..] else { panic!("too few fields: {line}") };
            let (name, syntax) = usage.split_once(' ').unwrap_or((usage, ""));
            lines.push(Self { name, syntax, complexity, summary, key_note: note.first().copied(), group, since });
        }
        lines
    }

    /// The docs of a command with this many key specifications.
    pub fn docs(&self, key_spec_count: usize) -> Docs {
        Docs {
            summary: self.summary,
            since: self.since,
            group: self.group,
            complexity: self.complexity,
            deprecated: None,
            history: &[],
            arguments: syntax::parse(self.syntax, key_spec_count),
            syntax: syntax::display(self.syntax).leak(),
        }
    }
}

#[cfg(test)]
mod tests {
    /// § A command under the heading of a release that lacks it would be sent to nodes that do not know it.
    #[test]
    fn no_command_is_added_to_a_release_that_is_out() {
        let released = crate::table::rows_and_subcommands().filter(|row| row.docs.level() == super::FLOOR_LEVEL);
        assert_eq!(released.count(), 534, "list a new command under the coming release in docs.txt");
    }
}
