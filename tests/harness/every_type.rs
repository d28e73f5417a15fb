//! Small requests of every data type, with indexed documents, searches, scripts and transactions.

use super::random::Random;
use super::requests::{connect, exchange, say};
use super::{Node, Reply, encode};

pub const SCHEMA: &str = "ON HASH PREFIX 1 doc: SCHEMA text TEXT tag TAG rank NUMERIC SORTABLE \
                          vector VECTOR HNSW 6 TYPE FLOAT32 DIM 2 DISTANCE_METRIC L2";
/// `;` separates requests, and `~` is a space within a word. `@` stands for a key, and each `#` for eight random digits.
/// The part between `<` and `>` is repeated.
pub const TEMPLATES: [&str; 22] = [
    "APPEND @ <#>;SETRANGE @ 20000 #;SETBIT @ 300000 1",
    "HSET @ brief #< # #>;HPEXPIRE @ 500 FIELDS 1 brief",
    "RPUSH @< #>;LPOP @ 5",
    "SADD @< m#>;SPOP @ 5",
    "ZADD @< # #>;ZPOPMIN @ 5",
    "XGROUP CREATE @ g 0 MKSTREAM<;XADD @ * f #>;XREADGROUP GROUP g c STREAMS @ >",
    "PFADD @< #>",
    "GEOADD @< 13.# 52.# #>",
    "JSON.SET @ $ [<{\"a\":#},>0];JSON.NUMINCRBY @ $..a 1",
    "BF.MADD @< #>",
    "CF.INSERT @ ITEMS< #>",
    "CMS.INITBYDIM @ 500 4;CMS.INCRBY @< # 1>",
    "TOPK.RESERVE @ 20;TOPK.ADD @< #>",
    "TDIGEST.CREATE @;TDIGEST.ADD @< #>",
    "TS.CREATE @ DUPLICATE_POLICY LAST;TS.MADD< @ # #>",
    "<VADD @ VALUES 3 # # # #;>VSIM @ VALUES 3 # # #",
    "CL.THROTTLE @ 5 1 1",
    "HSET doc:@ text <w#~> tag t# rank # vector #;FT.SEARCH documents * SORTBY rank",
    "HSET doc:@ tag t rank #;FT.AGGREGATE documents * GROUPBY 1 tag REDUCE SUM 1 rank REDUCE COUNT 0",
    "TS.CREATE @ DUPLICATE_POLICY LAST LABELS fleet vans;TS.MADD< @ # #>;TS.MRANGE - + COUNT 50 FILTER fleet=vans GROUPBY fleet REDUCE avg",
    "EVAL return~redis.call('SET',KEYS[1],string.rep(ARGV[1],2000)) 1 @ #",
    "MULTI;RPUSH @< #>;PEXPIRE @ 1000;EXEC",
];
const REPEAT_COUNT: usize = 50;
/// For each template. It bounds the data that no writer deletes under `noeviction`.
const KEY_COUNT: usize = 200;

/// Replaces one key by the template with this number.
pub fn requests(template: usize, random: &mut Random) -> Vec<Vec<u8>> {
    let mut text = format!("DEL @;{}", TEMPLATES[template]);
    if let (Some(start), Some(end)) = (text.find('<'), text.find('>')) {
        text.replace_range(start..=end, &text[start + 1..end].repeat(REPEAT_COUNT));
    }
    while let Some(at) = text.find('#') {
        text.replace_range(at..=at, &(10_000_000 + random.below(90_000_000)).to_string());
    }
    let text = text.replace('@', &format!("type{template}:{}", random.below(KEY_COUNT)));
    text.split(';')
        .map(|line| encode(&line.split(' ').map(|word| word.replace('~', " ")).collect::<Vec<_>>()))
        .collect()
}

/// Creates the index, and checks each template. Later an eviction or another writer can make a template fail.
pub fn prepare(node: &Node, random: &mut Random) {
    let mut connection = connect(node);
    assert_eq!(say(&mut connection, &format!("FT.CREATE documents {SCHEMA}")), "OK");
    for (number, template) in TEMPLATES.iter().enumerate() {
        let requests = requests(number, random);
        let replies = exchange(&mut connection, &requests);
        let good_count = replies.iter().filter(|reply| !matches!(reply, Reply::Error(_))).count();
        assert_eq!(good_count, requests.len(), "{template}: {replies:?}");
    }
}
