//! The values that `every_write` starts from, and the requests that it sends. Requests are written as templates:
//!
//! | word | stands for |
//! |---|---|
//! | `a\|b` | one of these, by chance |
//! | `*n(a b)` | `a b` n times, with `#` replaced by the number of the repetition |
//! | `~n` | n bytes. It may be part of a word, and so may `*n(a,)` |
//! | `@name` | a key; all are in one slot |
//! | `<@name>`, `<compressed>` | the key's payload of DUMP, or that of a long compressed string |
//! | `%`, `;` | `#` itself, and the end of a request |

use kvorum_keyspace::Dice;

/// A few megabytes for each type, so that a copy of one is well above the slack of a bound.
pub const VALUES: &[(&str, &[&str])] = &[
    ("string", &["SET @s ~3000000", "SETRANGE @zeros 20000000 x", "SET @n 7", "PFADD @hll *300(e#)"]),
    ("list", &["RPUSH @l *40000(#) *3000(~900)", "RPUSH @long a ~2500000 b", "RPUSH @few 1 2 3", "SET @w1 ~1500000"]),
    ("hash", &["HSET @h *20000(f# ~100) long ~2500000", "HPEXPIRE @h 900000 FIELDS 2 f1 f2"]),
    ("set", &["SADD @set *30000(#)", "SADD @other *2000(#~900) ~1500000", "SADD @ints *500(#)"]),
    ("zset", &["ZADD @z *25000(# m#)", "ZADD @zl *1000(# #~900) 5 ~1200000", "SADD @set *20000(#)"]),
    ("geo", &["GEOADD @g *25000(13.# 38.# p#) 0 0 far"]),
    ("top-k", &["TOPK.RESERVE @k 20000 100000 2 0.9", "TOPK.RESERVE @few 2", "TOPK.ADD @few ~2000000"]),
    ("t-digest", &["TDIGEST.CREATE @d COMPRESSION 9000", "TDIGEST.ADD @d *54000(#)"]),
    (
        "stream",
        &["*30000(XADD @x 1#-1 f v ;)", "XGROUP CREATE @x g 0", "XREADGROUP GROUP g c COUNT 20000 STREAMS @x >"],
    ),
    ("bloom", &["BF.RESERVE @b 0.01 300 EXPANSION 32768", "BF.MADD @b *290(i#)", "BF.RESERVE @tiny 1e-200 100000"]),
    // The fifth copy of an item opens a second layer, so the first one of `@two` has almost no pages.
    ("cuckoo", &["CF.RESERVE @c 16 EXPANSION 32768", "CF.INSERT @two CAPACITY 9000000 ITEMS *5(x) *1500(i#)"]),
    ("count-min", &["CMS.INITBYDIM @m 200000 5", "CMS.INITBYDIM @full 200000 5", "CMS.INCRBY @full *1500(i# 1)"]),
    ("vector_set", &["*20(VADD @v VALUES 1 1 #~40000 ;)", "VADD @v VALUES 1 2 long SETATTR ~2500000"]),
    (
        "series",
        &[
            "TS.CREATE @t ; TS.MADD *2000(@t 1#000 #.123456789#)",
            "TS.CREATE @r ; *64(TS.CREATE @#x~1000 ; TS.CREATERULE @r @#x~1000 AGGREGATION twa 2 ;)",
            "TS.MADD @r 1 1 @r 3 0.1234567891 @r 5 1",
        ],
    ),
    (
        "json",
        &[
            "JSON.SET @a $ [*20000(0,)0]",
            "JSON.SET @o $ [*3000({\"n\":#,\"t\":true,\"l\":[*220(0,)0],\"s\":\"x\"},)0]",
            "JSON.SET @t $ {\"s\":\"~1500000\",\"l\":[\"~1500000\"]}",
        ],
    ),
];

