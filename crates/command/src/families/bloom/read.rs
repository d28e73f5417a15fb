//! Asking a filter for items and for its figures. Hot path.

use kvorum_keyspace::types::bloom::{BloomFilter, Layer};
use kvorum_protocol::{Protocol, Reply};

use crate::errors::{BloomError, WireError};
use crate::parse::Argv;
use crate::spec::{Db, commands};

commands! { [Bloom]
    "bf.exists"   3 [Readonly Fast] key(1, Read) long_read(bf_exists);
    "bf.mexists" -3 [Readonly Fast] key(1, Read) long_read(bf_mexists);
    "bf.card"     2 [Readonly Fast] key(1, Peek) read(bf_card);
    "bf.info"    -2 [Readonly Fast] key(1, Peek) read(bf_info);
    "bf.debug"    2 [Readonly Fast] key(1, Peek) read(bf_debug);
}

/// Finding one bit takes about as long as copying this many bytes.
const PROBE_WORK_BYTES: usize = 64;
/// The most bits that one command may have to look at.
const PROBE_COUNT_MAX: usize = 1 << 28;
/// What BF.INFO adds to the bitmaps' size, as Redis does.
const FILTER_OVERHEAD_BYTES: usize = 32;
const LAYER_OVERHEAD_BYTES: usize = 64;

/// The work of looking up so many items.
pub fn lookup_bytes(filter: Option<&BloomFilter>, item_count: usize) -> Result<usize, BloomError> {
    let probe_count = item_count * filter.map_or(0, BloomFilter::probe_count);
    if probe_count <= PROBE_COUNT_MAX { Ok(probe_count * PROBE_WORK_BYTES) } else { Err(BloomError::TooManyItems) }
}

/// Answers for each item. As in Redis, a key of another type has no items.
fn bf_exists(mut args: Argv<'_>, db: &mut Db<'_>, reply: &mut Reply) -> Result<(), WireError> {
    let filter = db.get_with_due::<BloomFilter>(args.word()?).unwrap_or(None);
    db.work(lookup_bytes(filter.as_ref(), args.len())? + args.clone().map(<[u8]>::len).sum::<usize>())?;
    args.for_each(|item| reply.boolean(filter.as_ref().is_some_and(|filter| filter.contains(item))));
    Ok(())
}

fn bf_mexists(args: Argv<'_>, db: &mut Db<'_>, reply: &mut Reply) -> Result<(), WireError> {
    reply.array(args.len() - 1);
    bf_exists(args, db, reply)
}

fn bf_card(mut args: Argv<'_>, db: &mut Db<'_>, reply: &mut Reply) -> Result<(), WireError> {
    reply.integer(db.get::<BloomFilter>(args.word()?)?.map_or(0, |filter| filter.item_count() as i64));
    Ok(())
}

fn bf_info(mut args: Argv<'_>, db: &mut Db<'_>, reply: &mut Reply) -> Result<(), WireError> {
    if args.len() > 2 {
        return Err(WireError::WrongArity("bf.info"));
    }
    let filter: BloomFilter = db.get(args.word()?)?.ok_or(BloomError::NotFound)?;
    let bytes = FILTER_OVERHEAD_BYTES + filter.layer_count() * LAYER_OVERHEAD_BYTES + filter.bitmap_bytes();
    let mut figures = vec![
        ("capacity", "Capacity", Some(filter.layers().map(|(_, layer)| layer.capacity).sum())),
        ("size", "Size", Some(bytes as u64)),
        ("filters", "Number of filters", Some(filter.layer_count() as u64)),
        ("items", "Number of items inserted", Some(filter.item_count())),
        ("expansion", "Expansion rate", filter.growth().scales().then(|| filter.growth().expansion.into())),
    ];
    let wanted = args.keyword();
    figures.retain(|(keyword, ..)| wanted.is_none_or(|wanted| wanted.as_bytes() == keyword.as_bytes()));
    let has_titles = wanted.is_none() || reply.protocol() == Protocol::Resp3;
    match figures.len() {
        0 => return Err(BloomError::UnknownFigure.into()),
        count if has_titles => reply.map(count),
        count => reply.array(count),
    }
    for (_, title, figure) in figures {
        if has_titles {
            reply.simple(title);
        }
        match figure {
            Some(figure) => reply.integer(figure as i64),
            None => reply.null(),
        }
    }
    Ok(())
}

fn bf_debug(mut args: Argv<'_>, db: &mut Db<'_>, reply: &mut Reply) -> Result<(), WireError> {
    let filter: BloomFilter = db.get(args.word()?)?.ok_or(BloomError::NotFound)?;
    reply.array(1 + filter.layer_count());
    reply.bulk(format!("size:{}", filter.item_count()).as_bytes());
    for (_, layer @ Layer { bit_count, hash_count, capacity, item_count, .. }) in filter.layers() {
        let bytes = layer.bitmap_bytes();
        let ratio = rate_text(layer.error_rate);
        let sizes = format!("bytes:{bytes} bits:{bit_count} hashes:{hash_count} hashwidth:64");
        reply.bulk(format!("{sizes} capacity:{capacity} size:{item_count} ratio:{ratio}").as_bytes());
    }
    Ok(())
}

/// A number between 0 and 1, as C's `%g` prints it.
fn rate_text(rate: f64) -> String {
    let rounded = format!("{rate:.5e}").parse().unwrap_or(rate);
    match format!("{rounded:e}").split_once("e-") {
        Some((digits, exponent)) if rounded < 1e-4 => format!("{digits}e-{exponent:0>2}"),
        Some(_) | None => rounded.to_string(),
    }
}
