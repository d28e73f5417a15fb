//! The form in which commands are declared: one line each, in a [`commands!`] block above their functions.
//!
//! ```text
//! commands! { [Bitmap]                                    the ACL categories of the block
//!     "setbit" 4 [Write DenyOom] key(1, Update) edit(31, setbit) by_keys(setbit_peak);
//!     name, arity (negative: at least), flags, clauses
//! }
//! ```
//!
//! | clause | says |
//! |---|---|
//! | `key(index, Access)` | one key |
//! | `keys(first, last, step, Access)` | a run of keys; a negative `last` counts from the end |
//! | `counted_keys(index, step, Access, check)` | a count and that many keys; `check` refuses a malformed count |
//! | `keyword_keys("WORD", from, KeyFind, Access, check)` | keys behind a keyword |
//! | `access_by(function)` | what the command does to the preceding keys depends on its options |
//! | `found_by(function)` | the function finds the preceding clause's first key; the keyword only guides clients |
//! | `acl(Category ..)`, `tips(Tip ..)` | ACL categories beside the block's and those that the flags imply; tips |
//! | `read(function)` | `fn(Argv, &mut Db, &mut Reply) -> Result<(), WireError>` answers it with bounded work |
//! | `long_read(function)` | the same, for work that grows with the data; see `Db::work` and `Db::compute` |
//! | `write(code, function)` | `fn(Argv, &mut DbMut, &mut Reply) -> Result<(), WireError>` applies it |
//! | `edit(code, function)` | the same, for a function that calls `DbMut::edit_string` at a client's offsets |
//! | `long_write(code, function)` | the same, for work that grows with the stored values |
//! | `counted_write(code, function, n)` | the same, if that is so only with more than `n` arguments, such as a count |
//! | `path_write(code, function)` | the same, for a JSON command, whose work depends on its paths |
//! | `trim_write(code, function)` | the same, for XADD, whose work depends on how it trims |
//! | `series_write(code, function)` | the same, for adding samples, whose work depends on their times and on rules |
//! | `by_request(n, m)`, `by_strings()`, `by_keys(function)` and others | bounds its memory (`worst_case.rs`) |
//! | `runs(n, function)` | beside `write`: applies consecutive ops with one key and `n` more words; see `op_run.rs` |
//! | `reach(check)` | options can make it read keys that are not named; see `Row::check_reach` |
//! | `raw_read(function)`, `planned(CODE, plan, apply)` | a hand-made path: GET, and ops 1 to 30 |
//! | `joint(code, function)` | beside `planned`: a `write` function for keys of several key slots |
//! | `split(Merge)` | a request is split into one part for each group (`split.rs`) |
//! | `split_by_key_slot()` | the same with one part for each key slot, for a write that is not `divisible` |
//! | `split_if(function)` | beside `split`: whether a request's options leave its keys independent |
//! | `divisible()` | beside `split`: a standby may divide the logged op by key; see `Row::is_divisible` |
//! | `node(NodeCommand)` | the server layer answers it; `work.rs` says how its work is bounded |
//!
//! The other clauses state facts that other layers need. `facts.rs` explains their values.
//!
//! | clause | is for a command that |
//! |---|---|
//! | `timeout(Timeout)` | blocks on keys |
//! | `pads(function)` | allocates far more than its request has |
//! | `pops(Count, Side)`, `lists(Count)` | writes, and answers with stored elements |
//! | `lists_at_most(Count)`, `lists_found(function)` | does so with a number of elements that is hard to foresee |
//! | `touches(Touches)` | edits a string, or changes other places of a collection than its arguments name |
//! | `whole_value(WholeValue)` | brings a whole value under a key or into a database |
//! | `indexed(Indexed)` | adds text to a hash or a JSON document |
//! | `pushes(ValueType, n)` | adds elements of `n` words each, for which clients block |
//! | `plain(Plain)`, `plain_if(function)` | may skip a transaction's evaluation, which only saves time |
//! | `is(Mark ..)` | has one of the remaining facts |
//!
//! A line without a function is a container, and `"object|freq"` is a subcommand of `"object"`. Every command also has
//! a line in its family's `docs.txt` (see `docs.rs`).

use kvorum_protocol::Args;

