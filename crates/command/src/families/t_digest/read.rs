//! Asking a digest for quantiles, ranks, means and its figures.

use kvorum_keyspace::types::t_digest::{Distribution, Figures, TDigest};
use kvorum_protocol::Reply;

use crate::errors::{TDigestError, WireError};
use crate::parse::{Argv, parse_double, parse_integer};
use crate::spec::{Db, commands};

commands! { [TDigest]
    "tdigest.min"          2 [Readonly Fast] key(1, Read) read(tdigest_min);
    "tdigest.max"          2 [Readonly Fast] key(1, Read) read(tdigest_max);
    "tdigest.quantile"    -3 [Readonly Fast] key(1, Read) long_read(tdigest_quantile);
    "tdigest.cdf"         -3 [Readonly Fast] key(1, Read) long_read(tdigest_cdf);
    "tdigest.trimmed_mean" 4 [Readonly]      key(1, Read) long_read(tdigest_trimmed_mean);
    "tdigest.rank"        -3 [Readonly Fast] key(1, Read) long_read(tdigest_rank);
    "tdigest.revrank"     -3 [Readonly Fast] key(1, Read) long_read(tdigest_revrank);
    "tdigest.byrank"      -3 [Readonly Fast] key(1, Read) long_read(tdigest_byrank);
    "tdigest.byrevrank"   -3 [Readonly Fast] key(1, Read) long_read(tdigest_byrevrank);
    "tdigest.info"         2 [Readonly Fast] key(1, Peek) read(tdigest_info);
}

/// TDIGEST.INFO reports the memory that Redis takes: this much, and this much for each centroid of the capacity.
const DIGEST_OVERHEAD_BYTES: usize = 80;
const CENTROID_BYTES: usize = 16;

/// Where rank 0 is.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum End {
    Lowest,
    Highest,
}

fn tdigest_min(mut args: Argv<'_>, db: &mut Db<'_>, reply: &mut Reply) -> Result<(), WireError> {
    let figures = digest_of(&mut args, db)?.figures();
    reply.double(if figures.weight() > 0 { figures.min } else { f64::NAN });
    Ok(())
}

fn tdigest_max(mut args: Argv<'_>, db: &mut Db<'_>, reply: &mut Reply) -> Result<(), WireError> {
    let figures = digest_of(&mut args, db)?.figures();
    reply.double(if figures.weight() > 0 { figures.max } else { f64::NAN });
    Ok(())
}

fn tdigest_quantile(mut args: Argv<'_>, db: &mut Db<'_>, reply: &mut Reply) -> Result<(), WireError> {
    let distribution = distribution_of(&mut args, db)?;
    let fraction_of = |word| match number_of("quantile", word)? {
        fraction @ 0.0..=1.0 => Ok(fraction),
        _ => Err(TDigestError::NotAFraction("quantile")),
    };
    answer_each(args, fraction_of, reply, |fraction, reply| reply.double(distribution.quantile(fraction)))
}

fn tdigest_cdf(mut args: Argv<'_>, db: &mut Db<'_>, reply: &mut Reply) -> Result<(), WireError> {
    let distribution = distribution_of(&mut args, db)?;
    let value_of = |word| number_of("cdf", word);
    answer_each(args, value_of, reply, |value, reply| reply.double(distribution.fraction_below(value)))
}

fn tdigest_trimmed_mean(mut args: Argv<'_>, db: &mut Db<'_>, reply: &mut Reply) -> Result<(), WireError> {
    let distribution = distribution_of(&mut args, db)?;
    let cuts = [number_of("low_cut_percentile", args.word()?)?, number_of("high_cut_percentile", args.word()?)?];
    if !cuts.iter().all(|cut| (0.0..=1.0).contains(cut)) {
        return Err(TDigestError::NotAFraction("low_cut_percentile and high_cut_percentile").into());
    }
    if cuts[0] >= cuts[1] {
        return Err(TDigestError::CutsReversed.into());
    }
    reply.double(distribution.trimmed_mean(cuts));
    Ok(())
}

fn tdigest_rank(args: Argv<'_>, db: &mut Db<'_>, reply: &mut Reply) -> Result<(), WireError> {
    ranks(args, End::Lowest, db, reply)
}

fn tdigest_revrank(args: Argv<'_>, db: &mut Db<'_>, reply: &mut Reply) -> Result<(), WireError> {
    ranks(args, End::Highest, db, reply)
}