/// By the name of the values above.
pub const REQUESTS: &[(&str, &[&str])] = &[
    (
        "string",
        &[
            "SET|SETNX|GETSET|APPEND @s|@new|@~1500000 ~2000000|~30000",
            "SET @new ~17000000",
            "SET @s ~2000000 IFNE v",
            "SETEX|PSETEX @s|@new 100000 ~2000000",
            "MSET|MSETNX *20000(@k# v)",
            "MSETEX 300 *300(@k# ~20000) EX 100",
            "INCR|DECR|INCREX|GETDEL|GETEX|PERSIST|DELEX @n|@s",
            "INCRBY|DECRBY|INCRBYFLOAT|DELIFEQ|EXPIRE|PEXPIRE|EXPIREAT|PEXPIREAT|MOVE @s|@n 9",
            "SETRANGE @s|@zeros|@new 0|100000|60000000 x|~2000000",
            "SETBIT @s|@zeros|@new 7|4000000000 1",
            "BITFIELD @s|@zeros|@new *60(SET u8 1#000000 1)",
            "BITOP NOT @new @s|@zeros",
            "BITOP ONE|XOR @new @s @zeros",
            "DEL|UNLINK @s *20000(@k#)",
            "RENAME|RENAMENX|COPY @s|@zeros @new|@~1500000",
            "RENAME @zeros @new ; BITOP NOT @n @new",
            "SWAPDB 0 1",
            "CL.THROTTLE @n|@~1500000 5 1 60",
            "PFADD @hll|@new *50000(e#)",
            "PFMERGE @new @hll",
            "PFDEBUG TODENSE @hll",
            "RESTORE @new 0 <@s>|<@zeros>|<compressed>",
        ],
    ),
    (
        "list",
        &[
            "LPUSH|RPUSH|LPUSHX|RPUSHX @l *40000(x)|*3000(~700)|~2000000",
            "LSET @l 5 ~2000000",
            "LINSERT @l BEFORE 5 ~2000000",
            "RPUSH @new *3000(~900) ; SORT @new ALPHA STORE @l",
            "LREM @l 0 ~900",
            "LTRIM @l 100 200",
            "LPOP|RPOP @l|@long 50000",
            "BLPOP|BRPOP @long *20000(@k#) 0",
            "LMPOP 1 @l LEFT COUNT 50000",
            "BLMPOP 0 1 @l LEFT COUNT 50000",
            "LPOP @long ; LMOVE @long @new LEFT LEFT",
            "LPOP @long ; BLMOVE @long @long LEFT RIGHT 0",
            "RPOP @long ; RPOPLPUSH @long @new",
            "RPOP @long ; BRPOPLPUSH @long @new 0",
            "SORT @l|@long ALPHA STORE @new",
            "SORT @l BY nosort|@w* LIMIT 0 10|-1 ALPHA STORE @new",
            "SORT @few *6(GET @w*) STORE @new",
            "SORT @l *4(GET %) ALPHA",
            "RESTORE @new 0 <@l>|<@long>",
        ],
    ),
    (
        "hash",
        &[
            "HSET|HMSET @h|@new *20000(g# v)|*2000(g# ~700)",
            "HSET|HSETNX @h|@new f|~2000000 ~2000000",
            "HSETEX @h EX 100 FIELDS 20000 *20000(g# v)",
            "HINCRBY|HINCRBYFLOAT @h long|~2000000 1",
            "HDEL @h *20000(f#)",
            "HGETDEL @h FIELDS 1 long",
            "HGETEX @h EX 100 FIELDS 1 long",
            "HEXPIRE|HPEXPIRE|HEXPIREAT|HPEXPIREAT @h 9000000000 FIELDS 20001 long *20000(f#)",
            "HEXPIRE @h 100 FIELDS 1 long ; HPERSIST @h FIELDS 1 long",
            "RESTORE @new 0 <@h>",
        ],
    ),
    (
        "set",
        &[
            "SADD @set|@ints *30000(x#)|~2000000",
            "SREM @set *30000(#)",
            "SMOVE @other @new ~1500000",
            "SPOP @set|@other 1900",
            "SUNIONSTORE|SINTERSTORE|SDIFFSTORE @new @set|@other @ints|@other|@set",
            "SADD @new *30000(x#) ; SUNIONSTORE @set @new @other",
            "ZUNIONSTORE|ZINTERSTORE|ZDIFFSTORE @new 2 @other|@set @ints|@other",
            "SORT @set STORE @new",
            "RESTORE @new 0 <@set>|<@other>|<@ints>",
        ],
    ),
    (
        "zset",
        &[
            "ZADD @z|@new *20000(1 #)|*1500(1 #~700)",
            "ZADD|ZINCRBY @zl 1 ~1200000",
            "ZADD @new 1 ~2100000",
            "ZREM @z|@zl ~1200000 *20000(m#)",
            "ZPOPMIN|ZPOPMAX @z|@zl 20000",
            "BZPOPMIN|BZPOPMAX @zl 0",
            "ZMPOP 1 @z MIN COUNT 20000",
            "BZMPOP 0 1 @z MIN COUNT 20000",
            "ZREMRANGEBYRANK|ZREMRANGEBYSCORE @z 0 15000",
            "ZREMRANGEBYLEX @z - (m2",
            "ZUNIONSTORE|ZINTERSTORE|ZDIFFSTORE @new 2 @z|@zl @z|@set",
            "ZRANGESTORE @new @z|@zl 0 -1|10",
            "COPY @zl @new ; ZRANGESTORE @z @new 0 -1",
            "RESTORE @new 0 <@z>|<@zl>",
        ],
    ),
    (
        "geo",
        &[
            "GEOADD @new *20000(1 1 #)",
            "GEOSEARCHSTORE @new @g FROMLONLAT 13 38 BYRADIUS 500 km ASC",
            "GEORADIUS @g 13 38 500 km ASC STORE|COUNT 10",
            "GEORADIUS @g 13 38 500 km STOREDIST @new",
            "GEOADD @g 13 38 new ; GEORADIUSBYMEMBER @g new 500 km ASC STORE @new",
            "GEOADD @g 13 38 far ; GEOSEARCHSTORE @new @g FROMMEMBER far BYRADIUS 500 km ASC",
            "GEOADD @g NX 0 0 p1 ; GEOSEARCHSTORE @new @g FROMMEMBER p1 BYRADIUS 500 km ASC",
            "GEOADD @g 1 1 far ; ZADD @g 3479099956230698 far ; GEORADIUSBYMEMBER @g far 500 km ASC STORE @new",
            "GEOADD @g 1 1 far 2 2 far 3 3 far 4 4 far 13 38 far ; GEORADIUSBYMEMBER @g far 500 km ASC STORE @new",
        ],
    ),
    (
        "top-k",
        &[
            "TOPK.RESERVE @new 500000|1 1000000|8 3 0.9",
            "TOPK.ADD @k *15000(#)|*2000(#~700) ; RESTORE @new 0 <@k>",
            "TOPK.INCRBY @few a~2000000 9 b~2000000 100000",
            "RESTORE @new 0 <@few>",
        ],
    ),
    (
        "t-digest",
        &[
            "TDIGEST.ADD @d *20(#)|*60000(#)",
            "TDIGEST.CREATE @new COMPRESSION 100000 ; TDIGEST.ADD @new *60000(#) ; TDIGEST.MERGE @d 1 @new",
            "TDIGEST.MERGE @new|@d 3 @d @d @d COMPRESSION 100000|1 ; RESTORE @copy 0 <@d>",
            "TDIGEST.RESET @d",
        ],
    ),
    (
        "stream",
        &[
            "XADD @x * ~2000000|f ~2000000",
            "XADD @x * *20000(f# v)",
            "XADD @x IDMP ~200 ~200 * f v",
            "XIDMPRECORD @x ~200 ~200 15-1",
            "XADD @x ACKED|DELREF MAXLEN 0 * f v",
            "XTRIM @x MAXLEN 0 ACKED|DELREF|KEEPREF",
            "XSETID @x 99999999-0",
            "XCFGSET @x IDMP-MAXSIZE 5",
            "XDEL @x *20000(1#-1)",
            "XACK @x g *20000(1#-1)",
            "XDELEX @x DELREF IDS 20000 *20000(1#-1)",
            "XACKDEL @x g IDS 20000 *20000(1#-1)",
            "XNACK @x g FAIL IDS 1 15-1",
            "XNACK @x g FAIL IDS 30000 *30000(1#-1) FORCE",
            "XCLAIM @x g d|~2000000 0 *30000(1#-1) FORCE",
            "XAUTOCLAIM @x g d|~2000000 0 0 COUNT 30000",
            "XREADGROUP GROUP g c|~2000000 STREAMS @x >|0",
            "XREADGROUP GROUP g d CLAIM 0 STREAMS @x >",
            "XGROUP CREATE @x h 0 ; XREADGROUP GROUP h c STREAMS @x >",
            "XGROUP SETID @x g 0 ; XREADGROUP GROUP g d STREAMS @x >",
            "XGROUP CREATE @x ~2000000 0",
            "XGROUP CREATECONSUMER|DELCONSUMER @x g c|~2000000",
            "XGROUP DESTROY @x g",
            "RESTORE @new 0 <@x>",
        ],
    ),
    (
        "bloom",
        &[
            "BF.ADD @b|@tiny|@new x",
            "BF.MADD @b|@new *1000(j#)",
            "BF.MADD @tiny *20(j#)",
            "BF.MADD @b *20(j#) ; BF.MADD @b *1000(k#)",
            "BF.RESERVE @new 1e-100 1000000 ; BF.MADD @new *30(j#)",
            "BF.INSERT @new CAPACITY 5000000 ITEMS *1000(j#) ; BF.MADD @new *1000(k#)",
            "BF.INSERT @new CAPACITY 1 EXPANSION 1 ITEMS *100(j#)",
            "BF.LOADCHUNK @tiny 3000001 ~3000000",
            "BF.MADD @tiny *20(j#) ; RESTORE @new 0 <@tiny>",
        ],
    ),
    (
        "cuckoo",
        &[
            "CF.ADD|CF.ADDNX @c|@two|@new x|~1500000",
            "CF.INSERT|CF.INSERTNX @c|@two ITEMS *1500(j#)",
            "CF.INSERT @new CAPACITY 65536 ITEMS *36000(j#)",
            "CF.RESERVE @new 1000000000 ; CF.ADD @new j ; CF.INSERT @new ITEMS *1500(k#)",
            "CF.COMPACT @two",
            "CF.DEL @two x ; *140(CF.DEL @two i# ;) CF.DEL @two x",
            "CF.INSERT @new CAPACITY 9000000 ITEMS *5(x) *1500(j#) ; CF.COMPACT @new",
            "RENAME @two @new ; CF.COMPACT @new",
            "CF.LOADCHUNK @two 3000001 ~3000000",
            "CF.INSERT @c ITEMS *1500(j#) ; RESTORE @new 0 <@c>",
        ],
    ),
    (
        "count-min",
        &[
            "CMS.INCRBY @m|@full *1000(j# 1)",
            "CMS.INITBYDIM @new 60000 1024 ; CMS.INCRBY @new a 1 b 1 c 1",
            "CMS.INITBYPROB @new 0.000001 0.001 ; CMS.INCRBY @new *500(j# 1)",
            "CMS.MERGE @m|@full 2 @m|@full @full WEIGHTS 1 2",
            "CMS.MERGE @full 1 @m ; CMS.INCRBY @full *1000(j# 1)",
            "CMS.INCRBY @m *1000(j# 1) ; CMS.INITBYDIM @new 200000 5 ; CMS.MERGE @new 1 @m",
            "CMS.INCRBY @full a 1 ; RESTORE @new 0 <@full>",
        ],
    ),
    (
        "vector_set",
        &[
            "VADD @v|@new VALUES 1 3 long|~2000000 SETATTR x|~2000000",
            "VADD @v VALUES 1 3 long",
            "VADD @new FP32 1111*65535(1111) e NOQUANT|Q8|BIN",
            "VADD @new REDUCE 8 VALUES 65536 *65536(1) e NOQUANT",
            "VSETATTR @v long x|~2000000",
            "VREM @v long|~2000000",
            "RESTORE @new 0 <@v>",
        ],
    ),
    (
        "series",
        &[
            "TS.CREATE|TS.ALTER @t|@new|@~1500000 LABELS *1000(l# ~1000)",
            "TS.ADD @t|@r|@new 2|1555001 1 LABELS l ~1000000",
            "TS.INCRBY|TS.DECRBY @t|@r|@~1500000 1",
            "*100(TS.ADD @r 1#000 #.123456789# ;)",
            "TS.MADD *200(@r 1#000 #.123456789#)",
            "TS.CREATE @new ; *64(TS.CREATE @d# ; TS.CREATERULE @new @d# AGGREGATION sum 2 ;) \
             TS.MADD *1000(@new 1#000 #.123456789#)",
            "TS.DEL @t|@r 2 1555001|+",
            "TS.DELETERULE @r @1x~1000",
            "RESTORE @new 0 <@t>",
            "RENAME|COPY @r @~1000",
        ],
    ),
    (
        "json",
        &[
            "JSON.SET|JSON.MERGE @new|@a $ [*100000(0,)0]|{*30000(\"#\":0,)\"0\":0}|[*100000(1e15,)0]|\"~2000000\"",
            "JSON.SET|JSON.MERGE @a $[*] \"~200\"|1",
            "JSON.SET @a $[0:100] [*2000(0,)0]",
            "JSON.SET @o $[*].n|$..s|$[?(@.t==true)].n \"~60\"",
            "JSON.SET @o $[?(@.s=~\"^\\\\w{1,300}$\")].n 1",
            "JSON.MERGE @o $[*] {\"more\":\"~60\"}",
            "JSON.SET @new $ [*20000(0,)0] ; JSON.SET @new $[*] \"~200\"",
            "JSON.MSET @a $[*] \"~100\" @o $[*].n 1000000",
            "JSON.MSET *3000(@k# $ 1)",
            "JSON.MSET *2000(@o $[#].more 1)",
            "JSON.ARRAPPEND @o $[*].l|$[0].l *50(1)",
            "JSON.ARRINSERT @a $ 0 *30000(1)",
            "JSON.STRAPPEND @t|@o $..s|$[\"s\",\"s\",\"s\"] \"~60\"",
            "JSON.STRAPPEND @t $.s|$.l[0] \"~60\"",
            "JSON.SET @new $ \"~4000000\" ; JSON.STRAPPEND @new $ \"~60\"",
            "JSON.ARRPOP @t|@o $..l",
            "JSON.ARRTRIM @o $[*].l 0 1",
            "JSON.DEL|JSON.FORGET|JSON.CLEAR @a|@o $[*]",
            "JSON.NUMINCRBY|JSON.NUMMULTBY|JSON.NUMPOWBY @a $[*] 0.123456789",
            "JSON.TOGGLE @o $[*].t",
            "RESTORE @new 0 <@a>|<@o>|<@t>",
        ],
    ),
];

