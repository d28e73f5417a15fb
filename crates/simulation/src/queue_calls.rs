//! The commands that the clients of the collection scenarios draw. `queue_clients.rs` sends them and judges the
//! replies.

use kvorum_runtime::random::simulated::Chance;

use crate::queues::{KINDS, Kind, Ledger, Place, Queue};

/// In seconds. A client with timeout 0 waits through faults and moves.
const TIMEOUTS: [f64; 6] = [0.005, 0.02, 0.05, 0.3, 2.0, 0.0];
/// A burst makes a tree of any collection.
const BURST_ELEMENTS: usize = 30;
const LONG_BYTES: usize = 150;
/// Some pushes come from a script, and must wake blocked clients all the same.
const SCRIPTED_ONE_IN: u64 = 32;
const EDITED_DATABASES: [u64; 3] = [0, 1, 5];

/// Commands on keys that belong to no queue; only the comparison of replicas checks their effects. `@name` is one of
/// two keys, `#` a number, `#*` an even count of numbers that is often too large to stay packed, and `~` a long string.
/// `[#,]` is a JSON array that is too large to stay text.
const EDITS: &[&str] = &[
    "HSET @hash # # # ~",
    "HSET @hash #*",
    "HINCRBY @hash count #",
    "HSETEX @hash PX 500 FIELDS 2 # # soon #",
    "HPEXPIRE @hash 300 FIELDS 3 # # count",
    "HPERSIST @hash FIELDS 2 soon count",
    "HDEL @hash # # # #",
    "HGETALL @hash",
    "RENAME @hash @hash",
    r#"JSON.MERGE @json $ {"n":1,"on":true,"s":"","list":[]}"#,
    r#"JSON.MSET @json $ {"n":2,"on":false,"s":"","list":[#,]} @json $ {"n":0,"list":[]}"#,
    "JSON.SET @json $.list[0] [#,] XX",
    "JSON.ARRAPPEND @json $.list #*",
    "JSON.ARRINSERT @json $.list 0 [#,]",
    "JSON.ARRTRIM @json $.list 3 #",
    "JSON.ARRPOP @json $..*",
    "JSON.NUMINCRBY @json $.n 0.1",
    "JSON.TOGGLE @json $.on",
    r#"JSON.STRAPPEND @json $.s "more""#,
    "JSON.DEL @json $.list[?@>900]",
    "JSON.CLEAR @json $.list[:2]",
    "BF.ADD @bloom #",
    "BF.MADD @bloom #*",
    "BF.INSERT @bloom CAPACITY 9000 ITEMS # ~",
    "CF.INSERT @cuckoo CAPACITY 16 ITEMS #*",
    "CF.ADDNX @cuckoo #",
    "CF.DEL @cuckoo #",
    "CF.COMPACT @cuckoo",
    "CMS.INITBYDIM @sketch 300 4",
    "CMS.INCRBY @sketch #*",
    "CMS.MERGE @sketch 2 @sketch @sketch WEIGHTS 1 2",
    "VADD @vectors VALUES 3 # # # # SETATTR ~",
    "VADD @reduced REDUCE 2 VALUES 3 # -0.1 # first NOQUANT",
    "VSETATTR @reduced first #",
    "VREM @reduced first",
    "VSIM @vectors VALUES 3 # # # WITHSCORES",
    "TS.ADD @series # # DUPLICATE_POLICY sum",
    "TS.MADD @series # # @series * #",
    "TS.INCRBY @series 0.1 RETENTION 900",
    "TS.DEL @series # +",
    "TS.CREATERULE @series @series AGGREGATION twa 50",
    "TS.DELETERULE @series @series",
    "RENAME @series @series",
    "SADD @set # ~",
    "SADD @set #*",
    "TOPK.RESERVE @top 5 4 3 0.9",
    "TOPK.ADD @top #*",
    "TOPK.INCRBY @top # # ~ 3",
    "TDIGEST.CREATE @digest COMPRESSION 10",
    "TDIGEST.ADD @digest #*",
    "TDIGEST.MERGE @digest 1 @digest",
    "CL.THROTTLE @limiter 3 7 2",
    "SPOP @set",
    "SPOP @set 20",
    "SMOVE @set @set #",
    "SUNIONSTORE @set @set @set",
    "SDIFFSTORE @set @set @set",
    "MOVE @set 3",
    "ZADD @zset #*",
    "ZINCRBY @zset # #",
    "ZPOPMAX @zset 3",
    "ZREMRANGEBYRANK @zset 5 40",
    "ZUNIONSTORE @zset 2 @zset @set",
    "COPY @zset @zset DB 3 REPLACE",
    "RPUSH @list #* ~",
    "LTRIM @list 20 1500",
    "LMOVE @list @list LEFT RIGHT",
    "PEXPIRE @zset 200",
    "UNLINK @hash @set",
    "HSETEX @hash XX FIELDS 1 # #",
    "ZINTERSTORE @zset 2 @zset @set AGGREGATE COUNT",
    "GEOSEARCHSTORE @places @zset BYPOLYGON 3 -180 -85.05112878 0 -85.05112878 -180 0",
    "INCREX @counter BYINT # UBOUND 2000 SATURATE PX 900 ENX",
    "SET @text ~ IFNE ~",
    "BITOP ONE @text @text @counter",
    "DELEX @text IFDNE 0000000000000000",
];