use crate::spec::codec::OpCode;
use crate::spec::docs::DocsLine;
use crate::spec::facts::{Facts, WholeValue};
use crate::spec::flags::{Category, Flag, Tip};
use crate::spec::keys::{Access, KeyBegin, KeyFind, KeyFlag, KeyRange, KeySpec};
use crate::spec::read_view::ViewFn;
use crate::spec::row::{CheckFn, Row, Run, RunApplier, WriteFn};
use crate::spec::split::{OptionsFn, Parts, Split};
use crate::spec::work::Work;
use crate::spec::worst_case::Growth;

/// A family of commands: its `docs.txt`, and the [`commands!`] blocks of its files.
#[derive(Debug)]
pub struct Family {
    pub docs: &'static str,
    pub blocks: &'static [fn() -> Vec<Declaration>],
}

/// What one line of a [`commands!`] block says.
#[derive(Debug)]
pub struct Declaration {
    pub name: &'static str,
    arity: i16,
    flags: &'static [Flag],
    categories: Vec<Category>,
    tips: &'static [Tip],
    key_specs: Vec<KeySpec>,
    check_keys: Option<CheckFn>,
    check_reach: Option<CheckFn>,
    view: Option<ViewFn>,
    joint: Option<(OpCode, WriteFn)>,
    growth: Option<Growth>,
    run_applier: Option<RunApplier>,
    split: Option<Split>,
    is_divisible: bool,
    is_long_read: bool,
    facts: Facts,
    run: Run,
}

/// Defines `pub fn commands() -> Vec<Declaration>`; the top of this file has the form.
macro_rules! commands {
    ($categories:tt $($name:literal $arity:literal [$($flag:ident)*] $($clause:ident $details:tt)*;)*) => {
        pub fn commands() -> Vec<$crate::spec::Declaration> {
            use $crate::spec::{self, clause};
            vec![$({
                let line = spec::Declaration::new($name, $arity, &[$(spec::Flag::$flag),*]);
                let line = clause!(line $name acl $categories);
                $(let line = clause!(line $name $clause $details);)*
                line
            }),*]
        }
    };
}

