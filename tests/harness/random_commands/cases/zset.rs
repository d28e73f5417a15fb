//! Sorted sets.

use super::{Cases, Family, Pool};
use crate::harness::oracle::Version::{Redis, Valkey};
use crate::harness::random_commands::reply::{Reply, exact, shape, unordered, unordered_pairs};

pub const FAMILY: Family = Family {
    pools: POOLS,
    contents: &[
        ("string", "GET $same", exact),
        ("set", "SMEMBERS $same", unordered),
        ("zset", "ZRANGE $same 0 -1 WITHSCORES", by_value),
    ],
    is_disputed,
    ..Family::new("zset", CASES)
};

const CASES: &[Cases] = &[
    Cases::new(&[
        "ZADD $key $pair $pair*",
        "ZADD $key $add_option* $pair $pair?",
        "ZADD $key $add_option? INCR $pair",
        "ZADD $key $add_option? $many_scored",
        "ZINCRBY $key $pair",
        "ZREM $key $member $member*",
        "ZREM $key $many_members",
        "ZCARD $key",
        "ZSCORE $key $member",
        "ZMSCORE $key $member $member*",
        "ZRANK $key $member",
        "ZREVRANK $key $member",
        "ZCOUNT $key $score_range",
        "ZRANGE $key $rank $rank $rank_option*",
        "ZRANGE $key $score_range BYSCORE $range_option*",
        "ZRANGE $key +inf $score_bound BYSCORE REV $limit? $scores?",
        "ZREVRANGE $key $rank $rank $rank_option?",
        "ZRANGEBYSCORE $key $score_range $range_option*",
        "ZREVRANGEBYSCORE $key $score_bound $score_bound $range_option*",
        "ZRANGESTORE $key $key $rank $rank $rank_option?",
        "ZRANGESTORE $key $key $score_range BYSCORE $range_option*",
        "ZREMRANGEBYRANK $key $rank $rank",
        "ZREMRANGEBYSCORE $key $score_range",
        "ZPOPMIN $key $count?",
        "ZPOPMAX $key $count?",
        "ZMPOP $keys $end $pop_count?",
        "SADD {t}set $member $member*",
        "DEL {t}set ; SADD {t}set $many_members",
        "ZUNION $inputs $aggregate? $scores?",
        "ZINTER $inputs $aggregate? $scores?",
        "ZDIFF $inputs $scores?",
        "ZUNIONSTORE $key $inputs $aggregate? ; ZCARD $same",
        "ZINTERSTORE $key $inputs $aggregate?",
        "ZDIFFSTORE $key $inputs",
        "ZINTERCARD $inputs $card_limit?",
        // Ranges of members are defined only where all scores are equal. A second request is never spoiled.
        "ZCARD {t}lex ; ZADD {t}lex 0 $member 0 $member",
        "ZCARD {t}lex ; ZADD {t}lex $unscored{1..100}",
        "DEL {t}lex",
        "ZRANGE {t}lex $lex_range BYLEX $range_option*",
        "ZRANGEBYLEX {t}lex $lex_range $range_option?",
        "ZREVRANGEBYLEX {t}lex $lex_bound $lex_bound $limit?",
        "ZRANGESTORE $key {t}lex $lex_range BYLEX $range_option?",
        "ZLEXCOUNT {t}lex $lex_range",
        "ZREMRANGEBYLEX {t}lex $lex_bound $lex_bound",
    ])
    .compared(by_value),
    Cases::new(&[
        "ZRANK $key $member WITHSCORE",
        "ZREVRANK $key $member withscore",
        // The blocking commands must find something at once, so the last key that they look at is never missing.
        "DEL {t}full ; ZADD {t}full 1 a 2 b ; BZPOPMIN $key* {t}full $timeout",
        "DEL {t}full ; ZADD {t}full 1 a 2 b ; BZPOPMAX $key* {t}full $timeout",
        "DEL {t}full ; ZADD {t}full 1 a 2 b 3 c ; BZMPOP $timeout 2 $key {t}full $end $pop_count?",
    ])
    .compared(by_value)
    .since(&[Redis(7, 2), Valkey(7, 2)]),
    Cases::new(&["ZRANDMEMBER $key", "ZRANDMEMBER $key $count $scores?"]).compared(shape),
    Cases::new(&["ZSCAN $key 0 COUNT 100000 $match?"]).compared(scanned),
    Cases::new(&["ZSCAN $key 0 NOSCORES COUNT 100000 $match?"])
        .compared(|reply| reply.items.iter_mut().for_each(unordered))
        .since(&[Valkey(8, 0)]),
];