/// Every way to choose among the template's alternatives if there are few, and else some by chance. Each first word is
/// among them.
pub fn choices(template: &str, dice: &mut Dice) -> Vec<String> {
    const CHOICES_MIN: usize = 6;
    let words: Vec<Vec<&str>> = split(template, ' ').into_iter().map(|word| split(word, '|')).collect();
    let count = words.iter().map(Vec::len).product::<usize>();
    let pick = |mut number: usize| {
        let chosen = words.iter().map(|alternatives| {
            let index = number % alternatives.len();
            number /= alternatives.len();
            alternatives[index]
        });
        chosen.collect::<Vec<_>>().join(" ")
    };
    let names = words[0].len();
    let tried = count.min(CHOICES_MIN.max(words[0].len()));
    let number = |index| if tried == count { index } else { index % names + names * dice.below(count / names) };
    (0..tried).map(number).map(pick).collect()
}

/// The requests of a template without alternatives, each as its words.
pub fn expand(template: &str) -> Vec<Vec<String>> {
    let mut text = String::new();
    write_out(template, 0, &mut text);
    let words = |request: &str| request.split_whitespace().map(str::to_owned).collect::<Vec<_>>();
    text.split(';').map(words).filter(|words| !words.is_empty()).collect()
}

fn write_out(mut template: &str, number: usize, text: &mut String) {
    while let Some(letter) = template.chars().next() {
        let digits = template[1..].bytes().take_while(u8::is_ascii_digit).count();
        let count = template[1..=digits].parse().unwrap_or(0);
        let rest = &template[1 + digits..];
        template = match letter {
            '~' if digits > 0 => {
                text.push_str(&"x".repeat(count));
                rest
            }
            '*' if rest.starts_with('(') => {
                let repeated = split(&rest[1..], ')')[0];
                let is_words = text.is_empty() || text.ends_with(' ');
                for number in 0..count {
                    write_out(repeated, number, text);
                    text.extend(is_words.then_some(' '));
                }
                &rest[repeated.len() + 2..]
            }
            _ => {
                match letter {
                    '#' => text.push_str(&number.to_string()),
                    '@' if !template.starts_with("@.") => text.push_str("{t}"),
                    '%' => text.push('#'),
                    _ => text.push(letter),
                }
                &template[1..]
            }
        };
    }
}

/// Splits at separators outside the parentheses of repetitions.
fn split(text: &str, separator: char) -> Vec<&str> {
    let mut depth = 0;
    let mut previous = ' ';
    let is_separator = |letter: char| {
        let splits = letter == separator && depth == 0;
        depth += i32::from(letter == '(' && previous.is_ascii_digit()) - i32::from(letter == ')' && depth > 0);
        previous = letter;
        splits
    };
    text.split(is_separator).collect()
}
