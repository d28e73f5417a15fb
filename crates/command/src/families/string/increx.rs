//! INCREX: a counter with bounds and an expiry, as a rate limiter needs it.

use kvorum_keyspace::{Event, Value};
use kvorum_protocol::{Protocol, Reply};

use crate::errors::{StringError, WireError};
use crate::parse::{Argv, ExpireUnit, Float80, parse_integer};
use crate::spec::{DbMut, Expiry, commands};

commands! { [String]
    "increx" -2 [Write DenyOom Fast] key(1, Update) write(352, increx) by_request(1, 1);
}

#[derive(Debug, Default)]
struct Options<'a> {
    increment: Option<Increment>,
    lower_bound: Option<&'a [u8]>,
    upper_bound: Option<&'a [u8]>,
    /// A sum beyond a bound becomes that bound. Otherwise such a sum changes nothing.
    saturates: bool,
    expire: Option<(ExpireUnit, &'a [u8])>,
    persists: bool,
    /// ENX: only a key without an expiry gets the new one.
    keeps_expiry: bool,
}

#[derive(Debug, Clone, Copy)]
enum Increment {
    Integer(i64),
    Float(Float80),
}

/// The arithmetic of BYINT or of BYFLOAT.
trait Number: Copy {
    const ZERO: Self;
    const EVENT: Event;

    fn default_bounds() -> (Self, Self);
    fn parse_option(text: &[u8], name: &'static str) -> Result<Self, StringError>;
    fn parse_stored(text: &[u8]) -> Result<Self, WireError>;
    /// An integer with the number's sign and order.
    fn ordinal(self) -> i128;
    /// `None` on overflow.
    fn plus(self, other: Self) -> Option<Self>;
    fn minus(self, other: Self) -> Result<Self, StringError>;
    fn text(self) -> Vec<u8>;
    fn reply(self, reply: &mut Reply);
}

fn increx(mut args: Argv<'_>, db: &mut DbMut<'_, '_>, reply: &mut Reply) -> Result<(), WireError> {
    let key = args.word()?;
    let options = Options::parse(args)?;
    match options.increment.unwrap_or(Increment::Integer(1)) {
        Increment::Integer(increment) => add(key, increment, &options, db, reply),
        Increment::Float(increment) => add(key, increment, &options, db, reply),
    }
}

fn add<N: Number>(
    key: &[u8],
    increment: N,
    options: &Options<'_>,
    db: &mut DbMut<'_, '_>,
    reply: &mut Reply,
) -> Result<(), WireError> {
    let (lower, upper) = options.bounds::<N>()?;
    let expiry = match options.expire {
        Some((unit, text)) => Expiry::At(unit.parse_positive(text, db.moment(), "increx")?),
        None if options.keeps_expiry => return Err(StringError::EnxWithoutExpiry.into()),
        None if options.persists => Expiry::Never,
        None => Expiry::Keep,
    };
    let old = db.string(key)?.map_or(Ok(N::ZERO), |value| N::parse_stored(value.as_slice().unwrap_or_default()))?;
    let new = match old.plus(increment) {
        Some(sum) if (lower.ordinal()..=upper.ordinal()).contains(&sum.ordinal()) => Some(sum),
        Some(_) | None if !options.saturates => None,
        Some(sum) => Some(if sum.ordinal() < lower.ordinal() { lower } else { upper }),
        None => Some(if increment.ordinal() < 0 { lower } else { upper }),
    };
    let change = new.unwrap_or(old).minus(old)?;
    reply.array(2);
    new.unwrap_or(old).reply(reply);
    change.reply(reply);
    let Some(new) = new else { return Ok(()) };

    let had_expiry = db.entry(key).is_some_and(|entry| entry.expire_at().is_some());
    let expiry = if had_expiry && options.keeps_expiry { Expiry::Keep } else { expiry };
    if matches!(expiry, Expiry::At(at) if at <= db.due_at()) {
        db.delete(key);
        return Ok(());
    }
    db.set_string(key, Value::Slice(&new.text()), expiry);
    db.notify(N::EVENT, key);
    db.notify_if(matches!(expiry, Expiry::At(_)), Event::Expire, key);
    db.notify_if(had_expiry && expiry == Expiry::Never, Event::Persist, key);
    Ok(())
}

impl<'a> Options<'a> {
    fn parse(mut args: Argv<'a>) -> Result<Self, WireError> {
        let mut options = Self::default();
        while let Some(keyword) = args.keyword() {
            let has_lifetime = options.expire.is_some() || options.persists;
            match keyword.as_bytes() {
                b"byint" if options.increment.is_none() => {
                    options.increment = Some(Increment::Integer(i64::parse_option(args.word()?, "Increment")?));
                }
                b"byfloat" if options.increment.is_none() => {
                    let increment = Float80::parse_option(args.word()?, "Increment")?;
                    options.increment = Some(Increment::Float(finite(increment, "BYFLOAT increment")?));
                }
                b"lbound" if options.lower_bound.is_none() => options.lower_bound = Some(args.word()?),
                b"ubound" if options.upper_bound.is_none() => options.upper_bound = Some(args.word()?),
                b"saturate" if !options.saturates => options.saturates = true,
                b"enx" if !options.keeps_expiry && !options.persists => options.keeps_expiry = true,
                b"persist" if !options.keeps_expiry && !has_lifetime => options.persists = true,
                name => {
                    let unit = ExpireUnit::of_option(name).filter(|_| !has_lifetime);
                    options.expire = Some((unit.ok_or(WireError::Syntax)?, args.word()?));
                }
            }
        }
        Ok(options)
    }

