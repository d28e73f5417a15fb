//! The differential test's random requests as a load on one server, for the tests that copy that server's writes.

use super::cases::{BACKGROUND, FAMILIES, known_templates};
use super::template::{Request, Templates};
use crate::harness::oracle::Version;
use crate::harness::random::Random;
use crate::harness::{Connection, encode};

const TEMPLATES_PER_ROUND: usize = 40;
/// A copy that expired keys by its own clock would get these wrong.
const SHORT_LIVES: [&str; 4] = [
    "PEXPIRE $key <1..30>",
    "PEXPIRE $key <1..3> ; PERSIST $same",
    "SET {t}count 5 PX <1..3> ; INCR $same ; PEXPIREAT $same 4000000000000",
    "HSET {t}fields f 1 ; HPEXPIRE $same <1..3> FIELDS 1 f ; HINCRBY $same f 1 ; HPERSIST $same FIELDS 1 f",
];

/// Each round has keys of its own, in different slots, so that no later write hides a wrong one.
pub fn send_round(server: &mut Connection, version: Version, round: usize) {
    let requests = draw_round(version, round);
    server.send_raw(&requests.concat()).expect("it reads");
    requests.iter().for_each(|_| drop(server.receive().expect("it answers")));
}

/// The encoded requests of [`send_round`].
pub fn draw_round(version: Version, round: usize) -> Vec<Vec<u8>> {
    let family = &FAMILIES[round % FAMILIES.len()];
    let own = known_templates(family, version).into_iter().map(|(template, _)| template);
    let all: Vec<&str> = own.chain(BACKGROUND.templates.iter().copied()).chain(SHORT_LIVES).collect();
    let mut templates = Templates { pools: family.pools, random: Random::new(round as u64) };
    let mut requests = vec![words(&["SELECT", ["0", "3"][templates.random.below(2)]])];
    for _ in 0..TEMPLATES_PER_ROUND {
        let template = all[templates.random.below(all.len())];
        let mut drawn = templates.draw(template);
        if drawn.iter().any(|request| (family.is_disputed)(&request.iter().map(Vec::as_slice).collect::<Vec<_>>())) {
            continue;
        }
        // A BITFIELD that fails can still create or pad its key, and Redis does not tell its replicas.
        drawn.retain(|request| !request.contains(&b"FAIL".to_vec()));
        for key in drawn.iter_mut().flatten().filter(|word| word.starts_with(b"{t}")) {
            key.splice(..3, format!("{}{round}:", family.name).into_bytes());
        }
        let script = |request| [words(&["EVAL", "return redis.pcall(unpack(ARGV))", "0"]), request].concat();
        requests.extend(match templates.random.below(6) {
            0 => [vec![words(&["MULTI"])], drawn, vec![words(&["EXEC"])]].concat(),
            1 => drawn.into_iter().map(script).collect(),
            _ => drawn,
        });
    }
    requests.iter().map(|request| encode(request)).collect()
}

fn words(words: &[&str]) -> Request {
    words.iter().map(|word| word.as_bytes().to_vec()).collect()
}
