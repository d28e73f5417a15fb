//! Bulk deletes and trims on a full cluster: alone, in MULTI and in a script, and beside snapshots and backups.
//!
//! The data of one type consists of ten parts of numbered elements, and takes up to a fifth of the limit. Each
//! removal takes one part's worth, and a new part replaces it. Unless keys may be evicted, exactly nine parts must be
//! left after an acknowledged removal, and all ten after a refused one.

use std::fmt;
use std::io::BufRead;
use std::time::Duration;

use super::events::store;
use super::load::{Policy, is_oom};
use super::site::{Site, variable};
use crate::harness::host::VIOLATION;
use crate::harness::membership::group_count;
use crate::harness::queries::say;
use crate::harness::random::Random;
use crate::harness::requests::{connect, exchange};
use crate::harness::{Connection, Node, Reply, encode};

/// Removals that name their elements come before those that go by position or by chance.
pub static DATA_TYPES: [DataType; 8] = [
    DataType {
        name: "keys",
        fill: "MSET|{key}:{part}:{number} {member}",
        count: "KEYS {key}:*",
        removals: &["SCAN DEL", "KEYS UNLINK"],
    },
    DataType {
        name: "hash",
        fill: "HSET {key}|{number} {member}",
        count: "HLEN {key}",
        removals: &["HDEL {key}|{number}"],
    },
    DataType {
        name: "list",
        fill: "RPUSH {key}|{one_of_three}",
        count: "LLEN {key}",
        removals: &["LREM {key} {count} {one_of_three}", "LTRIM {key} {count} -1", "LPOP {key} {count}"],
    },
    DataType {
        name: "set",
        fill: "SADD {key}|{member}",
        count: "SCARD {key}",
        removals: &["SREM {key}|{member}", "SPOP {key} {count}"],
    },
    DataType {
        name: "sorted set",
        fill: "ZADD {key}|{number} {member}",
        count: "ZCARD {key}",
        removals: &[
            "ZREM {key}|{member}",
            "ZREMRANGEBYSCORE {key} 0 {number}",
            "ZREMRANGEBYLEX {key} - [{member}",
            "ZREMRANGEBYRANK {key} 1 {count}",
            "ZPOPMIN {key} {count}",
        ],
    },
    DataType {
        name: "stream",
        fill: "EVAL for~i=1,#ARGV~do~redis.call('XADD',KEYS[1],'*','f',ARGV[i])~end 1 {key}|{member}",
        count: "XLEN {key}",
        removals: &["XTRIM {key} MAXLEN {kept}"],
    },
    DataType {
        name: "JSON",
        fill: "EVAL redis.call('JSON.SET',KEYS[1],'$','[]','NX')~redis.call('JSON.ARRAPPEND',KEYS[1],'$',unpack(ARGV)) \
               1 {key}|{\"n\":{number},\"s\":\"{member}\"}",
        count: "JSON.ARRLEN {key} $",
        removals: &["JSON.DEL {key} $[?@.n<={number}]", "JSON.ARRTRIM {key} $ {count} -1"],
    },
    DataType {
        name: "time series",
        fill: "EVAL for~i=1,#ARGV~do~redis.call('TS.ADD',KEYS[1],ARGV[i],i/7,'ON_DUPLICATE','LAST')~end \
               1 {key}|{number}",
        count: "TS.INFO {key}",
        removals: &["TS.DEL {key} 0 {number}"],
    },
];

/// These copy or list what they remove, so they may be refused, as any script may.
const REFUSABLE: [&str; 5] = ["LPOP", "SPOP", "ZPOPMIN", "JSON.DEL", "JSON.ARRTRIM"];
const PART_COUNT: usize = 10;
const MEMBER_BYTES: usize = 200;
/// The data has one element for so many bytes of the limit.
const LIMIT_BYTES_PER_ELEMENT: usize = 3072;
const ELEMENTS_PER_REQUEST: usize = 500;
const REQUESTS_PER_PIPELINE: usize = 16;
/// This tag has key slot 0, whose bucket a snapshot captures first.
const TAGGED_KEY: &str = "{06S}bulk";
/// A snapshot begins a moment after it is requested.
const SNAPSHOT_DELAY_MS_MAX: usize = 100;

/// The arguments are commands, each behind its number of words.
const CALL_ALL: &str = "
    local at = 1
    while at <= #ARGV do
        redis.call(unpack(ARGV, at + 1, at + ARGV[at]))
        at = at + ARGV[at] + 1
    end";
/// The arguments are SCAN or KEYS, the command that deletes, and a pattern.
const LIST_AND_DELETE: &str = "
    local cursor = '0'
    repeat
        local step = ARGV[1] == 'KEYS' and {'0', redis.call('KEYS', ARGV[3])}
            or redis.call('SCAN', cursor, 'MATCH', ARGV[3], 'COUNT', 1000)
        for _, key in ipairs(step[2]) do redis.call(ARGV[2], key) end
        cursor = step[1]
    until cursor == '0'";