    fn bounds<N: Number>(&self) -> Result<(N, N), StringError> {
        let (least, greatest) = N::default_bounds();
        let lower = self.lower_bound.map_or(Ok(least), |text| N::parse_option(text, "LBOUND"))?;
        let upper = self.upper_bound.map_or(Ok(greatest), |text| N::parse_option(text, "UBOUND"))?;
        if lower.ordinal() <= upper.ordinal() { Ok((lower, upper)) } else { Err(StringError::BoundsReversed) }
    }
}

impl Number for i64 {
    const ZERO: Self = 0;
    const EVENT: Event = Event::Incrby;

    fn default_bounds() -> (Self, Self) {
        (Self::MIN, Self::MAX)
    }

    fn parse_option(text: &[u8], name: &'static str) -> Result<Self, StringError> {
        parse_integer(text).ok_or(StringError::NotAnInteger(name))
    }

    fn parse_stored(text: &[u8]) -> Result<Self, WireError> {
        parse_integer(text).ok_or(WireError::NotAnInteger)
    }

    fn ordinal(self) -> i128 {
        self.into()
    }

    fn plus(self, other: Self) -> Option<Self> {
        self.checked_add(other)
    }

    fn minus(self, other: Self) -> Result<Self, StringError> {
        self.checked_sub(other).ok_or(StringError::ChangeOverflows)
    }

    fn text(self) -> Vec<u8> {
        self.to_string().into_bytes()
    }

    fn reply(self, reply: &mut Reply) {
        reply.integer(self);
    }
}

impl Number for Float80 {
    const ZERO: Self = Float80::ZERO;
    const EVENT: Event = Event::Incrbyfloat;

    fn default_bounds() -> (Self, Self) {
        (Self::MAX.negated(), Self::MAX)
    }

    fn parse_option(text: &[u8], name: &'static str) -> Result<Self, StringError> {
        Self::parse(text).ok_or(StringError::NotAFloat(name))
    }

    fn parse_stored(text: &[u8]) -> Result<Self, WireError> {
        Ok(finite(Self::parse(text).ok_or(WireError::NotAFloat)?, "value")?)
    }

    fn ordinal(self) -> i128 {
        Float80::ordinal(self)
    }

    fn plus(self, other: Self) -> Option<Self> {
        self.add(other)
    }

    fn minus(self, other: Self) -> Result<Self, StringError> {
        self.add(other.negated()).ok_or(StringError::ChangeInfinite)
    }

    fn text(self) -> Vec<u8> {
        self.format()
    }

    fn reply(self, reply: &mut Reply) {
        match reply.protocol() {
            Protocol::Resp2 => reply.bulk(&self.format()),
            Protocol::Resp3 => reply.append_raw(&[b",", &self.format()[..], b"\r\n"].concat()),
        }
    }
}

fn finite(number: Float80, name: &'static str) -> Result<Float80, StringError> {
    if matches!(number, Float80::Finite { .. }) { Ok(number) } else { Err(StringError::Infinite(name)) }
}
