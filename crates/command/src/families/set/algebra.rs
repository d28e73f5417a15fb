//! The intersection, union and difference of sets. A missing key counts as an empty set.

use std::collections::BTreeSet;

use kvorum_keyspace::types::set::{Member, Set};
use kvorum_keyspace::{Collection, Event, in_leaves};
use kvorum_protocol::Reply;
use kvorum_runtime::collections::CollectTree;

use crate::errors::WireError;
use crate::families::set::read::reply_members;
use crate::families::zset::{SetOperation, measure_operation};
use crate::parse::{Argv, parse_integer};
use crate::spec::{
    Db, DbMut, EDIT_COPY_BYTES, Size, Sizing, WorstCase, check_scratch, commands, push_scratch, reply_element,
};

commands! { [Set]
    "sinter"      -2 [Readonly] keys(1, -1, 1, Read) tips(Unordered) long_read(sinter);
    "sunion"      -2 [Readonly] keys(1, -1, 1, Read) tips(Unordered) long_read(sunion);
    "sdiff"       -2 [Readonly] keys(1, -1, 1, Read) tips(Unordered) long_read(sdiff);
    "sintercard"  -3 [Readonly] counted_keys(1, 1, Read, take_key_count) long_read(sintercard);
    "sinterstore" -3 [Write DenyOom] key(1, Replace) keys(2, -1, 1, Read) long_write(174, sinterstore)
        by_keys(sinterstore_worst_case) is(ReplacesKey);
    "sunionstore" -3 [Write DenyOom] key(1, Replace) keys(2, -1, 1, Read) long_write(175, sunionstore)
        by_keys(sunionstore_worst_case) is(ReplacesKey);
    "sdiffstore"  -3 [Write DenyOom] key(1, Replace) keys(2, -1, 1, Read) long_write(176, sdiffstore)
        by_keys(sdiffstore_worst_case) is(ReplacesKey);
}

/// What a member takes in a set beside its bytes.
const MEMBER_BYTES: u64 = 12;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Operation {
    Intersection,
    Union,
    Difference,
}

/// The sets of an operation whose result may have members.
#[derive(Debug)]
struct Operands {
    operation: Operation,
    /// The smallest set of an intersection, the largest of a union, the first of a difference.
    base: Set,
    others: Vec<Set>,
}

fn sinter(args: Argv<'_>, db: &mut Db<'_>, reply: &mut Reply) -> Result<(), WireError> {
    let operands = Operands::fetch(Operation::Intersection, args, |key| db.get(key))?;
    db.work(operands.as_ref().map_or(0, Operands::work_bytes))?;
    // The members are distinct already, so no set is built of them.
    let mut members = Vec::new();
    for member in operands.iter().flat_map(Operands::intersection) {
        push_scratch(&mut members, member, reply)?;
    }
    reply.set(members.len());
    members.iter().try_for_each(|member| reply_element(member, db, reply))
}

fn sunion(args: Argv<'_>, db: &mut Db<'_>, reply: &mut Reply) -> Result<(), WireError> {
    answer(Operation::Union, args, db, reply)
}

fn sdiff(args: Argv<'_>, db: &mut Db<'_>, reply: &mut Reply) -> Result<(), WireError> {
    answer(Operation::Difference, args, db, reply)
}

fn sinterstore(args: Argv<'_>, db: &mut DbMut<'_, '_>, reply: &mut Reply) -> Result<(), WireError> {
    store(Operation::Intersection, args, db, reply)
}

fn sunionstore(args: Argv<'_>, db: &mut DbMut<'_, '_>, reply: &mut Reply) -> Result<(), WireError> {
    store(Operation::Union, args, db, reply)
}

fn sdiffstore(args: Argv<'_>, db: &mut DbMut<'_, '_>, reply: &mut Reply) -> Result<(), WireError> {
    store(Operation::Difference, args, db, reply)
}

