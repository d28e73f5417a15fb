//! Adding, removing and moving the members of a set. Hot path.

use kvorum_keyspace::types::set::Set;
use kvorum_keyspace::{Dice, Event};
use kvorum_protocol::Reply;

use crate::errors::WireError;
use crate::parse::{Argv, parse_integer};
use crate::spec::{DbMut, commands};

commands! { [Set]
    "sadd"  -3 [Write DenyOom Fast] key(1, Grow) write(170, sadd) by_request(1, 2) runs(1, sadd_run) plain(Always);
    "srem"  -3 [Write Fast]         key(1, Shrink) write(171, srem) by_request(0, 1) plain(Always);
    "smove"  4 [Write Fast]         key(1, Take) key(2, Grow) write(172, smove) by_request(1, 2);
    "spop"  -2 [Write Fast]         key(1, Take) tips(Varies) counted_write(173, spop, 1) by_request(0, 1)
        touches(Popped) pops(Argument, Left);
}

fn sadd(mut args: Argv<'_>, db: &mut DbMut<'_, '_>, reply: &mut Reply) -> Result<(), WireError> {
    let key = args.word()?;
    let first = args.clone().word()?;
    let added = db.update(key, |set: &mut Set| {
        set.reserve(first, args.len());
        Ok(set.insert_all(args) as i64)
    })?;
    db.notify_if(added > 0, Event::Sadd, key);
    reply.integer(added);
    Ok(())
}

fn sadd_run(key: &[u8], members: &[&[u8]], db: &mut DbMut<'_, '_>, replies: &mut [i64]) -> Result<(), WireError> {
    db.update(key, |set: &mut Set| {
        replies.iter_mut().zip(members).for_each(|(added, member)| *added = set.insert(member).into());
        Ok(())
    })?;
    replies.iter().for_each(|added| db.notify_if(*added > 0, Event::Sadd, key));
    Ok(())
}

fn srem(mut args: Argv<'_>, db: &mut DbMut<'_, '_>, reply: &mut Reply) -> Result<(), WireError> {
    let key = args.word()?;
    let removed = db.update(key, |set: &mut Set| Ok(args.map(|member| i64::from(set.remove(member))).sum()))?;
    db.notify_if(removed > 0, Event::Srem, key);
    reply.integer(removed);
    Ok(())
}

fn smove(mut args: Argv<'_>, db: &mut DbMut<'_, '_>, reply: &mut Reply) -> Result<(), WireError> {
    let source = args.word()?;
    let destination = args.word()?;
    let member = args.word()?;
    let Some(set) = db.get::<Set>(source)? else {
        reply.integer(0);
        return Ok(());
    };
    db.get::<Set>(destination)?;
    let is_member = db.compute(member.len(), move || set.contains(member));
    if is_member && source != destination {
        db.update(source, |set: &mut Set| Ok(set.remove(member)))?;
        db.notify(Event::Srem, source);
        let is_added = db.update(destination, |set: &mut Set| Ok(set.insert(member)))?;
        db.notify_if(is_added, Event::Sadd, destination);
    }
    reply.integer(is_member.into());
    Ok(())
}

fn spop(mut args: Argv<'_>, db: &mut DbMut<'_, '_>, reply: &mut Reply) -> Result<(), WireError> {
    let key = args.word()?;
    let mut dice = db.dice();
    if args.len() > 1 {
        return Err(WireError::Syntax);
    }
    let parse = |word| parse_integer(word).and_then(|count| usize::try_from(count).ok()).ok_or(WireError::NotPositive);
    let count = args.next().map(parse).transpose()?;
    let bytes = |set: &Set| set.work_bytes(count.map_or(1, |count| count.min(set.len())));
    let has_popped = db.update_long(key, bytes, |set| {
        let len = set.len();
        match count {
            None => pop(set, &mut dice, reply),
            Some(count) if count < len => {
                reply.set(count);
                (0..count).for_each(|_| pop(set, &mut dice, reply));
            }
            Some(_) => {
                reply.set(len);
                let all = std::mem::replace(set, set.emptied());
                if !reply.is_discarded() {
                    all.iter().for_each(|member| reply.bulk(&member));
                }
            }
        }
        Ok(set.len() < len)
    })?;
    db.notify_if(has_popped, Event::Spop, key);
    Ok(())
}

/// Removes a random member and answers with it, or with null if there is none.
fn pop(set: &mut Set, dice: &mut Dice, reply: &mut Reply) {
    let rank = dice.below(set.len());
    let Some(member) = set.at(rank) else { return reply.null() };
    reply.bulk(&member);
    set.remove_at(rank);
}