/// Adds one clause to a [`Declaration`].
macro_rules! clause {
    ($line:ident $name:literal key($index:literal, $access:ident)) => {
        clause!($line $name keys($index, $index, 1, $access))
    };
    ($line:ident $name:literal keys($first:literal, $last:literal, $step:literal, $access:ident)) => {
        $line.keys(spec::KeyRange { first: $first, last: $last, step: $step }, spec::Access::$access)
    };
    ($line:ident $name:literal counted_keys($index:literal, $step:literal, $access:ident, $check:path)) => {
        $line
            .key_spec(spec::KeyBegin::Index($index), spec::KeyFind::Counted { step: $step }, spec::Access::$access)
            .check_keys(|args| $check(args).map(drop))
    };
    ($line:ident $name:literal keyword_keys($word:literal, $from:literal, $find:expr, $access:ident, $check:path)) => {
        $line
            .key_spec(spec::KeyBegin::Keyword { keyword: $word, from: $from }, $find, spec::Access::$access)
            .check_keys(|args| $check(args).map(drop))
    };
    ($line:ident $name:literal access_by($function:path)) => {
        $line.access_by($function)
    };
    ($line:ident $name:literal found_by($function:expr)) => {
        $line.found_by($function)
    };
    ($line:ident $name:literal acl[$($category:ident)*]) => {
        $line.acl(&[$(spec::Category::$category),*])
    };
    ($line:ident $name:literal acl($($category:ident)*)) => {
        clause!($line $name acl[$($category)*])
    };
    ($line:ident $name:literal tips($($tip:ident)*)) => {
        $line.tips(&[$(spec::Tip::$tip),*])
    };
    ($line:ident $name:literal read($function:path)) => {
        $line.view($function).run(spec::Run::Read(|args, bucket, time, reply| {
            let args = $crate::parse::Argv::of_request(*args).behind_subcommand($name);
            spec::Db::new(bucket, time).answer($function, args, reply)
        }))
    };
    ($line:ident $name:literal long_read($function:path)) => {
        clause!($line $name read($function)).long_read()
    };
    ($line:ident $name:literal write($code:literal, $function:path)) => {
        clause!($line $name logged($code, $function, Short))
    };
    ($line:ident $name:literal edit($code:literal, $function:path)) => {
        clause!($line $name logged($code, $function, Edits))
    };
    ($line:ident $name:literal long_write($code:literal, $function:path)) => {
        clause!($line $name logged($code, $function, Long))
    };
    ($line:ident $name:literal counted_write($code:literal, $function:path, $count:literal)) => {
        clause!($line $name logged($code, $function, LongBeyond($count)))
    };
    ($line:ident $name:literal path_write($code:literal, $function:path)) => {
        clause!($line $name logged($code, $function, ByPath))
    };
    ($line:ident $name:literal trim_write($code:literal, $function:path)) => {
        clause!($line $name logged($code, $function, ByTrim))
    };
    ($line:ident $name:literal series_write($code:literal, $function:path)) => {
        clause!($line $name logged($code, $function, BySeries))
    };
    ($line:ident $name:literal joint($code:literal, $function:path)) => {
        $line.joint(spec::OpCode($code), $function)
    };
    ($line:ident $name:literal split($merge:ident)) => {
        $line.split(spec::Parts::PerGroup(spec::Merge::$merge))
    };
    ($line:ident $name:literal split_by_key_slot()) => {
        $line.split(spec::Parts::PerKeySlot)
    };
    ($line:ident $name:literal split_if($function:path)) => {
        $line.split_if($function)
    };
    ($line:ident $name:literal divisible()) => {
        $line.divisible()
    };
    ($line:ident $name:literal by_request($stored:literal, $copied:literal)) => {
        $line.growth(spec::Growth::Request { stored: $stored, copied: $copied })
    };
    ($line:ident $name:literal by_strings()) => {
        $line.growth(spec::Growth::Strings)
    };
    ($line:ident $name:literal by_scores($function:ident)) => {
        $line.growth(spec::Growth::Scores($function))
    };
    ($line:ident $name:literal by_element()) => {
        $line.growth(spec::Growth::Element)
    };
    ($line:ident $name:literal by_keys($function:path)) => {
        $line.growth(spec::Growth::Keys(|args, sizing| $function(args.behind_subcommand($name), sizing)))
    };
    ($line:ident $name:literal runs($words:literal, $function:path)) => {
        $line.run_applier(spec::RunApplier { words_per_op: $words, apply: $function })
    };
    ($line:ident $name:literal reach($check:path)) => {
        $line.check_reach($check)
    };
    ($line:ident $name:literal is($($mark:ident)*)) => {
        $line.fact(|facts| facts.marks = &[$(spec::Mark::$mark),*])
    };
    ($line:ident $name:literal timeout($timeout:ident)) => {
        $line.fact(|facts| facts.timeout = Some(spec::Timeout::$timeout))
    };
    ($line:ident $name:literal pads($function:path)) => {
        $line.fact(|facts| facts.padding = Some($function))
    };
    ($line:ident $name:literal pops($count:ident, $side:ident)) => {
        $line.fact(|facts| facts.listing = Some(spec::Listing::Pops(spec::Count::$count, spec::Side::$side)))
    };
    ($line:ident $name:literal lists($count:ident)) => {
        $line.fact(|facts| facts.listing = Some(spec::Listing::About(spec::Count::$count)))
    };
    ($line:ident $name:literal lists_at_most($count:ident)) => {
        $line.fact(|facts| facts.listing = Some(spec::Listing::AtMost(spec::Count::$count)))
    };
    ($line:ident $name:literal lists_found($function:expr)) => {
        $line.fact(|facts| facts.listing = Some(spec::Listing::Found($function)))
    };
    ($line:ident $name:literal touches($($touches:tt)*)) => {
        $line.fact(|facts| facts.touches = spec::Touches::$($touches)*)
    };
    ($line:ident $name:literal whole_value($way:ident)) => {
        $line.fact(|facts| facts.whole_value = Some(spec::WholeValue::$way))
    };
    ($line:ident $name:literal indexed($($indexed:tt)*)) => {
        $line.fact(|facts| facts.indexed = Some(spec::Indexed::$($indexed)*))
    };
    ($line:ident $name:literal pushes($value_type:ident, $words:expr)) => {
        $line.fact(|facts| facts.pushes = Some((kvorum_keyspace::ValueType::$value_type, $words)))
    };
    ($line:ident $name:literal plain($plain:ident)) => {
        $line.fact(|facts| facts.plain = Some(spec::Plain::$plain))
    };
    ($line:ident $name:literal plain_if($function:path)) => {
        $line.fact(|facts| facts.plain = Some(spec::Plain::If($function)))
    };
    ($line:ident $name:literal logged($code:literal, $function:path, $($duration:tt)*)) => {
        $line.run(spec::Run::Logged {
            code: spec::OpCode($code),
            run: |args, db, reply| $function(args.behind_subcommand($name), db, reply),
            duration: spec::Duration::$($duration)*,
        })
    };
    ($line:ident $name:literal raw_read($function:path)) => {
        $line.run(spec::Run::Read($function))
    };
    ($line:ident $name:literal planned($code:ident, $plan:path, $apply:path)) => {
        $line.run(spec::Run::Write { code: spec::OpCode::$code, plan: $plan, apply: $apply })
    };
    ($line:ident $name:literal node($($command:tt)*)) => {
        $line.run(spec::Run::Node(spec::NodeCommand::$($command)*))
    };
}

