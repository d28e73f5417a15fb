//! Reading a list: LLEN, LINDEX, LRANGE and LPOS. Hot path.

use kvorum_keyspace::types::list::{End, List};
use kvorum_protocol::Reply;

use crate::errors::{ListError, WireError};
use crate::families::list::ends::parse_signed_count;
use crate::parse::{Argv, Ranks, count_from, rank_of};
use crate::spec::{Db, check_reply_size, commands};

commands! { [List]
    "llen" 2 [Readonly Fast] key(1, Peek) read(llen);
    "lindex" 3 [Readonly] key(1, Read) long_read(lindex);
    "lrange" 4 [Readonly] key(1, Read) long_read(lrange);
    "lpos" -3 [Readonly] key(1, Read) long_read(lpos);
}

/// An element of this length is announced as work of its own, since the list's average may hide it.
const LONG_ELEMENT_BYTES_MIN: usize = 1024;

/// The options of LPOS.
#[derive(Debug, Clone, Copy)]
struct Search {
    from: End,
    skipped_matches: usize,
    /// With a count the reply is an array.
    count: Option<usize>,
    compared_max: usize,
}

fn llen(mut args: Argv<'_>, db: &mut Db<'_>, reply: &mut Reply) -> Result<(), WireError> {
    reply.integer(db.get::<List>(args.word()?)?.map_or(0, |list| list.len() as i64));
    Ok(())
}

fn lindex(mut args: Argv<'_>, db: &mut Db<'_>, reply: &mut Reply) -> Result<(), WireError> {
    if let Some(list) = db.get::<List>(args.word()?)?
        && let Some(item) = rank_of(args.integer()?, list.len()).and_then(|rank| list.get(rank))
    {
        return reply_element(&item, db, reply);
    }
    reply.null();
    Ok(())
}

fn lrange(mut args: Argv<'_>, db: &mut Db<'_>, reply: &mut Reply) -> Result<(), WireError> {
    let key = args.word()?;
    let ranks = Ranks::parse(&mut args)?;
    let Some(list) = db.get::<List>(key)? else {
        reply.array(0);
        return Ok(());
    };
    let mut items = list.range(ranks.within(list.len()));
    db.work(list.work_bytes(items.len()))?;
    reply.array(items.len());
    items.try_for_each(|item| reply_element(&item, db, reply))
}

#[inline]
fn reply_element(element: &[u8], db: &mut Db<'_>, reply: &mut Reply) -> Result<(), WireError> {
    if element.len() >= LONG_ELEMENT_BYTES_MIN {
        db.work(element.len())?;
        check_reply_size(reply, element.len())?;
    }
    reply.bulk(element);
    Ok(())
}

fn lpos(mut args: Argv<'_>, db: &mut Db<'_>, reply: &mut Reply) -> Result<(), WireError> {
    let key = args.word()?;
    let element = args.word()?;
    let search = Search::parse(args)?;
    let Some(list) = db.get::<List>(key)? else {
        search.answer(std::iter::empty, reply);
        return Ok(());
    };
    let ranks = list.ranks_at(search.from, search.compared_max);
    db.work(list.work_bytes(ranks.len()).saturating_add(element.len()))?;
    match search.from {
        End::Left => search.answer(|| list.find(element, ranks.clone()), reply),
        End::Right => search.answer(|| list.find(element, ranks.clone()).rev(), reply),
    }
    Ok(())
}

impl Search {
    /// With COUNT the list is searched twice, because the ranks could take more memory than the list.
    fn answer<I: Iterator<Item = usize>>(&self, matches: impl Fn() -> I, reply: &mut Reply) {
        let matches = || matches().skip(self.skipped_matches);
        if let Some(count_max) = self.count {
            let count = matches().take(count_max).count();
            reply.array(count);
            matches().take(count).for_each(|rank| reply.integer(rank as i64));
        } else if let Some(rank) = matches().next() {
            reply.integer(rank as i64);
        } else {
            reply.null();
        }
    }

    fn parse(mut args: Argv<'_>) -> Result<Self, WireError> {
        let mut search = Self { from: End::Left, skipped_matches: 0, count: None, compared_max: usize::MAX };
        // 0 stands for no limit.
        let limit = |word| count_from(0, word).map(|count| if count == 0 { usize::MAX } else { count });
        while let Some(option) = args.keyword() {
            match option.as_bytes() {
                b"rank" => {
                    let (from, rank) = parse_signed_count(&mut args)?;
                    (search.from, search.skipped_matches) = (from, rank.checked_sub(1).ok_or(ListError::RankZero)?);
                }
                b"count" => search.count = Some(limit(args.word()?).ok_or(ListError::CountNegative)?),
                b"maxlen" => search.compared_max = limit(args.word()?).ok_or(ListError::MaxlenNegative)?,
                _ => return Err(WireError::Syntax),
            }
        }
        Ok(search)
    }
}
