//! What a blocking command waits for when it has found nothing.
//!
//! The command's function never blocks. It calls its view's `wait` and writes the reply for a timeout. The server then
//! runs the function again whenever one of the keys may have something for it.

use bytes::Bytes;
use kvorum_keyspace::ValueType;
use kvorum_keyspace::types::stream::StreamId;
use kvorum_protocol::{Args, OwnedArgs};
use kvorum_runtime::clock::Timestamp;

use crate::errors::WireError;
use crate::parse::Float80;

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Wait {
    pub keys: Vec<Bytes>,
    /// What a key must hold to end the wait.
    pub value_type: ValueType,
    /// 0 means no limit.
    pub timeout_ms: u64,
    /// The wait also ends, with the command's own error, when a key is deleted or becomes another type.
    pub needs_keys: bool,
    /// Words of the request to replace before it is run again, each with its index counted from the request's end,
    /// where 0 is the last word. XREAD turns `$` into an id this way.
    pub replaced_words: Vec<(usize, Bytes)>,
    /// The most elements that the command takes from one key.
    pub count_max: usize,
    /// XREADGROUP's consumer group, whose consumers compete for the entries.
    pub group: Option<Bytes>,
    /// For XREAD, the id after which it reads each key.
    pub after_ids: Vec<StreamId>,
    /// For XREADGROUP CLAIM: the wait also ends when a pending entry has been idle for this long.
    pub claim_idle_ms: Option<i64>,
}

impl Wait {
    pub fn new<'a>(keys: impl IntoIterator<Item = &'a [u8]>, value_type: ValueType, timeout_ms: u64) -> Self {
        let keys = keys.into_iter().map(Bytes::copy_from_slice).collect();
        Self {
            keys,
            value_type,
            timeout_ms,
            needs_keys: false,
            replaced_words: Vec::new(),
            count_max: 1,
            group: None,
            after_ids: Vec::new(),
            claim_idle_ms: None,
        }
    }

    /// The request as it is to be run again.
    pub fn applied_to(&self, args: &Args<'_>) -> OwnedArgs {
        let mut words: Vec<&[u8]> = args.iter().collect();
        for (from_end, word) in &self.replaced_words {
            words[args.len() - 1 - from_end] = word;
        }
        OwnedArgs::from_words(&words)
    }

    /// A timeout in seconds with a fraction, as BLPOP takes it, in milliseconds rounded up.
    pub fn parse_seconds(word: &[u8], now: Timestamp) -> Result<u64, WireError> {
        let number = |text: &[u8]| str::from_utf8(text).ok()?.parse::<f64>().ok();
        // The second form covers hexadecimal numbers.
        let seconds = Float80::parse(word).and_then(|seconds| number(word).or_else(|| number(&seconds.format())));
        let ms = (seconds.ok_or(WireError::TimeoutNotAFloat)? * 1000.0).ceil();
        if ms >= i64::MAX as f64 {
            return Err(WireError::TimeoutOutOfRange);
        }
        Self::check_ms(ms as i64, now)
    }

    /// Checks a timeout in milliseconds.
    pub fn check_ms(ms: i64, now: Timestamp) -> Result<u64, WireError> {
        let timeout_ms = u64::try_from(ms).map_err(|_| WireError::TimeoutNegative)?;
        now.as_ms().checked_add(ms).map(|_| timeout_ms).ok_or(WireError::TimeoutOutOfRange)
    }
}