fn answer(operation: Operation, keys: Argv<'_>, db: &mut Db<'_>, reply: &mut Reply) -> Result<(), WireError> {
    let operands = Operands::fetch(operation, keys, |key| db.get(key))?;
    db.work(operands.as_ref().map_or(0, Operands::work_bytes))?;
    reply_members(operands.map(|operands| operands.combine(reply)).transpose()?.as_ref(), db, reply)
}

fn store(operation: Operation, mut args: Argv<'_>, db: &mut DbMut<'_, '_>, reply: &mut Reply) -> Result<(), WireError> {
    let destination = args.word()?;
    let result = match Operands::fetch(operation, args, |key| db.get(key))? {
        Some(operands) => db.compute(operands.work_bytes(), || operands.combine(&mut Reply::discard()))?,
        None => db.empty(),
    };
    if operation != Operation::Intersection {
        // The result may have begun as a clone of a source.
        db.note_shared(Collection::from(result.clone()).memory_bytes());
    }
    reply.integer(result.len() as i64);
    let event = match operation {
        Operation::Intersection => Event::Sinterstore,
        Operation::Union => Event::Sunionstore,
        Operation::Difference => Event::Sdiffstore,
    };
    db.store(destination, result, event);
    Ok(())
}

fn take_key_count(args: &mut Argv<'_>) -> Result<usize, WireError> {
    let count = parse_integer(args.word()?).and_then(|count| usize::try_from(count).ok());
    let count = count.filter(|count| *count > 0).ok_or(WireError::NumkeysNotPositive)?;
    if count <= args.len() { Ok(count) } else { Err(WireError::NumkeysTooLarge) }
}

fn sintercard(mut args: Argv<'_>, db: &mut Db<'_>, reply: &mut Reply) -> Result<(), WireError> {
    let key_count = take_key_count(&mut args)?;
    let keys = args.clone().take(key_count);
    let mut limit = 0;
    args.nth(key_count - 1);
    while let Some(option) = args.keyword() {
        if option.as_bytes() != b"limit" {
            return Err(WireError::Syntax);
        }
        let number = parse_integer(args.word()?);
        limit = number.and_then(|limit| usize::try_from(limit).ok()).ok_or(WireError::LimitNegative)?;
    }
    let operands = Operands::fetch(Operation::Intersection, keys, |key| db.get(key))?;
    db.work(operands.as_ref().map_or(0, Operands::work_bytes))?;
    let members = operands.iter().flat_map(Operands::intersection);
    reply.integer(members.take(if limit == 0 { usize::MAX } else { limit }).count() as i64);
    Ok(())
}