fn tdigest_byrank(args: Argv<'_>, db: &mut Db<'_>, reply: &mut Reply) -> Result<(), WireError> {
    values_by_rank(args, End::Lowest, db, reply)
}

fn tdigest_byrevrank(args: Argv<'_>, db: &mut Db<'_>, reply: &mut Reply) -> Result<(), WireError> {
    values_by_rank(args, End::Highest, db, reply)
}

fn tdigest_info(mut args: Argv<'_>, db: &mut Db<'_>, reply: &mut Reply) -> Result<(), WireError> {
    let digest = digest_of(&mut args, db)?;
    let figures @ Figures { merged_count, .. } = digest.figures();
    let rows = [
        ("Compression", figures.compression.into()),
        ("Capacity", figures.capacity() as u64),
        ("Merged nodes", merged_count as u64),
        ("Unmerged nodes", (digest.centroid_count() - merged_count) as u64),
        ("Merged weight", figures.merged_weight),
        ("Unmerged weight", figures.buffered_weight),
        ("Observations", figures.weight()),
        ("Total compressions", figures.compression_count),
        ("Memory usage", (DIGEST_OVERHEAD_BYTES + figures.capacity() * CENTROID_BYTES) as u64),
    ];
    reply.map(rows.len());
    for (title, figure) in rows {
        reply.simple(title);
        reply.integer(figure.cast_signed());
    }
    Ok(())
}

/// A rank that ends in a half is rounded towards `end`.
fn ranks(mut args: Argv<'_>, end: End, db: &mut Db<'_>, reply: &mut Reply) -> Result<(), WireError> {
    let distribution = distribution_of(&mut args, db)?;
    let Distribution { min, max, total, .. } = distribution;
    let rank_of = |value: f64| match end {
        _ if total == 0.0 => -2.0,
        End::Lowest if value < min => -1.0,
        End::Highest if value > max => -1.0,
        End::Lowest => (distribution.fraction_below(value) * total - 0.5).ceil(),
        End::Highest => total - (distribution.fraction_below(value) * total).round(),
    };
    answer_each(args, |word| number_of("value", word), reply, |value, reply| reply.integer(rank_of(value) as i64))
}

fn values_by_rank(mut args: Argv<'_>, end: End, db: &mut Db<'_>, reply: &mut Reply) -> Result<(), WireError> {
    let distribution = distribution_of(&mut args, db)?;
    let Distribution { min, max, total, .. } = distribution;
    let rank_of = |word| match parse_integer(word).ok_or(TDigestError::NotANumber("rank"))? {
        ..0 => Err(TDigestError::NegativeRank),
        rank => Ok(rank as f64),
    };
    let value_at = |rank: f64| match end {
        _ if total == 0.0 => f64::NAN,
        End::Lowest if rank == 0.0 => min,
        End::Lowest if rank >= total => f64::INFINITY,
        End::Lowest => distribution.quantile(rank / total),
        End::Highest if rank == 0.0 => max,
        End::Highest if rank >= total => f64::NEG_INFINITY,
        End::Highest => distribution.quantile((total - rank - 1.0) / total),
    };
    answer_each(args, rank_of, reply, |rank, reply| reply.double(value_at(rank)))
}

/// Replies with an array of one answer for each word, unless a word is malformed.
fn answer_each<'a>(
    words: Argv<'a>,
    parse: impl Fn(&'a [u8]) -> Result<f64, TDigestError>,
    reply: &mut Reply,
    answer: impl Fn(f64, &mut Reply),
) -> Result<(), WireError> {
    let numbers: Vec<f64> = words.map(parse).collect::<Result<_, _>>()?;
    reply.array(numbers.len());
    numbers.into_iter().for_each(|number| answer(number, reply));
    Ok(())
}

/// Takes the key.
fn digest_of(args: &mut Argv<'_>, db: &mut Db<'_>) -> Result<TDigest, WireError> {
    Ok(db.get(args.word()?)?.ok_or(TDigestError::NotFound)?)
}

/// Takes the key, and announces the work for the remaining words too.
fn distribution_of(args: &mut Argv<'_>, db: &mut Db<'_>) -> Result<Distribution, WireError> {
    let digest = digest_of(args, db)?;
    db.work(TDigest::work_bytes(digest.centroid_count() + args.len()))?;
    Ok(Distribution::of(digest.summary()))
}

fn number_of(name: &'static str, word: &[u8]) -> Result<f64, TDigestError> {
    parse_double(word).ok_or(TDigestError::NotANumber(name))
}