const POOLS: &[Pool] = &[
    ("pair", &["$score $member", "$score $member", "$odd_score $member"]),
    ("odd_score", &["-0", "0.1", "1e18", "1e300", "-1e-300", "1700000000.123456", "1e400", "", "+inf"]),
    ("unscored", &["0 $numbered"]),
    ("add_option", &["NX", "xx", "GT", "LT", "CH", "CH"]),
    ("scores", &["WITHSCORES"]),
    ("limit", &["LIMIT <-1..5> $count", "limit <0..200> $count", "LIMIT $integer $integer"]),
    ("rank_option", &["WITHSCORES", "WITHSCORES", "REV", "rev", "$limit"]),
    ("range_option", &["WITHSCORES", "REV", "$limit", "$limit"]),
    ("keys", &["1 $key", "2 $key $key", "3 $key $key $key", "<-1..3> $key"]),
    ("end", &["MIN", "max"]),
    ("pop_count", &["COUNT $count", "count 2", "COUNT 1 COUNT 1"]),
    ("timeout", &["0", "1", "0.01", "-1", "soon"]),
    ("input", &["$key", "$key", "$key", "{t}set", "{t}lex"]),
    (
        "inputs",
        &[
            "1 $input",
            "2 $input $input",
            "3 $input $input $input",
            "2 $input $input WEIGHTS $weight $weight",
            "3 $input $input $input weights $weight $weight $weight",
            "<-1..3> $input",
        ],
    ),
    ("weight", &["$score", "<-2..3>", "0.1"]),
    ("aggregate", &["AGGREGATE SUM", "aggregate min", "AGGREGATE MAX"]),
    ("card_limit", &["LIMIT $count"]),
    ("match", &["MATCH m1*", "match ?", "MATCH *"]),
];

fn is_disputed(request: &[&[u8]]) -> bool {
    match *request {
        // The key of spoiled requests may hold unequal scores. Valkey's range of members then varies from run to run.
        [b"ZLEXCOUNT" | b"ZRANGEBYLEX" | b"ZREVRANGEBYLEX" | b"ZREMRANGEBYLEX", b"{t}junk", ..]
        | [b"ZRANGE", b"{t}junk", _, _, b"BYLEX", ..]
        | [b"ZRANGESTORE", _, b"{t}junk", _, _, b"BYLEX", ..] => true,
        // Valkey takes a negative offset into a large sorted set for 0.
        _ => request.windows(3).any(|words| words[0].eq_ignore_ascii_case(b"limit") && words[1].starts_with(b"-")),
    }
}

/// Compares long numbers and zeros by their value. Redis prints some doubles with a digit more than they need, and keeps
/// the sign of a zero in a large sorted set only.
fn by_value(reply: &mut Reply) {
    let number = str::from_utf8(&reply.text).ok().and_then(|text| text.parse::<f64>().ok());
    let is_double = matches!(reply.kind, b'$' | b',');
    if let Some(number) = number.filter(|number| is_double && (*number == 0.0 || reply.text.len() > 16)) {
        // In the servers' notation, because the other one's digits may be few enough to stay as they are.
        reply.text = format!("{:e}", number + 0.0).replace('e', "e+").replace("+-", "-").into_bytes();
    }
    reply.items.iter_mut().for_each(by_value);
}

/// Redis's ZSCAN has a notation of its own for the scores of a large sorted set.
fn scanned(reply: &mut Reply) {
    for page in &mut reply.items {
        for score in page.items.iter_mut().skip(1).step_by(2) {
            let number: f64 = String::from_utf8_lossy(&score.text).parse().expect("a score");
            score.text = format!("{:e}", number + 0.0).into_bytes();
        }
        unordered_pairs(page);
    }
}
