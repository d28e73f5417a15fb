//! Translates the writes of valkey-json that have another effect in RedisJSON, whose behaviour Kvorum has.
//!
//! Valkey passes a write on only if it has succeeded, so its conditions and the types of its targets are known to fit.

use crate::protocol::{Args, OwnedArgs};

/// Whose module has carried out the JSON commands.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub(crate) enum JsonDialect {
    #[default]
    Redis,
    Valkey,
}

/// The commands that do in Kvorum what this command did in Valkey; `None` if it needs no change.
pub(super) fn from_valkey(args: &Args<'_>) -> Option<Vec<OwnedArgs>> {
    let name = args[0].split_at_checked(5).filter(|(family, _)| family.eq_ignore_ascii_case(b"json."))?.1;
    let (words, command) = (args.iter().collect::<Vec<_>>(), |words: &[&[u8]]| OwnedArgs::from_words(words));
    Some(match (&name.to_ascii_lowercase()[..], &words[1..]) {
        // A new root has no expiry.
        (b"set" | b"mset", triples) => {
            let roots = triples.chunks_exact(3).filter(|triple| matches!(triple[1], b"$" | b"."));
            [command(&words)].into_iter().chain(roots.map(|triple| command(&[b"PERSIST", triple[0]]))).collect()
        }
        // Negative indexes do not count from the end.
        (b"arrtrim", [key, path, _, [b'-', ..]]) => vec![command(&[words[0], key, path, b"1", b"0"])],
        (b"arrtrim", [key, path, [b'-', ..], stop]) => vec![command(&[words[0], key, path, b"0", stop])],
        (b"del" | b"forget", [key, path]) => vec![command(&[words[0], key, path, b"KEEPKEY"])],
        (b"clear", [key]) => vec![command(&[words[0], key, b"$", b"SCALARS"])],
        (b"clear", [key, path]) => vec![command(&[words[0], key, path, b"SCALARS"])],
        _ => return None,
    })
}
