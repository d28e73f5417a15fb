//! Giving a value another name or database: RENAME, RENAMENX, COPY, MOVE and SWAPDB.
//!
//! Within one bucket and database, the first three have ops of their own, which release 0.1 knows. The body of RENAME
//! and RENAMENX is `source bytes | destination bytes`, and COPY's has `replace u8` behind that.

use kvorum_keyspace::{AnyValue, Entry, Event};
use kvorum_protocol::slot::KEY_SLOT_COUNT;
use kvorum_protocol::{Args, Reply};
use kvorum_runtime::clock::{Moment, Timestamp};
use kvorum_runtime::feature::Formerly;

use crate::errors::WireError;
use crate::families::time_series::{relink_renamed, relink_within, unlink};
use crate::parse::{Argv, database_argument, parse_integer};
use crate::spec::{
    Apply, DamagedBody, DbMut, Expiry, OpCode, OpReader, OpWriter, Size, Sizing, WorstCase, commands, plan_arguments,
    refuse,
};

commands! { [Keyspace]
    "rename"   3 [Write]         key(1, Take) key(2, Replace) planned(RENAME, plan_rename, apply_rename) joint(43, rename)
        by_keys(rename_worst_case) whole_value(Renamed) is(ReadsStrings WakesClients);
    "renamenx" 3 [Write Fast]    key(1, Take) key(2, Create) planned(RENAMENX, plan_rename, apply_renamenx) joint(44, renamenx)
        by_keys(rename_worst_case) whole_value(Renamed) is(ReadsStrings WakesClients);
    "copy"    -3 [Write DenyOom] key(1, Read) key(2, Replace) planned(COPY, plan_copy, apply_copy) joint(45, copy)
        by_keys(copy_worst_case) whole_value(Copied) is(ReadsStrings);
    "move"     3 [Write Fast]    key(1, Update) write(46, move_key) by_keys(move_worst_case) whole_value(Moved)
        is(ReadsStrings WakesClients);
    "swapdb"   3 [Write Fast]    acl(Dangerous) reach(needs_all_slots) write(47, swapdb) by_keys(swapdb_worst_case)
        whole_value(Swapped) is(WakesClients);
}

/// The op of `copy`, which a COPY to another database needs even within one bucket.
const COPY_ANYWHERE: OpCode = OpCode(45);

/// A value and its expire time on the way to another key. § A large value moves by reference count, not by copying it
/// under the bucket's lock.
struct Moved {
    value: AnyValue,
    expire_at: Option<Timestamp>,
}

struct CopyOptions {
    database: u8,
    replaces: bool,
}

fn rename(mut args: Argv<'_>, db: &mut DbMut<'_, '_>, reply: &mut Reply) -> Result<(), WireError> {
    let source = args.word()?;
    let destination = args.word()?;
    let moved = db.entry(source).map(Moved::of).ok_or(WireError::NoSuchKey)?;
    if source != destination {
        moved.rename(source, destination, db)?;
    }
    reply.ok();
    Ok(())
}

fn renamenx(mut args: Argv<'_>, db: &mut DbMut<'_, '_>, reply: &mut Reply) -> Result<(), WireError> {
    let source = args.word()?;
    let destination = args.word()?;
    let moved = db.entry(source).map(Moved::of).ok_or(WireError::NoSuchKey)?;
    let is_free = db.entry(destination).is_none();
    if is_free {
        moved.rename(source, destination, db)?;
    }
    reply.integer(i64::from(is_free));
    Ok(())
}

fn copy(mut args: Argv<'_>, db: &mut DbMut<'_, '_>, reply: &mut Reply) -> Result<(), WireError> {
    let source = args.word()?;
    let destination = args.word()?;
    let options = CopyOptions::parse(args, db.database())?;
    if source == destination && options.database == db.database() {
        return Err(WireError::SameObject);
    }
    let copied = db.entry(source).map(Moved::copy_of);
    db.select(options.database);
    let copied = copied.filter(|_| options.replaces || db.entry(destination).is_none());
    reply.integer(i64::from(copied.is_some()));
    if let Some(copied) = copied {
        copied.store(destination, db);
        db.notify(Event::CopyTo, destination);
    }
    Ok(())
}