/// The same for one stream, to which [`STREAM_SCRIPT`] first adds an entry.
const STREAM_EDITS: &[&str] = &[
    "XADD % IDMP producer ~ * field #",
    "XADD % IDMPAUTO ~ MAXLEN 20 ACKED * field value",
    "XIDMPRECORD % recorder ^ ^",
    "XCFGSET % IDMP-DURATION 2 IDMP-MAXSIZE 3",
    "XNACK % group FAIL IDS 1 ^",
    "XREADGROUP GROUP group other COUNT 3 CLAIM # STREAMS % >",
    "XACKDEL % group ACKED IDS 1 ^",
    "XDELEX % KEEPREF IDS 1 ^",
    "XTRIM % MAXLEN 30 DELREF",
];
/// Makes a new entry pending, and runs its arguments with the key for `%` and the id for `^`. Tabs separate its words.
const STREAM_SCRIPT: &str = "redis.pcall('XGROUP','CREATE',KEYS[1],'group',0,'MKSTREAM');\
    local\tmarks={['%']=KEYS[1],['^']=redis.call('XADD',KEYS[1],'*','field','value')};\
    redis.call('XREADGROUP','GROUP','group','consumer','STREAMS',KEYS[1],'>');\
    for\tat,word\tin\tipairs(ARGV)do\tARGV[at]=marks[word]or(word)end;\
    return(redis.call(unpack(ARGV)))";

#[derive(Debug, Clone, Copy)]
pub enum Role {
    Producer,
    Consumer,
    /// Moves elements between the keys and databases of their queue.
    Mover,
    Editor,
}

#[derive(Debug, Clone)]
pub struct Call {
    /// The hash tag of its keys.
    pub tag: &'static str,
    pub database: u64,
    /// Words with spaces between them.
    pub command: String,
    pub effect: Effect,
    /// The first key of a command that blocks without a timeout.
    pub waits_at: Option<Place>,
}

/// What a call's outcome means for the ledger.
#[derive(Debug, Clone)]
pub enum Effect {
    Push(Place, Vec<String>),
    /// Takes at most one element.
    Pop(Queue),
    /// Moves at most one element to this key, from which the client then removes it.
    Reserve(Place),
    Remove(String),
    /// Reads at most one new entry, which the client then acknowledges.
    ReadGroup(Place),
    /// Reads keys that are only ever written together, with one value.
    ReadEqual,
    Nothing,
}

impl Role {
    pub fn draw(self, tag: &'static str, ledger: &mut Ledger, now_ms: u64, chance: &mut Chance) -> Call {
        let place = pick(&Queue { kind: pick(&KINDS, chance), tag }.places(), chance);
        match self {
            Self::Producer => {
                let (count, padding_bytes) = match chance.below(100) {
                    0 => (BURST_ELEMENTS, LONG_BYTES),
                    1..5 => (1, LONG_BYTES),
                    5..20 => (2, 0),
                    _ => (1, 0),
                };
                let count = if place.queue.kind == Kind::Stream { 1 } else { count };
                let elements = (0..count).map(|_| ledger.create(place.queue, padding_bytes, now_ms)).collect();
                let mut call = Call::push(place, elements);
                if chance.below(SCRIPTED_ONE_IN) == 0 {
                    call.command = format!("EVAL return(redis.call(unpack(ARGV))) 1 {} {}", place.key(), call.command);
                }
                call
            }
            Self::Consumer => consume(place, chance),
            Self::Mover => shift(place, chance),
            Self::Editor => edit(tag, chance),
        }
    }
}

impl Call {
    pub fn at(place: Place, command: String, effect: Effect) -> Self {
        Self { tag: place.queue.tag, database: place.database, command, effect, waits_at: None }
    }

    /// A stream takes one element at a time.
    pub fn push(place: Place, elements: Vec<String>) -> Self {
        let key = place.key();
        let words = elements.join(" ");
        let command = match place.queue.kind {
            Kind::List | Kind::ReliableList => format!("RPUSH {key} {words}"),
            Kind::Set => format!("SADD {key} {words}"),
            Kind::SortedSet => format!("ZADD {key} 1 {}", elements.join(" 2 ")),
            Kind::Stream => format!("XADD {key} * element {words}"),
        };
        Self::at(place, command, Effect::Push(place, elements))
    }

