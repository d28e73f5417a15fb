//! Expire times as commands give them: in seconds or milliseconds, from now or from the Unix epoch.

use kvorum_runtime::clock::{Moment, Timestamp};

use crate::errors::WireError;
use crate::parse::number::integer_argument;

/// What a time argument counts, and from where.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ExpireUnit {
    Seconds,
    Milliseconds,
    UnixSeconds,
    UnixMilliseconds,
}

impl ExpireUnit {
    /// The unit of the option `name`, in lower case.
    pub fn of_option(name: &[u8]) -> Option<Self> {
        match name {
            b"ex" => Some(Self::Seconds),
            b"px" => Some(Self::Milliseconds),
            b"exat" => Some(Self::UnixSeconds),
            b"pxat" => Some(Self::UnixMilliseconds),
            _ => None,
        }
    }

    /// The time on the group's clock that `amount` means; `None` on overflow.
    pub fn absolute(self, amount: i64, now: Moment) -> Option<Timestamp> {
        let from_now = |ms: i64| ms.checked_add(now.clock.as_ms()).map(Timestamp);
        match self {
            Self::Seconds => from_now(amount.checked_mul(1000)?),
            Self::Milliseconds => from_now(amount),
            Self::UnixSeconds => Some(now.offset.to_group(Timestamp(amount.checked_mul(1000)?))),
            Self::UnixMilliseconds => Some(now.offset.to_group(Timestamp(amount))),
        }
    }

    /// The absolute time that `text` means in SET and its kin, where the amount must be positive.
    pub fn parse_positive(self, text: &[u8], now: Moment, command: &'static str) -> Result<Timestamp, WireError> {
        let amount = integer_argument(text)?;
        self.absolute(amount, now).filter(|_| amount > 0).ok_or(WireError::InvalidExpire(command))
    }
}
