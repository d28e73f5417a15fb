//! The forms of samples and labels in replies.

use kvorum_keyspace::types::time_series::{Sample, TimeSeries};
use kvorum_protocol::{Protocol, Reply};

/// In RESP2 a value is a simple string, which Redis writes with an exponent below 1 and from this size on.
const PLAIN_VALUE_MAX: f64 = 1e16;

pub(crate) fn reply_value(value: f64, reply: &mut Reply) {
    if reply.protocol() == Protocol::Resp3 {
        reply.double(value);
    } else if value.is_infinite() {
        reply.simple(if value > 0.0 { "Infinity" } else { "-Infinity" });
    } else if value == 0.0 || (1.0..PLAIN_VALUE_MAX).contains(&value.abs()) {
        reply.simple(&value.to_string());
    } else {
        reply.simple(&format!("{value:E}"));
    }
}

/// A time and a value, or an empty array.
pub(crate) fn reply_sample(sample: Option<Sample>, reply: &mut Reply) {
    let Some(Sample { time_ms, value }) = sample else { return reply.array(0) };
    reply.array(2);
    reply.integer(time_ms.cast_signed());
    reply_value(value, reply);
}

/// A map in RESP3, and an array of pairs in RESP2.
pub(crate) fn reply_labels(series: &TimeSeries, reply: &mut Reply) {
    begin_entries(series.labels().count(), reply);
    for (name, value) in series.labels() {
        if reply.protocol() == Protocol::Resp2 {
            reply.array(2);
        }
        reply.bulk(name);
        reply.bulk(value);
    }
}

/// Begins a map, which in RESP2 is an array with one array for each entry.
pub(super) fn begin_entries(count: usize, reply: &mut Reply) {
    match reply.protocol() {
        Protocol::Resp2 => reply.array(count),
        Protocol::Resp3 => reply.map(count),
    }
}