fn move_key(mut args: Argv<'_>, db: &mut DbMut<'_, '_>, reply: &mut Reply) -> Result<(), WireError> {
    let key = args.word()?;
    let from = db.database();
    let to = database_argument(args.word()?)?;
    if from == to {
        return Err(WireError::SameObject);
    }
    let moved = db.entry(key).map(Moved::of);
    db.select(to);
    let moved = moved.filter(|_| db.entry(key).is_none());
    reply.integer(i64::from(moved.is_some()));
    if let Some(moved) = moved {
        moved.store(key, db);
        db.select(from);
        db.remove(key);
        db.notify(Event::MoveFrom, key);
        db.select(to);
        db.notify(Event::MoveTo, key);
    }
    Ok(())
}

fn needs_all_slots(_args: &mut Argv<'_>) -> Result<(), WireError> {
    Err(WireError::SwapdbInCluster)
}

fn swapdb(mut args: Argv<'_>, db: &mut DbMut<'_, '_>, reply: &mut Reply) -> Result<(), WireError> {
    let first = args.word()?;
    let second = args.word()?;
    for (word, ordinal) in [(first, "first"), (second, "second")] {
        parse_integer(word)
            .and_then(|number| i32::try_from(number).ok())
            .ok_or(WireError::InvalidSwappedDb(ordinal))?;
    }
    let first = database_argument(first)?;
    let second = database_argument(second)?;
    if first != second || db.formerly(Formerly::SwapEmpties) {
        db.swap_databases([first, second]);
    }
    reply.ok();
    Ok(())
}

fn plan_rename(args: &Args<'_>, now: Moment, op: &mut OpWriter<'_>) -> Result<(), WireError> {
    plan_arguments(args, now, op)
}

fn apply_rename(op: &mut OpReader<'_>, apply: &mut Apply<'_>, reply: &mut Reply) -> Result<(), DamagedBody> {
    let source = op.bytes()?;
    let destination = op.bytes()?;
    let Some(moved) = apply.bucket.live(source, apply.stamp).map(Moved::of) else {
        return refuse(WireError::NoSuchKey, reply);
    };
    if source != destination {
        moved.rename_within(source, destination, apply);
    }
    reply.ok();
    Ok(())
}

fn apply_renamenx(op: &mut OpReader<'_>, apply: &mut Apply<'_>, reply: &mut Reply) -> Result<(), DamagedBody> {
    let source = op.bytes()?;
    let destination = op.bytes()?;
    let Some(moved) = apply.bucket.live(source, apply.stamp).map(Moved::of) else {
        return refuse(WireError::NoSuchKey, reply);
    };
    // The destination is also taken if it is the source.
    let is_free = apply.bucket.live(destination, apply.stamp).is_none();
    if is_free {
        moved.rename_within(source, destination, apply);
    }
    reply.integer(i64::from(is_free));
    Ok(())
}

fn plan_copy(args: &Args<'_>, now: Moment, op: &mut OpWriter<'_>) -> Result<(), WireError> {
    let options = CopyOptions::parse(Argv::of_words(args.behind(3)), op.database())?;
    if options.database != op.database() {
        op.recode(COPY_ANYWHERE);
        return plan_arguments(args, now, op);
    }
    if args[1] == args[2] {
        return Err(WireError::SameObject);
    }
    op.bytes(&args[1]);
    op.bytes(&args[2]);
    op.u8(u8::from(options.replaces));
    Ok(())
}

