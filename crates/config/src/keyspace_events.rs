//! The value of `notify-keyspace-events`: Redis's letters for the channels and the classes of events.

use std::fmt;
use std::str::FromStr;

/// In the order in which they are printed. `A` stands for the first [`ALL_COUNT`] of them.
const LETTERS: &str = "g$lshzxetdnKEm";
/// Redis 8.8's classes of overwritten keys and changed types, and its four kinds of channel for hash fields. They are
/// refused, because a subscriber would wait for events that never come.
const MISSING_LETTERS: &str = "ocSTIV";
const ALL_COUNT: usize = 10;
const ALL: u16 = (1 << ALL_COUNT) - 1;

/// A set of letters.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct KeyspaceEvents(pub(super) u16);

impl KeyspaceEvents {
    pub fn has(self, letter: char) -> bool {
        bit_of(letter).is_some_and(|bit| self.0 & bit != 0)
    }

    /// Whether a kind of channel is chosen. Without `K` or `E` nothing is published.
    #[inline]
    pub fn is_on(self) -> bool {
        self.0 != 0 && (self.has('K') || self.has('E'))
    }
}

impl FromStr for KeyspaceEvents {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let bits_of = |letter| match letter {
            'A' => Ok(ALL),
            // No key is an array, so that class has no events. It is not kept, since older nodes would refuse it.
            'a' => Ok(0),
            _ if MISSING_LETTERS.contains(letter) => Err(format!(
                "Kvorum does not publish the events of '{letter}', nor any of '{MISSING_LETTERS}'. Use 'Ag$lshzxeKEtmdn'."
            )),
            _ => bit_of(letter).ok_or_else(|| "Invalid event class character. Use 'Ag$lshzxeKEtmdn'.".to_owned()),
        };
        text.chars().try_fold(0, |bits, letter| bits_of(letter).map(|more| bits | more)).map(Self)
    }
}

impl fmt::Display for KeyspaceEvents {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (all, letters) = if self.0 & ALL == ALL { ("A", &LETTERS[ALL_COUNT..]) } else { ("", LETTERS) };
        write!(f, "{all}{}", letters.chars().filter(|letter| self.has(*letter)).collect::<String>())
    }
}

fn bit_of(letter: char) -> Option<u16> {
    LETTERS.find(letter).map(|index| 1 << index)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn letters_are_printed_in_redis_order() {
        for (given, printed) in [("", ""), ("KA", "AK"), ("mnEKg$g", "g$nKEm"), ("Eg$lshzxetdn", "AnE")] {
            assert_eq!(given.parse::<KeyspaceEvents>().unwrap().to_string(), printed);
        }
        assert!("Kq".parse::<KeyspaceEvents>().is_err());
    }
}