pub(crate) use {clause, commands};

impl Declaration {
    pub fn new(name: &'static str, arity: i16, flags: &'static [Flag]) -> Self {
        let categories = Vec::new();
        let key_specs = Vec::new();
        Self {
            name,
            arity,
            flags,
            categories,
            tips: &[],
            key_specs,
            check_keys: None,
            check_reach: None,
            view: None,
            joint: None,
            growth: None,
            run_applier: None,
            split: None,
            is_divisible: false,
            is_long_read: false,
            facts: Facts::default(),
            run: Run::Container,
        }
    }

    pub fn keys(self, KeyRange { first, last, step }: KeyRange, access: Access) -> Self {
        let last = if last < 0 { last } else { last - first };
        self.key_spec(KeyBegin::Index(first), KeyFind::Range { last, step, limit: 0 }, access)
    }

    pub fn key_spec(mut self, begin: KeyBegin, find: KeyFind, access: Access) -> Self {
        self.key_specs.push(KeySpec {
            notes: None,
            flags: access.flags(),
            begin,
            find,
            access_of: None,
            index_of: None,
        });
        self
    }

    pub fn check_keys(self, check: CheckFn) -> Self {
        Self { check_keys: Some(check), ..self }
    }

    pub fn check_reach(self, check: CheckFn) -> Self {
        Self { check_reach: Some(check), ..self }
    }

    pub fn joint(self, code: OpCode, function: WriteFn) -> Self {
        Self { joint: Some((code, function)), ..self }
    }

    pub(crate) fn growth(self, growth: Growth) -> Self {
        Self { growth: Some(growth), ..self }
    }

    pub(crate) fn run_applier(self, applier: RunApplier) -> Self {
        Self { run_applier: Some(applier), ..self }
    }

    pub(crate) fn split(self, parts: Parts) -> Self {
        let split = Split::new(&self.key_specs, parts).expect("split follows a clause with one run of keys");
        Self { split: Some(split), ..self }
    }

    pub(crate) fn split_if(mut self, are_independent: OptionsFn) -> Self {
        self.split.as_mut().expect("split_if follows split").are_independent = Some(are_independent);
        self
    }

    pub(crate) fn divisible(self) -> Self {
        Self { is_divisible: true, ..self }
    }

    pub(crate) fn fact(mut self, state: impl FnOnce(&mut Facts)) -> Self {
        state(&mut self.facts);
        self
    }

    pub(crate) fn long_read(self) -> Self {
        Self { is_long_read: true, ..self }
    }

    pub fn view(self, function: ViewFn) -> Self {
        Self { view: Some(function), ..self }
    }

