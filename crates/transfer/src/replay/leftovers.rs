//! Removes the options that Redis leaves in a command after it has rewritten that command for its replicas. These
//! options no longer count, and would make the command invalid.

use kvorum_command::{Mark, Row, keys_of};
use kvorum_protocol::{Args, OwnedArgs};

/// `None` if the command has no such options.
pub(super) fn without_leftovers(row: &'static Row, args: &Args<'_>) -> Option<OwnedArgs> {
    if row.is(Mark::TrimsStream) {
        without_trim_limit(args)
    } else if row.is(Mark::HasOptionsBehindPairs) {
        without_earlier_expiries(args, 2 + 2 * keys_of(row, args).count())
    } else {
        None
    }
}

/// Redis makes an approximate trim exact but leaves its LIMIT in, which no client may send and which no longer counts.
fn without_trim_limit(args: &Args<'_>) -> Option<OwnedArgs> {
    let mut words = args.iter().collect::<Vec<_>>();
    let mut at = 2;
    while at + 1 < words.len() {
        match &words[at].to_ascii_lowercase()[..] {
            b"limit" => drop(words.drain(at..at + 2)),
            b"maxlen" | b"minid" => at += if matches!(words[at + 1], b"=" | b"~") { 3 } else { 2 },
            b"nomkstream" | b"keepref" | b"delref" | b"acked" => at += 1,
            b"idmpauto" => at += 2,
            b"idmp" => at += 3,
            _ => break,
        }
    }
    (words.len() < args.len()).then(|| OwnedArgs::from_words(&words))
}

/// Of a repeated EX or PX, Redis turns only the last one into PXAT. The options begin at the word `first_option`.
fn without_earlier_expiries(args: &Args<'_>, first_option: usize) -> Option<OwnedArgs> {
    let mut words: Vec<_> = args.iter().collect();
    let last = (first_option..words.len()).rfind(|at| words[*at].eq_ignore_ascii_case(b"pxat"))?;
    for at in (first_option..last.saturating_sub(1)).rev() {
        if at + 1 < words.len() && (words[at].eq_ignore_ascii_case(b"ex") || words[at].eq_ignore_ascii_case(b"px")) {
            words.drain(at..at + 2);
        }
    }
    (words.len() < args.len()).then(|| OwnedArgs::from_words(&words))
}