    /// Asks for all the elements that a consumer could get from the key.
    pub fn contents(place: Place) -> Self {
        let key = place.key();
        let command = match place.queue.kind {
            Kind::List | Kind::ReliableList => format!("LRANGE {key} 0 -1"),
            Kind::Set => format!("SMEMBERS {key}"),
            Kind::SortedSet => format!("ZRANGE {key} 0 -1"),
            Kind::Stream => format!("XREADGROUP GROUP group consumer STREAMS {key} >"),
        };
        Self::at(place, command, Effect::Nothing)
    }
}

pub fn pick<T: Copy>(choices: &[T], chance: &mut Chance) -> T {
    choices[chance.below(choices.len() as u64) as usize]
}

fn consume(place: Place, chance: &mut Chance) -> Call {
    // A reliable list is consumed from its first key only; the second holds what is reserved.
    let place = if place.queue.kind == Kind::ReliableList { Place { side: 0, ..place } } else { place };
    let key = place.key();
    let other = place.other().key();
    let timeout = pick(&TIMEOUTS, chance);
    let pop = Effect::Pop(place.queue);
    let (command, effect) = match (place.queue.kind, chance.below(2)) {
        (Kind::List, 0) => (format!("BLPOP {key} {other} {timeout}"), pop),
        (Kind::List, _) => (format!("BLMPOP {timeout} 1 {key} RIGHT"), pop),
        (Kind::ReliableList, _) => {
            (format!("BLMOVE {key} {other} LEFT RIGHT {timeout}"), Effect::Reserve(place.other()))
        }
        (Kind::Set, _) => return Call::at(place, format!("SPOP {key}"), pop),
        (Kind::SortedSet, 0) => (format!("BZPOPMIN {key} {other} {timeout}"), pop),
        (Kind::SortedSet, _) => (format!("BZPOPMAX {key} {timeout}"), pop),
        (Kind::Stream, _) => {
            let options = format!("COUNT 1 BLOCK {}", (timeout * 1000.0) as u64);
            (format!("XREADGROUP GROUP group consumer {options} STREAMS {key} >"), Effect::ReadGroup(place))
        }
    };
    Call { waits_at: (timeout == 0.0).then_some(place), ..Call::at(place, command, effect) }
}

/// No such command adds or removes an element, whatever its outcome.
fn shift(place: Place, chance: &mut Chance) -> Call {
    let key = place.key();
    let other = place.other().key();
    let command = match (place.queue.kind, chance.below(100)) {
        (Kind::Stream, _) => format!("XPENDING {key} group"),
        (_, 0) if place.queue.tag.is_empty() => "SWAPDB 0 1".to_owned(),
        (_, 0..20) => format!("MOVE {key} {}", 1 - place.database),
        (Kind::List | Kind::ReliableList, 40..) => format!("LMOVE {key} {other} RIGHT LEFT"),
        (Kind::List | Kind::ReliableList | Kind::Set | Kind::SortedSet, _) => format!("RENAMENX {key} {other}"),
    };
    Call::at(place, command, Effect::Nothing)
}

fn edit(tag: &'static str, chance: &mut Chance) -> Call {
    let database = pick(&EDITED_DATABASES, chance);
    let value = chance.draw();
    let (command, effect) = match chance.below(8) {
        0 => (format!("MSET {tag}a {value} {tag}b {value} {tag}c {value}"), Effect::Nothing),
        1 => (format!("MGET {tag}a {tag}b {tag}c"), Effect::ReadEqual),
        2 => {
            let words: Vec<_> = pick(STREAM_EDITS, chance).split(' ').map(|word| fill_in(word, tag, chance)).collect();
            (format!("EVAL {STREAM_SCRIPT} 1 {tag}edited-stream {}", words.join(" ")), Effect::Nothing)
        }
        _ => {
            let words: Vec<_> = pick(EDITS, chance).split(' ').map(|word| fill_in(word, tag, chance)).collect();
            (words.join(" "), Effect::Nothing)
        }
    };
    Call { tag, database, command, effect, waits_at: None }
}

fn fill_in(word: &str, tag: &str, chance: &mut Chance) -> String {
    match (word, word.strip_prefix('@')) {
        (_, Some(name)) => format!("{tag}{name}{}", chance.below(2)),
        ("#", None) => chance.below(1000).to_string(),
        ("#*", None) => {
            let count = 2 + 2 * chance.below(150);
            (0..count).map(|_| chance.below(1000).to_string()).collect::<Vec<_>>().join(" ")
        }
        ("~", None) => format!("{:x<LONG_BYTES$}", chance.below(10)),
        (_, None) if word.contains("[#,]") => word.replace("#,", &vec![chance.draw().to_string(); 200].join(",")),
        (_, None) => word.to_owned(),
    }
}