/// In a template, `~` is a space within a word, and the words behind `|` are repeated for each element of a part.
/// Without `|`, an element's placeholders stand for the part's last element.
pub struct DataType {
    name: &'static str,
    fill: &'static str,
    count: &'static str,
    /// For keys, the command that finds them and the command that deletes them.
    removals: &'static [&'static str],
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Form {
    Alone,
    Transaction,
    Script,
}

#[derive(Debug, Clone, Copy)]
enum Beside {
    Load,
    Snapshots,
    Backup,
}

/// The data of one type, while it is being trimmed.
struct Bulk {
    data_type: &'static DataType,
    key: &'static str,
    elements_per_part: usize,
    oldest_part: usize,
}

type Words = Vec<String>;

impl DataType {
    /// Each removal runs once in each form, and once beside each holder of old versions. The seed pairs them.
    pub fn trim(&'static self, site: &mut Site, node: usize, random: &mut Random) {
        // Only with one group may a transaction or script span key slots.
        let may_span = group_count(&site.cluster.nodes[node]) == 1 && !variable("SPREAD", false);
        let key = if self.name == "keys" && may_span { "bulk" } else { TAGGED_KEY };
        let elements_per_part = site.limit_bytes as usize / LIMIT_BYTES_PER_ELEMENT / PART_COUNT;
        let mut bulk = Bulk { data_type: self, key, elements_per_part, oldest_part: 0 };
        (0..PART_COUNT).for_each(|part| bulk.fill(site, part));
        'removals: for removal in self.removals {
            let mut besides = [Beside::Load, Beside::Snapshots, Beside::Backup];
            besides.rotate_left(random.below(3));
            for (form, beside) in [Form::Alone, Form::Transaction, Form::Script].into_iter().zip(besides) {
                let requests = bulk.requests(site, removal, form);
                let backup = beside.begin(site, node, random);
                let replies = exchange(&mut connect(&site.cluster.nodes[node]), &requests);
                drop(backup);
                let error = replies.iter().find_map(error_in);
                let outcome = error.map_or_else(|| format!("{} replies", replies.len()), Reply::text);
                println!("          {removal}, {form:?}, beside {beside:?}: {outcome:.80}");
                // A node that has died is reported ahead of the replies that it has spoilt.
                site.wait("the processes live", |_| true);
                if replies.len() < requests.len() || error.is_some_and(|error| !is_oom(error)) {
                    // A new leader can leave the outcome unknown, and a cache may have evicted the key.
                    let is_mistake = ["ERR", "WRONGTYPE", "CROSSSLOT"].iter().any(|code| outcome.starts_with(code));
                    assert!(!is_mistake || site.load.policy == Policy::Cache, "{removal}: {outcome}");
                    break 'removals;
                }
                if error.is_some() {
                    let is_refusable = form == Form::Script || REFUSABLE.iter().any(|name| removal.starts_with(name));
                    assert!(is_refusable, "{VIOLATION}{removal}, {form:?}, got {outcome}");
                    bulk.check_parts_left(site, PART_COUNT);
                } else {
                    bulk.check_parts_left(site, PART_COUNT - 1);
                    bulk.fill(site, bulk.oldest_part + PART_COUNT);
                    bulk.oldest_part += 1;
                }
            }
        }
        for request in delete("DEL", &list_keys(site, "KEYS", &format!("{key}*"))) {
            store(site, vec![encode(&request)]);
        }
        // The next event is to meet a full cluster again.
        site.wait_for_written(site.load.written_bytes() + (PART_COUNT * elements_per_part * MEMBER_BYTES) as u64);
    }
}

impl fmt::Debug for DataType {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(self.name)
    }
}

impl Beside {
    /// A backup lasts as long as the connection that is returned. It holds its images, since nothing more is read.
    fn begin(self, site: &Site, node: usize, random: &mut Random) -> Option<Connection> {
        match self {
            Self::Load => None,
            Self::Snapshots => {
                // A node refuses this while it writes a snapshot already.
                site.cluster.nodes.iter().for_each(|node| drop(say(node, "BGREWRITEAOF")));
                std::thread::sleep(Duration::from_millis(random.below(SNAPSHOT_DELAY_MS_MAX) as u64));
                None
            }
            Self::Backup => Some(begin_backup(&site.cluster.nodes[node])),
        }
    }
}

impl Bulk {
    fn fill(&self, site: &mut Site, part: usize) {
        for requests in self.expand(self.data_type.fill, part).chunks(REQUESTS_PER_PIPELINE) {
            store(site, requests.iter().map(|words| encode(words)).collect());
        }
    }

