//! Asking a filter for items and for its figures. Hot path.

use kvorum_keyspace::types::cuckoo::{CuckooFilter, Dimensions, Fingerprint, Header, PROBE_COUNT_MAX};
use kvorum_protocol::Reply;

use crate::errors::{CuckooError, WireError};
use crate::parse::Argv;
use crate::spec::{Db, commands};

commands! { [Cuckoo]
    "cf.exists"   3 [Readonly Fast] key(1, Read) long_read(cf_exists);
    "cf.mexists" -3 [Readonly Fast] key(1, Read) long_read(cf_mexists);
    "cf.count"    3 [Readonly Fast] key(1, Read) long_read(cf_count);
    "cf.info"     2 [Readonly Fast] key(1, Peek) read(cf_info);
    "cf.debug"    2 [Readonly Fast] key(1, Peek) read(cf_debug);
}

/// Looking at one bucket takes about as long as copying this many bytes.
pub(super) const PROBE_WORK_BYTES: usize = 64;
/// What CF.INFO adds to the layers' size, as Redis does.
const FILTER_OVERHEAD_BYTES: usize = 40;
const LAYER_OVERHEAD_BYTES: usize = 16;

/// Answers for each item.
fn cf_exists(mut args: Argv<'_>, db: &mut Db<'_>, reply: &mut Reply) -> Result<(), WireError> {
    let filter = begin_lookup(&mut args, db)?;
    args.for_each(|item| reply.boolean(filter.as_ref().is_some_and(|filter| filter.contains(Fingerprint::of(item)))));
    Ok(())
}

fn cf_mexists(args: Argv<'_>, db: &mut Db<'_>, reply: &mut Reply) -> Result<(), WireError> {
    reply.array(args.len() - 1);
    cf_exists(args, db, reply)
}

fn cf_count(mut args: Argv<'_>, db: &mut Db<'_>, reply: &mut Reply) -> Result<(), WireError> {
    let filter = begin_lookup(&mut args, db)?;
    let item = args.word()?;
    reply.integer(filter.map_or(0, |filter| filter.count(Fingerprint::of(item)) as i64));
    Ok(())
}

/// Takes the key from `args`, and announces the work on the items behind it. As in Redis, a key of another type has no
/// items.
fn begin_lookup(args: &mut Argv<'_>, db: &mut Db<'_>) -> Result<Option<CuckooFilter>, WireError> {
    let filter = db.get_with_due::<CuckooFilter>(args.word()?).unwrap_or(None);
    let probe_count = args.len() * filter.as_ref().map_or(0, |filter| 2 * filter.header().layer_count);
    if probe_count > PROBE_COUNT_MAX {
        return Err(CuckooError::TooManyItems.into());
    }
    db.work(probe_count * PROBE_WORK_BYTES + args.clone().map(<[u8]>::len).sum::<usize>())?;
    Ok(filter)
}

fn cf_info(mut args: Argv<'_>, db: &mut Db<'_>, reply: &mut Reply) -> Result<(), WireError> {
    let header = db.get::<CuckooFilter>(args.word()?)?.ok_or(CuckooError::NotFound)?.header();
    let bytes = FILTER_OVERHEAD_BYTES + header.layer_count * LAYER_OVERHEAD_BYTES + header.table_bytes();
    let figures = [
        ("Size", bytes as u64),
        ("Number of buckets", header.dimensions.bucket_count),
        ("Number of filters", header.layer_count as u64),
        ("Number of items inserted", header.item_count),
        ("Number of items deleted", header.delete_count),
        ("Bucket size", header.dimensions.bucket_size.into()),
        ("Expansion rate", header.dimensions.expansion.into()),
        ("Max iterations", header.dimensions.displacement_count.into()),
    ];
    reply.map(figures.len());
    for (title, figure) in figures {
        reply.simple(title);
        reply.integer(figure.cast_signed());
    }
    Ok(())
}

fn cf_debug(mut args: Argv<'_>, db: &mut Db<'_>, reply: &mut Reply) -> Result<(), WireError> {
    let filter: CuckooFilter = db.get(args.word()?)?.ok_or(CuckooError::NotFound)?;
    let Header { dimensions, layer_count, item_count, delete_count } = filter.header();
    let Dimensions { bucket_count, bucket_size, displacement_count, expansion } = dimensions;
    let counts = format!("buckets:{bucket_count} items:{item_count} deletes:{delete_count} filters:{layer_count}");
    reply.bulk(
        format!("bktsize:{bucket_size} {counts} max_iterations:{displacement_count} expansion:{expansion}").as_bytes(),
    );
    Ok(())
}