impl Operands {
    /// Checks the type of every key, and returns `None` if the result is known to be empty. A key that is repeated is
    /// fetched once, so the work is bounded by the stored data.
    fn fetch<'a>(
        operation: Operation,
        keys: impl Iterator<Item = &'a [u8]>,
        mut get: impl FnMut(&[u8]) -> Result<Option<Set>, WireError>,
    ) -> Result<Option<Self>, WireError> {
        let mut keys = keys.peekable();
        let first_key = keys.peek().copied();
        let mut sets = Vec::new();
        let mut seen = BTreeSet::new();
        let mut is_empty = false;
        for key in keys {
            let is_minuend = operation == Operation::Difference && Some(key) == first_key;
            if !seen.insert(key) {
                is_empty |= is_minuend;
            } else if let Some(set) = get(key)? {
                sets.push(set);
            } else {
                is_empty |= is_minuend || operation == Operation::Intersection;
            }
        }
        if is_empty || sets.is_empty() {
            return Ok(None);
        }
        match operation {
            Operation::Intersection => sets.sort_by_key(Set::len),
            Operation::Union => sets.sort_by_key(|set| std::cmp::Reverse(set.len())),
            Operation::Difference => (),
        }
        Ok(Some(Self { operation, base: sets.remove(0), others: sets }))
    }

    fn work_bytes(&self) -> usize {
        let of_all = |set: &Set| set.work_bytes(set.len());
        if self.edits_base() {
            self.others.iter().map(of_all).fold(of_all(&self.base), usize::saturating_add)
        } else {
            of_all(&self.base).saturating_mul(1 + self.others.len())
        }
    }

    /// Whether to add or remove the members of the other sets, instead of looking each member of the base up in them.
    fn edits_base(&self) -> bool {
        match self.operation {
            Operation::Intersection => false,
            Operation::Union => true,
            Operation::Difference => {
                self.others.iter().map(Set::len).sum::<usize>() <= self.base.len().saturating_mul(self.others.len())
            }
        }
    }

    fn intersection(&self) -> impl Iterator<Item = Member<'_>> {
        let (next, rest) = self.others.split_first().unwrap_or((&self.base, &[]));
        self.base.shared_with(next).filter(|member| rest.iter().all(|other| other.contains(member)))
    }

    /// The result, in the smallest encoding that holds it.
    fn combine(self, reply: &mut Reply) -> Result<Set, WireError> {
        if self.edits_base() {
            let copied_bytes = self.others.iter().map(Set::len).sum::<usize>().saturating_mul(EDIT_COPY_BYTES);
            check_scratch(reply, copied_bytes.min(Collection::from(self.base.clone()).memory_bytes()))?;
        }
        let fits = |member: &Member<'_>| reply.admit_scratch(member.len() + MEMBER_BYTES as usize);
        let mut result = if self.edits_base() { self.base.clone() } else { self.base.emptied() };
        let of_others = self.others.iter().flat_map(Set::iter);
        match self.operation {
            Operation::Intersection => result.extend(self.intersection().take_while(fits)),
            Operation::Union => result.extend(of_others.take_while(fits)),
            Operation::Difference if self.edits_base() => of_others.for_each(|member| _ = result.remove(&member)),
            Operation::Difference => {
                let kept = self.base.iter().filter(|member| !self.others.iter().any(|set| set.contains(member)));
                result.extend(kept.take_while(fits));
            }
        }
        if self.edits_base() {
            result.shrink();
        }
        // A refusal above has left the result incomplete.
        check_scratch(reply, 0).map(|()| result)
    }
}

fn sinterstore_worst_case(args: Argv<'_>, sizing: &mut Sizing<'_>) -> Option<WorstCase> {
    store_worst_case(Operation::Intersection, args, sizing)
}

fn sunionstore_worst_case(args: Argv<'_>, sizing: &mut Sizing<'_>) -> Option<WorstCase> {
    store_worst_case(Operation::Union, args, sizing)
}

fn sdiffstore_worst_case(args: Argv<'_>, sizing: &mut Sizing<'_>) -> Option<WorstCase> {
    store_worst_case(Operation::Difference, args, sizing)
}

fn store_worst_case(operation: Operation, mut args: Argv<'_>, sizing: &mut Sizing<'_>) -> Option<WorstCase> {
    let destination = args.next()?;
    let first = args.clone().next()?;
    // A difference may begin as a clone of its first source, so its result does not bound it.
    let measured = match operation {
        Operation::Intersection => measure_operation(SetOperation::Intersection, args.clone(), sizing),
        Operation::Union => measure_operation(SetOperation::Union, args.clone(), sizing),
        Operation::Difference => None,
    };
    let keys: BTreeSet<_> = args.collect_tree();
    let members = match operation {
        Operation::Intersection => keys.iter().map(|key| sizing.size(key)).reduce(Size::least)?,
        Operation::Union => keys.iter().map(|key| sizing.size(key)).reduce(Size::plus)?,
        Operation::Difference => sizing.size(first),
    };
    let members =
        measured.map_or(members, |Size { bytes, len }| members.least(Size { bytes: bytes + len * MEMBER_BYTES, len }));
    // The leaves of the sources may be fuller than those of the result.
    let size = Size { bytes: in_leaves(members.bytes), ..members };
    let copying_bytes = sizing.copying_bytes(keys.into_iter());
    sizing.replace(destination, size);
    Some(WorstCase::keeping(size.bytes).and_working(copying_bytes))
}