    fn requests(&self, site: &mut Site, removal: &str, form: Form) -> Vec<Vec<u8>> {
        let commands = match removal.split_once(' ') {
            Some((finder @ ("SCAN" | "KEYS"), deleter)) => {
                let pattern = format!("{}:{}:*", self.key, self.oldest_part);
                if form == Form::Script && self.key != TAGGED_KEY {
                    return vec![encode(&["EVAL", LIST_AND_DELETE, "0", finder, deleter, &pattern])];
                }
                delete(deleter, &list_keys(site, finder, &pattern))
            }
            Some(_) | None => self.expand(removal, self.oldest_part),
        };
        let encoded = commands.iter().map(|words| encode(words));
        match form {
            Form::Alone => encoded.collect(),
            Form::Transaction => [encode(&["MULTI"])].into_iter().chain(encoded).chain([encode(&["EXEC"])]).collect(),
            Form::Script => {
                let mut script: Words = ["EVAL", CALL_ALL, "1", self.key].map(str::to_owned).into();
                for words in &commands {
                    script.push(words.len().to_string());
                    script.extend_from_slice(words);
                }
                vec![encode(&script)]
            }
        }
    }

    fn check_parts_left(&self, site: &mut Site, part_count: usize) {
        if site.load.policy == Policy::Cache {
            return;
        }
        let reply = read(site, &self.expand(self.data_type.count, 0)[0]);
        // The count is the reply's first number, or else the reply lists the keys.
        let items = if let Reply::Array(items) = &reply { &items[..] } else { std::slice::from_ref(&reply) };
        let number = items.iter().find(|item| matches!(item, Reply::Integer(_)));
        let count = number.map_or_else(|| items.len().to_string(), Reply::text);
        assert_eq!(count, (part_count * self.elements_per_part).to_string(), "{VIOLATION}the elements that are left");
    }

    fn expand(&self, template: &str, part: usize) -> Vec<Words> {
        let count = self.elements_per_part;
        let template = template
            .replace("{key}", self.key)
            .replace("{part}", &part.to_string())
            .replace("{count}", &count.to_string())
            .replace("{kept}", &((PART_COUNT - 1) * count).to_string());
        let words = |text: &str, number: usize| -> Words {
            let word = |word: &str| {
                word.replace('~', " ")
                    .replace("{number}", &number.to_string())
                    .replace("{member}", &format!("{number:0MEMBER_BYTES$}"))
                    .replace("{one_of_three}", &(number % 3).to_string().repeat(MEMBER_BYTES))
            };
            text.split(' ').map(word).collect()
        };
        let numbers: Vec<usize> = (part * count..(part + 1) * count).collect();
        let Some((head, each)) = template.split_once('|') else { return vec![words(&template, numbers[count - 1])] };
        let request = |numbers: &[usize]| {
            words(head, 0).into_iter().chain(numbers.iter().flat_map(|number| words(each, *number))).collect()
        };
        numbers.chunks(ELEMENTS_PER_REQUEST).map(request).collect()
    }
}

fn begin_backup(node: &Node) -> Connection {
    let mut connection = connect(node);
    let mut head = String::new();
    exchange(&mut connection, &[encode(&["REPLCONF", "capa", "eof", "rdb-only", "1"])]);
    let _ = connection.send(&["SYNC"]).and_then(|()| connection.reader().read_line(&mut head));
    if !head.starts_with("$EOF:") {
        println!("          no backup has begun: {}", head.trim_end());
    }
    connection
}

/// `finder` is SCAN or KEYS.
fn list_keys(site: &mut Site, finder: &str, pattern: &str) -> Words {
    if finder == "KEYS" {
        return read(site, &["KEYS", pattern]).items().iter().map(Reply::text).collect();
    }
    let mut keys = Words::new();
    let mut cursor = "0".to_owned();
    loop {
        let step = read(site, &["SCAN", &cursor, "MATCH", pattern, "COUNT", "10000"]);
        keys.extend(step.items()[1].items().iter().map(Reply::text));
        cursor = step.items()[0].text();
        if cursor == "0" {
            return keys;
        }
    }
}

fn delete(command: &str, keys: &[String]) -> Vec<Words> {
    keys.chunks(ELEMENTS_PER_REQUEST).map(|keys| [&[command.to_owned()], keys].concat()).collect()
}

/// Asks the proxy until there is no error.
fn read(site: &mut Site, words: &[impl AsRef<[u8]>]) -> Reply {
    let mut reply = None;
    site.wait("the removals' data is read", |site| {
        reply = connect(site.proxy()).call(words).ok().filter(|reply| !matches!(reply, Reply::Error(_)));
        reply.is_some()
    });
    reply.expect("it was read")
}

/// EXEC has the errors of its commands among its items.
fn error_in(reply: &Reply) -> Option<&Reply> {
    match reply {
        Reply::Error(_) => Some(reply),
        Reply::Array(items) => items.iter().find_map(error_in),
        Reply::Simple(_) | Reply::Integer(_) | Reply::Bulk(_) | Reply::Null => None,
    }
}
