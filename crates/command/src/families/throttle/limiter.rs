//! CL.THROTTLE: the generic cell rate algorithm. Hot path.
//!
//! Each admitted request uses up an *interval* of time. The key holds the moment up to which time is used up, and a
//! request is admitted if that leaves the moment at most `max_burst + 1` intervals ahead of now.
//!
//! § The key is a string with that moment in decimal Unix nanoseconds, and expires then. redis-cell and Dragonfly store
//! the same, so their keys can be imported. Now is the entry's stamp, and all arithmetic is on integers.

use kvorum_keyspace::{Event, Value};
use kvorum_protocol::Reply;
use kvorum_runtime::clock::Timestamp;

use crate::errors::{StringError, WireError};
use crate::parse::{Argv, IntegerText, integer_argument};
use crate::spec::{DbMut, Expiry, commands};

commands! { []
    "cl.throttle" -5 [Write DenyOom Fast] key(1, Update) write(590, cl_throttle) by_request(1, 1) is(ReadsStrings);
}

const NS_PER_MS: u64 = 1_000_000;
const NS_PER_SECOND: u64 = 1_000_000_000;

#[derive(Debug, Clone, Copy)]
struct Request {
    /// So many requests are admitted at once.
    limit: i64,
    interval_ns: i64,
    /// The time of `limit` requests.
    tolerance_ns: i64,
    /// The time that the request uses up, or gives back if negative.
    cost_ns: i64,
}

fn cl_throttle(mut args: Argv<'_>, db: &mut DbMut<'_, '_>, reply: &mut Reply) -> Result<(), WireError> {
    let key = args.word()?;
    let Request { limit, interval_ns, tolerance_ns, cost_ns } = Request::parse(args)?;
    let now_ns = db.now().as_ms().saturating_mul(NS_PER_MS.cast_signed());
    let stored_ns = db.string(key)?.map(|value| integer_argument(value.as_slice().unwrap_or_default())).transpose()?;
    let old_lead_ns = stored_ns.map_or(0, |stored_ns| stored_ns.saturating_sub(now_ns).max(0));
    // § This cannot overflow, whereas the sum of the lead and the cost could.
    let excess_ns = i128::from(old_lead_ns) + i128::from(cost_ns) - i128::from(tolerance_ns);
    let is_refused = excess_ns > 0;
    let lead_ns = if is_refused { old_lead_ns } else { (old_lead_ns + cost_ns).max(0) };
    if lead_ns != old_lead_ns {
        let moment_ns = now_ns.checked_add(lead_ns).ok_or(WireError::NotAnInteger)?;
        // § The expiry is rounded up, or the key would forget a part of a millisecond that is used up.
        let expire_at = Timestamp(moment_ns.unsigned_abs().div_ceil(NS_PER_MS).cast_signed());
        let expire_at = db.moment().offset.to_group(expire_at);
        db.set_string(key, Value::Slice(IntegerText::new(moment_ns).as_bytes()), Expiry::At(expire_at));
        db.notify(Event::Silent, key);
    }
    let seconds = |ns: u64| ns.div_ceil(NS_PER_SECOND).cast_signed();
    // Waiting does not help a request that exceeds the limit by itself.
    let retry_seconds = if is_refused && cost_ns <= tolerance_ns { seconds(excess_ns as u64) } else { -1 };
    let remaining = (tolerance_ns - lead_ns).max(0) / interval_ns;
    reply.array(5);
    for figure in [is_refused.into(), limit, remaining, retry_seconds, seconds(lead_ns.unsigned_abs())] {
        reply.integer(figure);
    }
    Ok(())
}

impl Request {
    /// As in redis-cell, a burst of -1 admits nothing, and the interval is rounded down to a nanosecond.
    fn parse(mut args: Argv<'_>) -> Result<Self, WireError> {
        if args.len() > 4 {
            return Err(WireError::WrongArity("cl.throttle"));
        }
        let burst = args.integer()?;
        let count = args.integer()?;
        let period_seconds = args.integer()?;
        let quantity = args.next().map_or(Ok(1), integer_argument)?;
        if burst < -1 || count < 0 || period_seconds < 0 {
            return Err(WireError::NotAnInteger);
        }
        let interval_ns = (i128::from(period_seconds) * i128::from(NS_PER_SECOND)).checked_div(count.into());
        let interval_ns = interval_ns.filter(|ns| *ns > 0).ok_or(StringError::ZeroRate)?;
        let within_range = || {
            let limit = burst.checked_add(1)?;
            let interval_ns = i64::try_from(interval_ns).ok()?;
            let tolerance_ns = interval_ns.checked_mul(limit)?;
            let cost_ns = interval_ns.checked_mul(quantity)?;
            Some(Self { limit, interval_ns, tolerance_ns, cost_ns })
        };
        within_range().ok_or(WireError::NotAnInteger)
    }
}
