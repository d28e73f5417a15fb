//! Commands on keys whatever they hold: DEL, UNLINK, EXISTS, TOUCH and TYPE.

use kvorum_protocol::{Args, Reply};
use kvorum_runtime::clock::Moment;

use crate::errors::WireError;
use crate::parse::Argv;
use crate::spec::{Apply, DamagedBody, Db, DbMut, OpReader, OpWriter, commands};

commands! { [Keyspace]
    "del"      -2 [Write]         keys(1, -1, 1, Delete) tips(Split Sum) planned(DEL, plan_del, apply_del) joint(41, del)
        split(Sum) divisible() by_request(0, 1) plain(Always) is(DeletesKeys);
    "unlink"   -2 [Write Fast]    keys(1, -1, 1, Delete) tips(Split Sum) planned(UNLINK, plan_del, apply_del) joint(42, del)
        split(Sum) divisible() by_request(0, 1) plain(Always) is(DeletesKeys);
    "exists"   -2 [Readonly Fast] keys(1, -1, 1, Peek) tips(Split Sum) read(exists) split(Sum);
    "touch"    -2 [Readonly Fast] keys(1, -1, 1, Peek) tips(Split Sum) read(touch) split(Sum);
    "type"      2 [Readonly Fast] key(1, Peek) read(type_of);
}

/// Body of DEL and UNLINK, which are the same here: a run of `key bytes`.
fn plan_del(args: &Args<'_>, _now: Moment, op: &mut OpWriter<'_>) -> Result<(), WireError> {
    for key in args.iter().skip(1) {
        op.bytes(key);
    }
    Ok(())
}

fn apply_del(op: &mut OpReader<'_>, apply: &mut Apply<'_>, reply: &mut Reply) -> Result<(), DamagedBody> {
    let mut count = 0;
    while !op.is_empty() {
        let key = op.bytes()?;
        count += i64::from(apply.delete(key));
    }
    reply.integer(count);
    Ok(())
}

fn del(keys: Argv<'_>, db: &mut DbMut<'_, '_>, reply: &mut Reply) -> Result<(), WireError> {
    reply.integer(keys.filter(|key| db.delete(key)).count() as i64);
    Ok(())
}

/// Counts a key as often as it is named.
fn exists(keys: Argv<'_>, db: &mut Db<'_>, reply: &mut Reply) -> Result<(), WireError> {
    reply.integer(keys.filter_map(|key| db.entry(key)).count() as i64);
    Ok(())
}

fn touch(keys: Argv<'_>, db: &mut Db<'_>, reply: &mut Reply) -> Result<(), WireError> {
    let now = db.time().clock;
    reply.integer(keys.filter_map(|key| db.entry(key)).inspect(|entry| entry.touch(now)).count() as i64);
    Ok(())
}

fn type_of(mut args: Argv<'_>, db: &mut Db<'_>, reply: &mut Reply) -> Result<(), WireError> {
    reply.simple(db.entry(args.word()?).map_or("none", |entry| entry.value_type().text()));
    Ok(())
}