    pub fn access_by(mut self, access_of: fn(&Args<'_>) -> Access) -> Self {
        let spec = self.key_specs.last_mut().expect("access_by follows a clause with keys");
        spec.flags = [spec.flags, &[KeyFlag::VariableFlags]].concat().leak();
        spec.access_of = Some(access_of);
        self
    }

    pub fn found_by(mut self, index_of: fn(&Args<'_>) -> Option<usize>) -> Self {
        self.key_specs.last_mut().expect("found_by follows a clause with keys").index_of = Some(index_of);
        self
    }

    pub fn acl(mut self, categories: &[Category]) -> Self {
        self.categories.extend(categories);
        self
    }

    pub fn tips(self, tips: &'static [Tip]) -> Self {
        Self { tips, ..self }
    }

    pub fn run(self, run: Run) -> Self {
        Self { run, ..self }
    }

    /// The row, with everything that follows from the line. Its parts are leaked: the table is built once.
    pub fn into_row(mut self, docs: &DocsLine, subcommands: Vec<Row>) -> Row {
        let categories = Category::ALL.iter().copied().filter(|category| self.is_in(*category));
        let categories = categories.collect::<Vec<_>>().leak();
        let (keys, is_fixed) = KeyRange::covering(&self.key_specs);
        // § Routing trusts the range unless there is a check, so a key outside the range would escape CROSSSLOT.
        assert_eq!(is_fixed, self.check_keys.is_none(), "{}: movable keys, and only those, have a check", self.name);
        // § A write without a bound could exhaust the memory of every replica.
        assert_eq!(
            self.run.plan().is_some(),
            self.growth.is_some(),
            "{}: writes, and only they, have a bound",
            self.name
        );
        // § A group's part is a joint op, and a standby that cannot divide it has to copy everything again.
        let logs_joint_parts =
            self.run.plan().is_some() && self.split.is_some_and(|split| matches!(split.parts, Parts::PerGroup(_)));
        assert_eq!(logs_joint_parts, self.is_divisible, "{}: a write is split by group if it is divisible", self.name);
        let blocks_on_keys = self.flags.contains(&Flag::Blocking) && !self.key_specs.is_empty();
        assert_eq!(blocks_on_keys, self.facts.timeout.is_some(), "{}: a command that blocks has a timeout", self.name);
        let is_rename = self.facts.whole_value == Some(WholeValue::Renamed);
        if let Some(spec) = self.key_specs.first_mut() {
            spec.notes = docs.key_note;
        }
        Row {
            name: self.name,
            arity: self.arity,
            flags: if is_fixed { self.flags } else { [self.flags, &[Flag::MovableKeys]].concat().leak() },
            categories,
            keys,
            docs: docs.docs(self.key_specs.len()),
            key_specs: self.key_specs.leak(),
            tips: self.tips.iter().map(|tip| tip.text()).collect::<Vec<_>>().leak(),
            subcommands: subcommands.leak(),
            run: self.run,
            check_keys: self.check_keys,
            view: self.view,
            joint: self.joint,
            check_reach: self.check_reach,
            follows_links: self.categories.contains(&Category::TimeSeries) || is_rename,
            facts: self.facts,
            split: self.split,
            is_divisible: self.is_divisible,
            growth: self.growth,
            run_applier: self.run_applier,
            work: match self.run {
                Run::Read(_) if self.is_long_read => Work::Thread,
                Run::Read(_) | Run::Write { .. } | Run::Container => Work::Request,
                Run::Logged { duration, .. } => Work::of_write(duration),
                Run::Node(command) => Work::of_node(command),
            },
        }
    }

    /// Whether the line names the category or a flag implies it. A container is only ever slow.
    fn is_in(&self, category: Category) -> bool {
        let has = |flag| self.flags.contains(&flag);
        let is_implied = match category {
            // Redis's search module names these two itself, and leaves them off most commands.
            Category::Read | Category::Write if self.categories.contains(&Category::Search) => false,
            Category::Read => has(Flag::Readonly) && !self.categories.contains(&Category::Scripting),
            Category::Write => has(Flag::Write),
            Category::Admin | Category::Dangerous => has(Flag::Admin),
            Category::Fast => has(Flag::Fast),
            Category::Slow => !has(Flag::Fast),
            Category::Blocking => has(Flag::Blocking),
            Category::Pubsub => has(Flag::Pubsub),
            Category::Keyspace
            | Category::String
            | Category::Bitmap
            | Category::Connection
            | Category::Set
            | Category::Scripting
            | Category::Transaction
            | Category::SortedSet
            | Category::List
            | Category::Hash
            | Category::HyperLogLog
            | Category::Geo
            | Category::Json
            | Category::Bloom
            | Category::Search
            | Category::Cuckoo
            | Category::CountMin
            | Category::TopK
            | Category::TDigest
            | Category::TimeSeries
            | Category::Stream => false,
        };
        is_implied || (self.categories.contains(&category) && !matches!(self.run, Run::Container))
    }
}
