//! The compaction rules of a time series, each with the state of its open bucket. A *d* is a double, an *s* a string,
//! and all other items are unsigned. Parentheses give the version that added the item, or those that have it.
//!
//! ```text
//! rule              s destination | duration | alignment (6) | aggregator | start of the bucket, or -1 |
//!                   has samples (9) | state
//! sum, last, counts d value | is empty (3 to 6)
//! first             d value | is empty (3)
//! min, max, range   d maximum | d minimum | s is empty (0 to 5)
//! avg               d sum | d count | the sum is the mean (4)
//! std, var          d sum | d sum of squares | count
//! twa               d area | last time | d last value | start | end | first time | last time | has no earlier sample |
//!                   count | is reversed
//! ```

use crate::rdb::error::DumpError;
use crate::rdb::input::{Input, require};
use crate::rdb::modules::items::{double, string, unsigned, write_double, write_unsigned};
use crate::rdb::output::Output;
use crate::types::time_series::{Aggregator, Buckets, OpenBucket, Rule, Sample, TIME_MS_MAX, Tally};

const NO_BUCKET: u64 = u64::MAX;

/// Reads what follows the destination.
pub fn read_rule(input: &mut Input<'_>, version: u64) -> Result<Rule, DumpError> {
    let duration_ms = unsigned(input)?;
    let alignment_ms = if version >= 6 { unsigned(input)? } else { 0 };
    let aggregator = Aggregator::of_number(unsigned(input)?).ok_or(DumpError::Format)?;
    let start_ms = unsigned(input)?;
    let has_samples = version < 9 || flag(input)?;
    require((1..=TIME_MS_MAX).contains(&duration_ms) && alignment_ms <= TIME_MS_MAX)?;
    require(start_ms <= TIME_MS_MAX || start_ms == NO_BUCKET)?;
    let tally = read_tally(input, aggregator, version)?;
    require(tally.count <= TIME_MS_MAX)?;
    let tally = if has_samples && tally.count > 0 { tally } else { Tally { last: tally.last, ..Tally::default() } };
    let open = (start_ms != NO_BUCKET).then_some(OpenBucket { start_ms, tally, before_newest: None });
    Ok(Rule { aggregator, buckets: Buckets { duration_ms, alignment_ms }, open })
}

/// Writes what follows the destination, in the newest version.
pub fn write_rule(Rule { aggregator, buckets, open }: Rule, output: &mut Output) {
    let (start_ms, tally) = open.map_or((NO_BUCKET, Tally::default()), |open| (open.start_ms, open.tally));
    let is_empty = tally.count == 0;
    write_unsigned(
        &[buckets.duration_ms, buckets.alignment_ms, aggregator as u64, start_ms, (!is_empty).into()],
        output,
    );
    let (doubles, numbers): (&[f64], &[u64]) = match aggregator {
        Aggregator::Sum | Aggregator::Last => (&[tally.value], &[]),
        Aggregator::Count | Aggregator::CountNan | Aggregator::CountAll => (&[tally.count as f64], &[]),
        Aggregator::First => (&[tally.value], &[is_empty.into()]),
        Aggregator::Min | Aggregator::Max | Aggregator::Range if is_empty => (&[f64::MIN, f64::MAX], &[]),
        Aggregator::Min | Aggregator::Max | Aggregator::Range => (&[tally.second, tally.value], &[]),
        Aggregator::Avg => (&[tally.value, tally.count as f64], &[tally.has_overflowed.into()]),
        Aggregator::StdP | Aggregator::StdS | Aggregator::VarP | Aggregator::VarS => {
            (&[tally.value, tally.second], &[tally.count])
        }
        Aggregator::Twa => {
            let span = open.map_or(0..0, |open| buckets.around(open.start_ms));
            let Sample { time_ms, value } = tally.last.unwrap_or(Sample { time_ms: 0, value: 0.0 });
            write_double(tally.value, output);
            write_unsigned(&[time_ms], output);
            write_double(value, output);
            let has_no_earlier = tally.last.is_none().into();
            return write_unsigned(
                &[span.start, span.end, tally.since_ms, time_ms, has_no_earlier, tally.count, 0],
                output,
            );
        }
    };
    doubles.iter().for_each(|number| write_double(*number, output));
    write_unsigned(numbers, output);
}

/// Where Redis keeps no count, a bucket that is not known to be empty counts one sample.
fn read_tally(input: &mut Input<'_>, aggregator: Aggregator, version: u64) -> Result<Tally, DumpError> {
    let mut tally = Tally { count: 1, value: double(input)?, ..Tally::default() };
    match aggregator {
        Aggregator::Sum | Aggregator::Last => tally.count = (!((3..7).contains(&version) && flag(input)?)).into(),
        Aggregator::First => tally.count = (!(version >= 3 && flag(input)?)).into(),
        Aggregator::Count | Aggregator::CountNan | Aggregator::CountAll => {
            tally = Tally { count: tally.value as u64, ..Tally::default() };
            if (3..7).contains(&version) {
                flag(input)?;
            }
        }
        Aggregator::Min | Aggregator::Max | Aggregator::Range => {
            (tally.second, tally.value) = (tally.value, double(input)?);
            tally.count = (version >= 6 || string(input)?.iter().all(|byte| *byte == 0)).into();
        }
        Aggregator::Avg => (tally.count, tally.has_overflowed) = (double(input)? as u64, version >= 4 && flag(input)?),
        Aggregator::StdP | Aggregator::StdS | Aggregator::VarP | Aggregator::VarS => {
            (tally.second, tally.count) = (double(input)?, unsigned(input)?);
        }
        Aggregator::Twa => {
            let last = Sample { time_ms: unsigned(input)?, value: double(input)? };
            let mut rest = [0_u64; 7];
            for number in &mut rest {
                *number = unsigned(input)?;
            }
            let [_, _, since_ms, _, has_no_earlier, count, _] = rest;
            tally = Tally { count, since_ms, last: (count > 0 || has_no_earlier == 0).then_some(last), ..tally };
        }
    }
    Ok(tally)
}

fn flag(input: &mut Input<'_>) -> Result<bool, DumpError> {
    unsigned::<u64>(input).map(|number| number != 0)
}
