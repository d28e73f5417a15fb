//! Translates the JSON writes that had another effect at their source than they have in Kvorum, which follows Redis 8.
//!
//! A source passes a write on only if it has succeeded, so its conditions and its targets' types are known to fit.

use kvorum_command::parse_integer;
use kvorum_protocol::{Args, OwnedArgs};

/// The first version of RedisJSON that deletes a key with its root's last child, as MODULE LIST has it.
const REDIS_8_MODULE_VERSION: i64 = 80_000;

/// Whose module has carried out the JSON commands.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) enum JsonDialect {
    /// RedisJSON 2, as in Redis Stack. It is also assumed where the version is not known, since it deletes less.
    #[default]
    RedisStack,
    Redis8,
    Valkey,
}

impl JsonDialect {
    /// `None` for a module that is not for JSON.
    pub(crate) fn of_module(name: &[u8], version: i64) -> Option<Self> {
        match name {
            b"json" => Some(Self::Valkey),
            b"ReJSON" if version >= REDIS_8_MODULE_VERSION => Some(Self::Redis8),
            b"ReJSON" => Some(Self::RedisStack),
            _ => None,
        }
    }

    /// Takes in a field of an append-only file's snapshot. It names only the server, which from Redis 8 on comes with
    /// the module of its own version.
    pub(crate) fn note_field(&mut self, name: &[u8], value: &[u8]) {
        let major = value.split(|byte| *byte == b'.').next().and_then(parse_integer);
        match name {
            b"valkey-ver" => *self = Self::Valkey,
            b"redis-ver" if major >= Some(8) && *self != Self::Valkey => *self = Self::Redis8,
            _ => (),
        }
    }

    /// The commands that do in Kvorum what this command did at the source; `None` if it needs no change.
    pub(super) fn translate(self, args: &Args<'_>) -> Option<Vec<OwnedArgs>> {
        let name = args[0].split_at_checked(5).filter(|(family, _)| family.eq_ignore_ascii_case(b"json."))?.1;
        let name = name.to_ascii_lowercase();
        let words = args.iter().collect::<Vec<_>>();
        match (self, &name[..], &words[..]) {
            (Self::Valkey, _, _) => from_valkey(&name, &words),
            (Self::RedisStack, b"del" | b"forget", [name, key, path, ..]) => {
                Some(vec![command(&[name, key, path, b"KEEPKEY"])])
            }
            (Self::RedisStack | Self::Redis8, _, _) => {
                words.get(..heeded_count(&name, &words)?).map(|heeded| vec![command(heeded)])
            }
        }
    }
}

/// How many words RedisJSON heeds of a command whose further words Kvorum would refuse or take for an option.
fn heeded_count(name: &[u8], words: &[&[u8]]) -> Option<usize> {
    let is = |index: usize, word: &[u8]| words.get(index).is_some_and(|other| other.eq_ignore_ascii_case(word));
    match name {
        // Before Redis 8.6, JSON.CLEAR takes any number of paths and clears the first.
        b"del" | b"forget" | b"clear" => Some(3),
        b"strappend" => Some(4),
        b"merge" if is(5, b"json") || is(5, b"string") => Some(4),
        b"arrpop" => {
            let at = if is(2, b"format") { 5 } else { 3 };
            let is_index = str::from_utf8(words.get(at)?).is_ok_and(|index| index.parse::<i64>().is_ok());
            Some(at + usize::from(is_index))
        }
        _ => None,
    }
}

fn from_valkey(name: &[u8], words: &[&[u8]]) -> Option<Vec<OwnedArgs>> {
    // A new root has no expiry.
    let persist = |key: &[u8], path: &[u8]| matches!(path, b"$" | b".").then(|| command(&[b"PERSIST", key]));
    Some(match (name, &words[1..]) {
        (b"set", [key, path, ..]) => [command(words)].into_iter().chain(persist(key, path)).collect(),
        // Each path is resolved after the changes of the paths before it.
        (b"mset", triples) if triples.len().is_multiple_of(3) => triples
            .chunks(3)
            .flat_map(|triple| [Some(command(&[&words[..1], triple].concat())), persist(triple[0], triple[1])])
            .flatten()
            .collect(),
        // Negative indexes do not count from the end.
        (b"arrtrim", [key, path, _, [b'-', ..]]) => vec![command(&[words[0], key, path, b"1", b"0"])],
        (b"arrtrim", [key, path, [b'-', ..], stop]) => vec![command(&[words[0], key, path, b"0", stop])],
        (b"del" | b"forget", [key, path]) => vec![command(&[words[0], key, path, b"KEEPKEY"])],
        (b"clear", [key]) => vec![command(&[words[0], key, b"$", b"SCALARS"])],
        (b"clear", [key, path]) => vec![command(&[words[0], key, path, b"SCALARS"])],
        _ => return None,
    })
}

fn command(words: &[&[u8]]) -> OwnedArgs {
    OwnedArgs::from_words(words)
}

#[cfg(test)]
mod tests {
    use super::JsonDialect::{Redis8, RedisStack, Valkey};
    use super::*;

    #[test]
    fn a_write_is_replayed_by_the_rules_of_its_source() {
        for (dialect, line, expected) in [
            (RedisStack, "JSON.DEL cart $.tea", "JSON.DEL cart $.tea KEEPKEY"),
            (RedisStack, "json.forget cart .tea more", "json.forget cart .tea KEEPKEY"),
            (RedisStack, "JSON.DEL cart", "JSON.DEL cart"),
            (RedisStack, "JSON.CLEAR k $.a $.b", "JSON.CLEAR k $.a"),
            (Redis8, "JSON.DEL cart $.tea KEEPKEY", "JSON.DEL cart $.tea"),
            (Redis8, "JSON.ARRPOP k $ last", "JSON.ARRPOP k $"),
            (Redis8, "JSON.ARRPOP k FORMAT EXPAND $ 0 more", "JSON.ARRPOP k FORMAT EXPAND $ 0"),
            (Redis8, "JSON.STRAPPEND k $ \"a\" \"b\"", "JSON.STRAPPEND k $ \"a\""),
            (Redis8, "JSON.MERGE k $ 1 FORMAT JSON", "JSON.MERGE k $ 1"),
            (Redis8, "JSON.MSET a $ {} a $.x 1", "JSON.MSET a $ {} a $.x 1"),
            (Valkey, "JSON.MSET a $ {} a $.x 1", "JSON.MSET a $ {};PERSIST a;JSON.MSET a $.x 1"),
        ] {
            let request = OwnedArgs::from_words(&line.split(' ').collect::<Vec<_>>());
            let commands = dialect.translate(&request.args()).unwrap_or_else(|| vec![OwnedArgs::copy(&request.args())]);
            let lines: Vec<_> = commands.iter().map(|it| it.args().iter().collect::<Vec<_>>().join(&b' ')).collect();
            assert_eq!(String::from_utf8_lossy(&lines.join(&b';')), expected, "{dialect:?}");
        }
    }
}
