//! JSON.DEL and JSON.CLEAR. Their options KEEPKEY and SCALARS select what Valkey does, for replaying its writes.

use kvorum_keyspace::Event;
use kvorum_keyspace::types::json::{Kind, Text};
use kvorum_protocol::Reply;

use super::path::{LEGACY_ROOT, Path};
use super::plan::{change, stored};
use super::render::reply_count;
use super::select::{Matches, select};
use super::worst_case;
use crate::errors::WireError;
use crate::parse::Argv;
use crate::spec::{DbMut, commands};

commands! { [Json]
    "json.del"    -2 [Write] key(1, Shrink) path_write(303, json_del) by_keys(worst_case::of_removal);
    "json.forget" -2 [Write] key(1, Shrink) path_write(304, json_del) by_keys(worst_case::of_removal);
    "json.clear"  -2 [Write] key(1, Shrink) path_write(305, json_clear) by_keys(worst_case::of_removal);
}

fn json_del(mut args: Argv<'_>, db: &mut DbMut<'_, '_>, reply: &mut Reply) -> Result<(), WireError> {
    let key = args.word()?;
    let path = Path::of_write(args.next().unwrap_or(LEGACY_ROOT), db)?;
    let keeps_key = args.next().is_some_and(|word| word.eq_ignore_ascii_case(b"keepkey"));
    if stored(db, key)?.is_none() {
        reply.integer(0);
        return Ok(());
    }
    let (count, deletes_key) = change(db, key, Event::JsonDel, |root, plan| {
        let found = outermost(select(&path.steps, root, plan.work)?);
        let top_count = found.iter().filter(|target| target.location.len() == 1).count();
        // As in Redis, the key goes with the root's last child.
        let deletes_key = path.steps.is_empty() || (!keeps_key && top_count > 0 && top_count == root.child_count());
        if !deletes_key {
            found.iter().try_for_each(|target| plan.remove(target))?;
        }
        Ok((found.len(), deletes_key))
    })?;
    if deletes_key {
        db.remove(key);
        db.notify(Event::JsonDel, key);
    }
    reply_count(count, reply);
    Ok(())
}

fn json_clear(mut args: Argv<'_>, db: &mut DbMut<'_, '_>, reply: &mut Reply) -> Result<(), WireError> {
    let key = args.word()?;
    let path = Path::of_write(args.next().unwrap_or(LEGACY_ROOT), db)?;
    let scalars = args.next();
    if scalars.is_some_and(|word| !word.eq_ignore_ascii_case(b"scalars")) || !args.is_empty() {
        return Err(WireError::WrongArity("json.clear"));
    }
    let count = change(db, key, Event::JsonClear, |root, plan| {
        let mut count = 0;
        for target in outermost(select(&path.steps, root, plan.work)?) {
            match (target.node.number(), target.node.child_count()) {
                (Some(number), _) if number.as_f64() != 0.0 => plan.replace(&target, &Text::of_scalar("0"))?,
                (_, 0) => match scalars.map(|_| target.node.kind()) {
                    Some(Kind::Boolean) => plan.replace(&target, &Text::of_scalar("false"))?,
                    Some(Kind::String) => plan.replace(&target, &Text::of_scalar("\"\""))?,
                    Some(Kind::Null | Kind::Number | Kind::Array | Kind::Object) | None => continue,
                },
                (_, child_count) => plan.remove_children(&target, 0..child_count)?,
            }
            count += 1;
        }
        Ok(count)
    })?;
    reply_count(count, reply);
    Ok(())
}

/// The distinct matches that do not lie within another.
fn outermost(mut found: Matches<'_>) -> Matches<'_> {
    found.sort_by(|left, right| left.location.cmp(&right.location));
    found.dedup_by(|later, kept| later.location.starts_with(&kept.location));
    found
}
