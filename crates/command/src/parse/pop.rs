//! The arguments that the pops of lists, sets and sorted sets share. Hot path.

use std::iter::Take;

use crate::errors::WireError;
use crate::parse::argv::{Argv, Keyword};
use crate::parse::number::parse_integer;

/// `numkeys key... end [COUNT count]`, as LMPOP and ZMPOP take it.
///
/// Their blocking forms have a timeout in front. Redis checks it last, so take that word first and parse it afterwards.
#[derive(Debug, Clone)]
pub struct MultiPop<'a, End> {
    pub keys: Take<Argv<'a>>,
    pub end: End,
    /// At least 1.
    pub count: usize,
}

impl<'a, End> MultiPop<'a, End> {
    /// `end_of` knows the words for the ends, such as `left` and `right`. It is given the word in lower case.
    pub fn parse(mut args: Argv<'a>, end_of: impl FnOnce(&[u8]) -> Option<End>) -> Result<Self, WireError> {
        let keys = multi_pop_keys(&mut args)?;
        let end = end_of(Keyword::new(args.word()?).as_bytes()).ok_or(WireError::Syntax)?;
        let count = match args.keyword() {
            None => 1,
            Some(option) if option.as_bytes() == b"count" => {
                count_from(1, args.word()?).ok_or(WireError::CountNotPositive)?
            }
            Some(_) => return Err(WireError::Syntax),
        };
        if args.is_empty() { Ok(Self { keys, end, count }) } else { Err(WireError::Syntax) }
    }
}

/// Takes `numkeys key...`. This is also the `counted_keys` check of LMPOP and ZMPOP.
pub fn multi_pop_keys<'a>(args: &mut Argv<'a>) -> Result<Take<Argv<'a>>, WireError> {
    let count = numkeys(args.word()?)?;
    let keys = args.clone().take(count);
    args.nth(count - 1).map(|_| keys).ok_or(WireError::Syntax)
}

/// The `counted_keys` check of BLMPOP and BZMPOP.
pub fn blocking_multi_pop_keys<'a>(args: &mut Argv<'a>) -> Result<Take<Argv<'a>>, WireError> {
    args.word()?;
    multi_pop_keys(args)
}

/// A number of keys, at least 1.
fn numkeys(word: &[u8]) -> Result<usize, WireError> {
    count_from(1, word).ok_or(WireError::NumkeysNotPositive)
}

/// The count of LPOP, SPOP or ZPOPMIN, which may be 0.
pub fn pop_count(word: &[u8]) -> Result<usize, WireError> {
    count_from(0, word).ok_or(WireError::NotPositive)
}

/// The word as a count, if it is an integer of at least `least`.
pub fn count_from(least: usize, word: &[u8]) -> Option<usize> {
    usize::try_from(parse_integer(word)?).ok().filter(|count| *count >= least)
}
