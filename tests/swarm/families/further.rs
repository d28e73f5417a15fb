//! Redis's own commands that the differential test's families lack: scripts, and commands that depend on a clock.

use crate::harness::oracle::Version::{Redis, Valkey};
use crate::harness::random_commands::cases::{Cases, Family};
use crate::harness::random_commands::reply::{Reply, shape};

pub const FAMILIES: &[Family] = &[
    Family { pools: &[("float", &["1", "-2.5", "0.125", "nan"])], ..Family::new("further", FURTHER) },
    Family { is_disputed, ..Family::new("script", SCRIPTS) },
    // Without contents, a family's replies are not compared.
    Family { contents: &[], ..Family::new("fleeting", FLEETING) },
];

/// The functions that the family `script` calls.
pub const LIBRARY: &str = "#!lua name=swarm
redis.register_function('add', function(keys, args) return redis.pcall('INCRBY', keys[1], args[1]) end)
redis.register_function{function_name = 'peek', flags = {'no-writes'},
    callback = function(keys) return redis.pcall('GET', keys[1]) end}";

const FURTHER: &[Cases] = &[
    Cases::new(&[
        "SET $key $value",
        "SETEX $key 100000 $value ; PERSIST $same",
        "PSETEX $key 100000000 $value ; PERSIST $same",
        "SUBSTR $key $index $index",
        "DEL {t}float ; INCRBYFLOAT {t}float $float ; INCRBYFLOAT {t}float $float",
        "MOVE $key 9",
        "COPY $key $key DB 9",
    ]),
    Cases::new(&["LCS $key $key", "LCS $key $key LEN", "LCS $key $key IDX MINMATCHLEN <0..2> WITHMATCHLEN"])
        .since(&[Redis(7, 4), Valkey(8, 0)]),
    Cases::new(&["PEXPIRE $key 100000000 ; PTTL $same ; PERSIST $same", "OBJECT ENCODING $key"]).compared(shape),
];

/// A template has no spaces within a word, so the scripts have tabs. Only a script's last call may catch an error, or a
/// refusal would go unseen.
const SCRIPTS: &[Cases] = &[Cases::new(&[
    "EVAL return(redis.pcall('INCR',KEYS[1])) 1 $key",
    "EVAL redis.call('SET',KEYS[1],ARGV[1])\treturn{redis.pcall('GET',KEYS[2])} 2 $key $key $value",
    "EVAL redis.call('APPEND',KEYS[1],'1')\treturn(redis.error_reply('REFUSED\ton\tpurpose')) 1 $key",
    "EVAL for\ti=1,<1..300>\tdo\tredis.call('RPUSH',KEYS[1],i)end\treturn(redis.pcall('LPOP',KEYS[1],200)) 1 $key",
    "EVAL_RO return(redis.pcall('GET',KEYS[1])) 1 $key",
    "EVAL return(redis.pcall('INCR',KEYS[1])) 1 $key ; EVALSHA 600137409fddba13c1836105c8ec935e0ed0ab5b 1 $key",
    "EVAL return(redis.pcall('GET',KEYS[1])) 1 $key ; EVALSHA_RO 2d7a0da9793356465410c155738f5ecbd625ffd2 1 $key",
    "FCALL add 1 $key <1..3>",
    "FCALL peek 1 $key",
    "FCALL_RO peek 1 $key",
    "GET $key",
])
.compared(without_error_texts)];

const FLEETING: &[Cases] = &[Cases::new(&[
    "SET $key $value PX <1..30>",
    "SET $key $long EX 1",
    "PEXPIRE $key <1..30>",
    "PEXPIRE $key <1..3> ; PERSIST $same",
    "INCR $key",
    "HSET {t}fields $many_field_values ; HPEXPIRE $same <1..30> FIELDS 100 $numbered{100..100}",
    "HINCRBY {t}fields $numbered 1",
    "SADD {t}set $many_members ; PEXPIRE $same <1..300>",
    "SPOP {t}set <1..50>",
    "XADD {t}stream MAXLEN ~ 100 * a $value",
    "XREAD BLOCK 1 STREAMS {t}stream $",
    "BLPOP {t}empty $timeout",
    "OBJECT REFCOUNT $key",
    "OBJECT IDLETIME $key",
    "OBJECT FREQ $key",
    "MEMORY USAGE $key",
    "CL.THROTTLE {t}rate 5 1000 1 <0..2>",
    "SCAN 0 COUNT <1..200>",
    "RANDOMKEY",
    "DBSIZE",
    "PING",
    "INFO keyspace",
    "FT.SEARCH swarm * LIMIT 0 3",
    r#"JSON.SET {t}chunks $ {"title":"dog","chunks":[{"v":[<0..255>,1]},{"v":[2,<0..255>]}]}"#,
    r#"JSON.ARRAPPEND {t}chunks .chunks {"v":[<0..255>,<0..255>]}"#,
    "FT.HYBRID chunks SEARCH dog VSIM @v <$*1>v KNN 2 K <1..30> LOAD * PARAMS 2 v ab",
])];

/// Keeps the code of an error, since each server words the rest in its own way.
fn without_error_texts(reply: &mut Reply) {
    if reply.kind == b'-' {
        reply.text.truncate(reply.text.iter().position(|byte| *byte == b' ').unwrap_or(0));
    }
}

/// A script without a number of keys has no keys, so it may run in another group than its transaction.
fn is_disputed(request: &[&[u8]]) -> bool {
    matches!(request, [_, _, b"{t}junk", ..])
}