fn apply_copy(op: &mut OpReader<'_>, apply: &mut Apply<'_>, reply: &mut Reply) -> Result<(), DamagedBody> {
    let source = op.bytes()?;
    let destination = op.bytes()?;
    let replaces = op.u8()? != 0;
    let copied = apply.read(source, reply).map(Moved::copy_of);
    let copied = copied.filter(|_| replaces || apply.bucket.live(destination, apply.stamp).is_none());
    reply.integer(i64::from(copied.is_some()));
    if let Some(copied) = copied {
        copied.insert(destination, apply);
        apply.bucket.notify(Event::CopyTo, destination);
    }
    Ok(())
}

impl CopyOptions {
    /// `database` is the connection's own.
    fn parse(mut args: Argv<'_>, database: u8) -> Result<Self, WireError> {
        let mut options = Self { database, replaces: false };
        while let Some(keyword) = args.keyword() {
            match keyword.as_bytes() {
                b"replace" => options.replaces = true,
                b"db" => options.database = database_argument(args.word()?)?,
                _ => return Err(WireError::Syntax),
            }
        }
        Ok(options)
    }
}

impl Moved {
    fn of(entry: Entry<'_>) -> Self {
        Self { value: entry.any_value(), expire_at: entry.expire_at() }
    }

    /// A copy of a time series takes no part in compaction rules.
    fn copy_of(entry: Entry<'_>) -> Self {
        entry.note_shared();
        let mut copied = Self::of(entry);
        unlink(&mut copied.value);
        copied
    }

    fn insert(self, key: &[u8], apply: &mut Apply<'_>) {
        // As in Redis the key counts as new even if it replaces another.
        if apply.bucket.live(key, apply.stamp).is_some() {
            apply.bucket.notify(Event::New, key);
        }
        apply.bucket.insert_any(key, self.value, self.expire_at);
    }

    fn store(self, key: &[u8], db: &mut DbMut<'_, '_>) {
        db.recreate(key, self.value, self.expire_at.map_or(Expiry::Never, Expiry::At));
    }

    fn rename_within(mut self, source: &[u8], destination: &[u8], apply: &mut Apply<'_>) {
        relink_within(&mut self.value, (source, destination), apply);
        apply.bucket.remove(source, apply.stamp);
        self.insert(destination, apply);
        apply.bucket.notify(Event::RenameFrom, source);
        apply.bucket.notify(Event::RenameTo, destination);
    }

    fn rename(mut self, source: &[u8], destination: &[u8], db: &mut DbMut<'_, '_>) -> Result<(), WireError> {
        relink_renamed(&mut self.value, (source, destination), db)?;
        db.remove(source);
        self.store(destination, db);
        db.notify(Event::RenameFrom, source);
        db.notify(Event::RenameTo, destination);
        Ok(())
    }
}

/// A large value moves without being copied.
fn rename_worst_case(mut args: Argv<'_>, sizing: &mut Sizing<'_>) -> Option<WorstCase> {
    let source = args.next()?;
    let destination = args.next()?;
    sizing.replace(destination, sizing.size(source));
    sizing.replace(source, Size::default());
    Some(WorstCase::default())
}

fn copy_worst_case(mut args: Argv<'_>, sizing: &mut Sizing<'_>) -> Option<WorstCase> {
    let size = sizing.size(args.next()?);
    let destination = args.next()?;
    sizing.replace(destination, size);
    Some(WorstCase { shared_bytes: size.bytes, counted_bytes: size.bytes, ..WorstCase::default() })
}

fn move_worst_case(mut args: Argv<'_>, sizing: &mut Sizing<'_>) -> Option<WorstCase> {
    let key = args.next()?;
    sizing.replace(key, sizing.size(key));
    Some(WorstCase::default())
}

/// Each bucket that has keys may get a table for the other database.
fn swapdb_worst_case(mut args: Argv<'_>, sizing: &mut Sizing<'_>) -> Option<WorstCase> {
    const DATABASE_BYTES: u64 = 512;
    args.next()?;
    sizing.replace_all();
    Some(WorstCase::keeping(2 * KEY_SLOT_COUNT as u64 * DATABASE_BYTES))
}
