//! Expire times as commands give them: in seconds or milliseconds, from now or from the Unix epoch.

use kvorum_runtime::clock::Timestamp;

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

    /// The absolute time that `amount` means; `None` on overflow.
    pub fn absolute(self, amount: i64, now: Timestamp) -> Option<Timestamp> {
        let (per_unit, base) = match self {
            Self::Seconds => (1000, now.as_ms()),
            Self::Milliseconds => (1, now.as_ms()),
            Self::UnixSeconds => (1000, 0),
            Self::UnixMilliseconds => (1, 0),
        };
        amount.checked_mul(per_unit)?.checked_add(base).map(Timestamp)
    }

    /// The absolute time that `text` means in SET and its kin, where the amount must be positive.
    pub fn parse_positive(self, text: &[u8], now: Timestamp, command: &'static str) -> Result<Timestamp, WireError> {
        let amount = integer_argument(text)?;
        self.absolute(amount, now).filter(|_| amount > 0).ok_or(WireError::InvalidExpire(command))
    }
}
