//! The options of SORT and SORT_RO.
//!
//! § The command, the search for its STORE key and the check of its patterns read a request through one function,
//! [`next_option`]. They must agree on which word is what, or the command would touch a key whose bucket is not locked.

use kvorum_protocol::Args;
use kvorum_protocol::slot::KeySlot;

use crate::errors::{SortError, WireError};
use crate::families::sort::order::Order;
use crate::families::sort::pattern::Pattern;
use crate::parse::{Argv, integer_argument};

#[derive(Debug)]
pub struct Request<'a> {
    pub key: &'a [u8],
    pub sorting: Sorting<'a>,
    pub order: Order,
    pub gets: Vec<Pattern<'a>>,
    pub destination: Option<&'a [u8]>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Sorting<'a> {
    ByElements,
    By(Pattern<'a>),
    /// Some BY has a pattern without a `*`. The elements stay in the collection's order.
    Skipped,
}

/// Whether a request may have the STORE option.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Store {
    Allowed,
    Refused,
}

#[derive(Debug, Clone, Copy)]
enum SortOption<'a> {
    Ascending,
    Descending,
    Alpha,
    Limit { offset: &'a [u8], count: &'a [u8] },
    By(Pattern<'a>),
    Get(Pattern<'a>),
    Store(&'a [u8]),
    Unknown,
}

impl<'a> Request<'a> {
    pub fn parse(mut args: Argv<'a>, store: Store) -> Result<Self, WireError> {
        let key = args.word()?;
        let mut sorting = Sorting::ByElements;
        let mut gets = Vec::new();
        let mut destination = None;
        let mut order = Order { is_alpha: false, is_descending: false, offset: 0, count: usize::MAX };
        while let Some(option) = next_option(&mut args) {
            match option {
                SortOption::Ascending => order.is_descending = false,
                SortOption::Descending => order.is_descending = true,
                SortOption::Alpha => order.is_alpha = true,
                SortOption::Limit { offset, count } => {
                    order.offset = usize::try_from(integer_argument(offset)?).unwrap_or(0);
                    order.count = usize::try_from(integer_argument(count)?).unwrap_or(usize::MAX);
                }
                SortOption::By(by) if by.forms_keys() && sorting != Sorting::Skipped => sorting = Sorting::By(by),
                SortOption::By(_) => sorting = Sorting::Skipped,
                SortOption::Get(pattern) => gets.push(pattern),
                SortOption::Store(key) if store == Store::Allowed => destination = Some(key),
                SortOption::Store(_) | SortOption::Unknown => return Err(WireError::Syntax),
            }
        }
        Ok(Self { key, sorting, order, gets, destination })
    }

    pub fn forms_keys(&self) -> bool {
        matches!(self.sorting, Sorting::By(_)) || self.gets.iter().any(Pattern::forms_keys)
    }
}

/// The index of the last STORE key among the words of a request.
pub fn destination_index(words: &Args<'_>) -> Option<usize> {
    let mut args = Argv::of_request(*words);
    let mut index = None;
    args.next();
    while let Some(option) = next_option(&mut args) {
        if let SortOption::Store(_) = option {
            index = Some(words.len() - args.len() - 1);
        }
    }
    index
}

/// The first option, BY or GET, whose pattern reads other keys.
pub fn lookup_option(words: &Args<'_>) -> Option<&'static str> {
    let mut args = Argv::of_request(*words);
    args.next();
    std::iter::from_fn(|| next_option(&mut args)).find_map(|option| match option {
        SortOption::By(pattern) => pattern.forms_keys().then_some("BY"),
        SortOption::Get(pattern) => pattern.forms_keys().then_some("GET"),
        SortOption::Ascending
        | SortOption::Descending
        | SortOption::Alpha
        | SortOption::Limit { .. }
        | SortOption::Store(_)
        | SortOption::Unknown => None,
    })
}

/// Fails if a pattern may form a key outside the key slot of the sorted key.
pub fn check_patterns(args: &mut Argv<'_>) -> Result<(), WireError> {
    let key_slot = KeySlot::of_key(args.word()?);
    while let Some(option) = next_option(args) {
        match option {
            SortOption::By(pattern) if !pattern.stays_in(key_slot) => return Err(SortError::OtherSlots("BY").into()),
            SortOption::Get(pattern) if !pattern.stays_in(key_slot) => return Err(SortError::OtherSlots("GET").into()),
            // The command fails here, before it looks at any key.
            SortOption::Unknown => break,
            SortOption::Ascending
            | SortOption::Descending
            | SortOption::Alpha
            | SortOption::Limit { .. }
            | SortOption::By(_)
            | SortOption::Get(_)
            | SortOption::Store(_) => (),
        }
    }
    Ok(())
}

/// `None` at the end of the request. An option whose arguments are missing is unknown.
fn next_option<'a>(args: &mut Argv<'a>) -> Option<SortOption<'a>> {
    let option = match args.keyword()?.as_bytes() {
        b"asc" => Some(SortOption::Ascending),
        b"desc" => Some(SortOption::Descending),
        b"alpha" => Some(SortOption::Alpha),
        b"limit" => args.next().zip(args.next()).map(|(offset, count)| SortOption::Limit { offset, count }),
        b"by" => args.next().map(Pattern::parse).map(SortOption::By),
        b"get" => args.next().map(Pattern::parse).map(SortOption::Get),
        b"store" => args.next().map(SortOption::Store),
        _ => None,
    };
    Some(option.unwrap_or(SortOption::Unknown))
}

#[cfg(test)]
mod tests {
    use kvorum_protocol::OwnedArgs;

    use super::*;

    #[test]
    fn routing_finds_the_destination_that_the_command_writes() {
        for (line, expected) in [
            ("sort a", None),
            ("sort store alpha", None),
            ("sort a BY store GET store DESC", None),
            ("sort a STORE b ALPHA STORE c DESC", Some("c")),
            ("sort store STORE store ALPHA", Some("store")),
            ("sort a STORE by STORE get LIMIT 0 1 GET store ASC", Some("get")),
        ] {
            let words: Vec<&str> = line.split(' ').collect();
            let request = OwnedArgs::from_words(&words);
            let parsed = Request::parse(Argv::of_request(request.args()), Store::Allowed).unwrap();
            assert_eq!(destination_index(&request.args()).map(|index| words[index]), expected, "{line}");
            assert_eq!(parsed.destination, expected.map(str::as_bytes), "{line}");
        }
    }

    #[test]
    fn a_pattern_stays_in_the_slot_only_with_the_keys_tag_before_its_star() {
        for (line, denied) in [
            ("sort {t}a BY {t}w_* GET x{t}*->f GET # GET constant BY nosort", None),
            ("sort t BY {t}*", None),
            ("sort {t}a STORE * GET #", None),
            ("sort {t}a BY {u}*", Some("BY")),
            ("sort {t}a BY *{t}", Some("BY")),
            ("sort {t}a BY {t*}", Some("BY")),
            ("sort t BY t*", Some("BY")),
            ("sort {}{t} GET {}{t}*", Some("GET")),
            ("sort {t}a BY {t}* GET w_*", Some("GET")),
        ] {
            let request = OwnedArgs::from_words(&line.split(' ').collect::<Vec<_>>());
            let error = check_patterns(&mut Argv::of_request(request.args())).err();
            assert_eq!(error, denied.map(|option| SortError::OtherSlots(option).into()), "{line}");
        }
    }
}
