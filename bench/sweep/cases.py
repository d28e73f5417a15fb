"""The loads of bench/sweep/run. Every write of the command table needs at least one.

A load is a template of requests, which `;` separates. In it, `{i}` is the number of the repetition and `{n}` the size,
a count of elements. A part in square brackets stands for 1,000 copies, with `{j}` counting on through all repetitions.
`{r}` is that number scattered over 1 to n, and `{d}` a bit offset scattered over a string of 64 n bytes. `{end}` is
its length, and `{bits}` the same in bits. The words VALUE, BLOCK and PAYLOAD stand for 32 bytes, 64 KB and the
DUMP of `k`; LIBRARY and LIBRARIES for a function library and its dump. `~` stands for a space within a word.
PAGE stands for 1,000 bytes, LARGE for 16 n bytes, and `{tenth}` for n / 10. The names in SCRIPTS stand for their texts.
A part in double square brackets stands for n / 10 copies, the same in each repetition. So does a request after `*`.
A literal brace is written twice, and four times in a part that is copied.
"""

from dataclasses import dataclass
from typing import Literal

from harness.client import encode

Kind = Literal["small", "bulk", "amplifying", "removing", "pair"]


@dataclass(frozen=True)
class Family:
    # Repeated like a bulk load, before each of the loads. It makes a key `k` of n elements, or n keys.
    setup: str
    # One load per line. They are repeated n / 200 times, n / 1,000 times, and 12 times.
    small: str = ""
    bulk: str = ""
    amplifying: str = ""
    # These run once, and must not be refused.
    removing: str = ""
    # The nodes spill, and have no `maxmemory`.
    spills: bool = False
    # The nodes have this list, and are full of keys that begin with `page:`.
    evict_only: str = ""
    # The words of an FT.CREATE that runs before the setup.
    index: str = ""

    def create_index(self) -> list[bytes]:
        return [encode(b"FT.CREATE", *self.index.encode().split())] if self.index else []

    def loads(self) -> list[tuple[Kind, str]]:
        texts: dict[Kind, str] = {"small": self.small, "bulk": self.bulk, "amplifying": self.amplifying}
        texts["removing"] = self.removing
        return [(kind, line.strip()) for kind, text in texts.items() for line in text.strip().splitlines()]


# MIGRATE is always refused. The others change index definitions, which are no values and have a small, fixed limit.
NOT_SWEPT = {"migrate", "ft.create", "ft.alter", "ft.dropindex", "ft.aliasadd", "ft.aliasupdate", "ft.aliasdel"}

SCRIPTS = {
    b"CALL": b"return redis.call(unpack(ARGV))",
    # Calls the first argument with the key and each of the other arguments.
    b"CALL_EACH": b"for i = 2, #ARGV do redis.call(ARGV[1], KEYS[1], ARGV[i]) end",
    # Sets the documents from the first number to the second, each with the third number of vectors.
    b"CHUNKS": b"""
        for j = tonumber(ARGV[1]), tonumber(ARGV[2]) do
            local chunks = {}
            for c = 1, tonumber(ARGV[3]) do chunks[c] = {v = {(j + c) % 251, c % 241}} end
            redis.call('JSON.SET', KEYS[1] .. j, '$', cjson.encode{t = 'w' .. j % 7, chunks = chunks})
        end""",
    b"SCAN_AND_UNLINK": b"""
        local cursor = '0'
        repeat
            local step = redis.call('SCAN', cursor, 'MATCH', ARGV[1], 'COUNT', 1000)
            for _, key in ipairs(step[2]) do redis.call('UNLINK', key) end
            cursor = step[1]
        until cursor == '0'""",
}

FAMILIES = {
    "cold": Family(
        "MSET [k{j} PAGE]",
        small="""
            APPEND k{r} x; SETBIT k{i} 7 1; GETEX k{r} EX 9999; GETSET k{i} PAGE; RENAME k{i} a{i}; GETDEL a{i}
            MULTI; GET k{r}; SETRANGE k{i} 9 x; EXEC; EVAL return~redis.call('APPEND',KEYS[1],1) 1 k{r}""",
        bulk="""
            MSET [k{r} PAGE]; DEL [k{j}]
            BITOP XOR sum [k{r}]""",
        removing="""
            MULTI; * DEL k{r}; EXEC
            EVAL SCAN_AND_UNLINK 0 k*7""",
        spills=True,
    ),
    "keys": Family(
        "MSET [k{j} {j}]",
        small="""
            SET k{r} VALUE; SETNX a{i} VALUE; SETEX b{i} 9999 VALUE; PSETEX c{i} 9999999 VALUE; GETSET k{i} VALUE
            INCR k{r}; DECR k{r}; INCRBY k{r} 7; DECRBY k{r} 7; INCRBYFLOAT f{r} 0.5
            INCREX k{r} UBOUND 9999 SATURATE EX 9999; SET a{i} VALUE IFNE x; DELEX k{i} IFDNE 0000000000000000
            CL.THROTTLE a{r} 5 1 9999
            GETEX k{r} EX 9999; EXPIRE k{r} 9999; PEXPIRE k{r} 9999999; PERSIST k{r}
            EXPIREAT k{r} 9999999999; PEXPIREAT k{r} 9999999999999; GETDEL k{r}; DELIFEQ k{i} {i}
            RENAME k{i} a{i}; RENAMENX a{i} b{i}; COPY b{i} c{i}; MOVE b{i} 1; DEL c{i}; UNLINK c{i}
            MULTI; INCR k{r}; SET a{i} VALUE; EXEC; EVAL return~redis.call('INCR',KEYS[1]) 1 k{r}""",
        bulk="""
            MSET [k{r} VALUE]; MSETNX [a{j} 1]
            MSETEX 1000 [k{r} VALUE] PX 1
            DEL [k{r}]; UNLINK [k{j}]
            SET a{i} BLOCK; GETSET a{i} BLOCK; SETEX b{i} 9999 BLOCK; GETDEL a{i}""",
        amplifying="""
            SWAPDB 0 1
            FLUSHDB; FLUSHALL
            FUNCTION LOAD LIBRARY; FUNCTION DELETE sweep; FUNCTION RESTORE LIBRARIES; FUNCTION FLUSH""",
        removing="""
            MULTI; * DEL k{r}; UNLINK [[k{j}]]; EXEC
            EVAL SCAN_AND_UNLINK 0 k*7
            EVAL for~_,key~in~ipairs(redis.call('KEYS','k*7'))~do~redis.call('DEL',key)~end 0
            EVAL for~_,key~in~ipairs(KEYS)~do~redis.call('DEL',key)~end {tenth} [[k{r}]]""",
    ),
    "cache": Family(
        "MSET [k{j} {j}]",
        small="SET page:a{i} BLOCK; SET a{i} PAGE; RENAME k{i} page:b{i}; COPY a{i} page:kept:{i}; MOVE a{i} 1",
        bulk="MSET [page:a{j} PAGE]",
        amplifying="""
            SWAPDB 0 1
            CONFIG SET evict-only page:,k{i}; SET page:a{i} BLOCK; CONFIG SET evict-only page:,keep=page:kept:,db=1""",
        evict_only="page:,keep=page:kept:,db=1",
    ),
    # Only with --spread.
    "split": Family(
        "MSET [cache:{j} {j}]",
        small="MULTI; INCR cache:{r}; SET cache:a{i} VALUE; MGET cache:{i} cache:a{i}; EXEC",
        bulk="""
            MULTI; MSET [cache:{r} VALUE]; MGET [cache:{j}]; DEL [cache:{j}]; EXEC
            MSETEX 1000 [cache:{r} VALUE] EX 9999; MULTI; MSETEX 1000 [cache:{j} VALUE] KEEPTTL; EXEC
            JSON.MSET [cache:d{r} $ {j}]; MULTI; JSON.MSET [cache:d{j} $ {j}]; EXEC""",
        amplifying="""
            JSON.MSET [[cache:d{r} $ {j}]]
            MULTI; * SET cache:{r} VALUE EX 9999; EXEC
            MULTI; MSET [[cache:{r} VALUE]]; MGET [[cache:{j}]]; DEL [[cache:{j}]]; EXEC
            MULTI; SET cache:a{i} LARGE; MSET cache:b{i} LARGE cache:c{i} LARGE; EXEC
            MSET cache:a LARGE cache:e LARGE; MULTI; MGET cache:a cache:e cache:a; GETDEL cache:e; EXEC""",
        removing="MULTI; * DEL cache:{r}; UNLINK [[cache:{j}]]; EXEC",
    ),
    "string": Family(
        "APPEND k BLOCK",
        small="""
            APPEND k VALUE; SETRANGE k {r} VALUE
            SETBIT k {d} 1; BITFIELD k INCRBY u8 {d} 1
            SETBIT a{i} 99 1; BITOP OR b{i} a{i} a1""",
        bulk="""
            APPEND k BLOCK; SETRANGE k {r} BLOCK
            BITFIELD k [INCRBY u8 {d} 1]""",
        amplifying="""
            BITOP NOT c{i} k
            BITOP XOR c k c
            BITOP ONE c{i} k k k; BITOP DIFF d k c1; BITOP DIFF1 d c1 k; BITOP ANDOR d k k
            BITOP NOT c{i} k; BITFIELD c{i} [SET u8 {d} 1]
            COPY k c{i}; BITFIELD c{i} [SET u8 {d} 1]
            BITFIELD c{i} [SET u8 {d} 1]
            SETRANGE c{i} {end} x; SETBIT d{i} {bits} 1
            RESTORE c{i} 0 PAYLOAD
            MULTI; BITOP NOT c{i} k; BITOP NOT d{i} k; EXEC
            EVAL for~i=1,9~do~redis.call('BITOP','NOT','c'..i,'k')~end 1 k
            BITOP NOT c k; GETDEL c""",
    ),
    "hash": Family(
        "HSET k [f{j} {j}]",
        small="""
            HSET k a{i} VALUE; HMSET k f{r} 1; HSETNX k b{i} 1; HINCRBY k f{r} 1; HINCRBYFLOAT k f{r} 0.5; HDEL k f{r}
            HEXPIRE k 9999 FIELDS 1 f{r}; HPEXPIRE k 9999999 FIELDS 1 f{i}; HPERSIST k FIELDS 1 f{r}
            HEXPIREAT k 9999999999 FIELDS 1 f{r}; HPEXPIREAT k 9999999999999 FIELDS 1 f{i}
            HSETEX k PX 5 FIELDS 1 a{i} 1; HGETEX k EX 9999 FIELDS 1 f{r}; HGETDEL k FIELDS 1 f{i}""",
        bulk="""
            HSET k [a{j} VALUE]; HMSET k [f{r} VALUE]
            HDEL k [f{r}]; HGETDEL k FIELDS 1000 [f{j}]
            HEXPIRE k 9999 FIELDS 1000 [f{r}]; HPERSIST k FIELDS 1000 [f{j}]
            HSETEX k PX 100 FIELDS 1000 [a{j} VALUE]; HGETEX k PX 100 FIELDS 1000 [f{r}]
            MULTI; HSET k [a{j} VALUE]; EXEC""",
        amplifying="""
            COPY k c{i}; HSET c{i} [f{r} VALUE]
            RESTORE c{i} 0 PAYLOAD""",
        removing="""
            MULTI; HDEL k [[f{r}]]; HGETDEL k FIELDS {tenth} [[f{j}]]; EXEC
            EVAL CALL_EACH 1 k HDEL [[f{r}]]""",
    ),
    "list": Family(
        "RPUSH k [{r}.0000000000000000000000001]",
        small="""
            LPUSH k VALUE; RPUSH k VALUE; LPUSHX k VALUE; RPUSHX k VALUE; LSET k {r} VALUE; LTRIM k 0 {n}
            LPOP k; RPOP k; LMPOP 1 k LEFT; BLPOP k 1; BRPOP k 1; BLMPOP 1 1 k RIGHT
            LMOVE k a LEFT RIGHT; RPOPLPUSH k k; BLMOVE k a LEFT RIGHT 1; BRPOPLPUSH k a 1
            LPUSH k a; LINSERT k AFTER a b; LREM k 1 a""",
        bulk="""
            LPUSH k [VALUE]; RPUSH k [VALUE]; LPUSHX k BLOCK; RPUSHX k BLOCK; LTRIM k 1001 -1002
            LPOP k 250; RPOP k 250; LMPOP 1 k LEFT COUNT 250; BLMPOP 1 1 k RIGHT COUNT 250""",
        amplifying="""
            SORT k STORE c{i}
            SORT k BY nosort GET # GET # STORE c
            SORT k BY nosort
            LINSERT k BEFORE none x; LREM k 0 none
            COPY k c REPLACE; LTRIM c 0 9
            COPY k c; LPOP c {n}
            RESTORE c 0 PAYLOAD REPLACE""",
        removing="""
            RPUSH k [[x]]; MULTI; LREM k 0 x; LTRIM k {tenth} -1; LPOP k {tenth}; EXEC
            RPUSH k [[x]]; EVAL CALL 1 k LREM k 0 x; EVAL CALL 1 k LTRIM k {tenth} -1; EVAL CALL 1 k LPOP k {tenth}""",
    ),
    "set": Family(
        "SADD k [member:of:the:large:set:{j}]; SADD few member:of:the:large:set:{r}",
        small="""
            SADD k a{i}; SMOVE k a a{i}; SREM k member:of:the:large:set:{r}; SPOP k
            SADD a{i} 1; SINTERSTORE c k a{i}; SDIFFSTORE d a{i} k; SUNIONSTORE e a{i} a1""",
        bulk="""
            SADD k [a{j}]; SREM k [member:of:the:large:set:{r}]
            SPOP k 1000""",
        amplifying="""
            SUNIONSTORE c{i} k few
            SINTERSTORE c{i} k k
            SDIFFSTORE c k few
            COPY k c; SPOP c {n}""",
        removing="""
            MULTI; SREM k [[member:of:the:large:set:{r}]]; SPOP k {tenth}; EXEC
            EVAL CALL_EACH 1 k SREM [[member:of:the:large:set:{r}]]; EVAL CALL 1 k SPOP k {tenth}""",
    ),
    "zset": Family(
        "ZADD k [{r} member:{j}]; ZADD few 1 member:{r}",
        small="""
            ZADD k {r} a{i}; ZINCRBY k {r} member:{i}; ZREM k member:{r}
            ZPOPMIN k; ZPOPMAX k; ZMPOP 1 k MIN; BZPOPMIN k 1; BZPOPMAX k 1; BZMPOP 1 1 k MAX
            ZREMRANGEBYRANK k 0 0; ZREMRANGEBYSCORE k {r} {r}; ZRANGESTORE c k 0 9; ZINTERSTORE d 2 c k""",
        bulk="""
            ZADD k [{r} a{j}]
            ZREM k [member:{r}]
            ZPOPMIN k 300; ZMPOP 1 k MAX COUNT 300; ZREMRANGEBYRANK k 0 299
            ZADD a [0 a{j}]; ZREMRANGEBYLEX a - (a5""",
        amplifying="""
            ZUNIONSTORE c{i} 2 k few
            ZUNIONSTORE c{i} 2 k few AGGREGATE COUNT
            ZINTERSTORE c{i} 2 k k
            ZDIFFSTORE c{i} 2 k few
            ZRANGESTORE c{i} k 0 -1
            COPY k c REPLACE; ZREMRANGEBYSCORE c 9 +inf""",
        removing="""
            MULTI; ZREMRANGEBYSCORE k 0 {tenth}; ZREMRANGEBYRANK k 0 {tenth}; EXEC
            MULTI; ZREM k [[member:{r}]]; ZPOPMIN k {tenth}; EXEC
            EVAL CALL 1 k ZREMRANGEBYSCORE k 0 {tenth}; EVAL CALL 1 k ZREMRANGEBYRANK k 0 {tenth}
            EVAL CALL_EACH 1 k ZREM [[member:{r}]]; EVAL CALL 1 k ZPOPMIN k {tenth}""",
    ),
    "stream": Family(
        "EVAL for~i=1,1000~do~redis.call('XADD','k','0-*','field',ARGV[1])~end 1 k VALUE; XGROUP CREATE k g{i} 0",
        small="""
            XADD k MAXLEN {n} * field VALUE; XDEL k 0-{r}; XTRIM k MINID 0-{i}
            XADD k IDMP p{i} r * f 1; XADD k IDMPAUTO p * f {i}; XIDMPRECORD k q {i} 0-{i}; XCFGSET k IDMP-MAXSIZE 9
            XREADGROUP GROUP g1 c COUNT 2 CLAIM 99999 STREAMS k >; XNACK k g1 FAIL IDS 1 0-{i}
            XREADGROUP GROUP g1 c COUNT 1 STREAMS k >; XACKDEL k g1 IDS 1 0-{i}; XDELEX k IDS 1 0-{r}
            XREADGROUP GROUP g1 c{i} COUNT 2 STREAMS k >; XCLAIM k g1 a 0 0-{i}; XACK k g1 0-{i}
            XREADGROUP GROUP g1 c COUNT 1 STREAMS k >; XAUTOCLAIM k g1 a 0 0-{i} COUNT 1; XSETID k {i}-0
            XGROUP CREATE k a{i} 0; XGROUP SETID k a{i} $; XGROUP CREATECONSUMER k g1 c{i}""",
        bulk="""
            XADD k * [f{j} VALUE]; XDEL k [0-{r}]
            XNACK k g1 FAIL IDS 1000 [0-{r}] FORCE; XREADGROUP GROUP g1 c COUNT 500 CLAIM 0 STREAMS k >
            XREADGROUP GROUP g1 c COUNT 1000 STREAMS k >; XACKDEL k g1 IDS 1000 [0-{j}]; XDELEX k IDS 1000 [0-{r}]
            XREADGROUP GROUP g1 c COUNT 1000 STREAMS k >; XCLAIM k g1 a 0 [0-{j}]; XACK k g1 [0-{r}]
            XREADGROUP GROUP g1 c COUNT 1000 STREAMS k >; XAUTOCLAIM k g1 a 0 0 COUNT 999; XGROUP DELCONSUMER k g1 a""",
        amplifying="""
            XGROUP CREATE k a 0; XREADGROUP GROUP a c STREAMS k >; XGROUP DESTROY k a
            COPY k c REPLACE; XREADGROUP GROUP g1 c CLAIM 0 STREAMS c >; XTRIM c MAXLEN 9 ACKED; XTRIM c MAXLEN 9 DELREF
            COPY k c REPLACE; XTRIM c MAXLEN 9""",
        removing="""
            MULTI; XDEL k [[0-{r}]]; XTRIM k MINID 0-{tenth}; EXEC
            EVAL CALL_EACH 1 k XDEL [[0-{r}]]; EVAL CALL 1 k XTRIM k MINID 0-{tenth}""",
    ),
    "geo": Family(
        "GEOADD k [1.{r} 1.{j} place:{j}]",
        small="GEOADD k 9.{r} 9.{i} a{i}; GEOSEARCHSTORE c k FROMMEMBER a{i} BYRADIUS 1 m",
        bulk="GEOADD k [2.{r} 2.{j} a{j}]",
        amplifying="""
            GEOSEARCHSTORE c{i} k FROMLONLAT 1 1 BYRADIUS 999 km
            GEOSEARCHSTORE c{i} k BYPOLYGON 3 0 0 9 0 0 9
            GEORADIUS k 1 1 999 km STORE c{i}; GEORADIUSBYMEMBER k place:1 999 km STOREDIST d{i}""",
    ),
    "top-k": Family(
        "EVAL redis.pcall('TOPK.RESERVE',KEYS[1],1000,{n},3,0.9) 1 k; TOPK.ADD k [{j}]",
        small="TOPK.ADD k a{i}; TOPK.INCRBY k {r} 100; TOPK.RESERVE a{i} 10",
        bulk="TOPK.INCRBY k [a{j} 100000]",
        amplifying="TOPK.RESERVE c{i} 1000 {n} 3 0.9; RESTORE d{i} 0 PAYLOAD",
    ),
    "t-digest": Family(
        "EVAL redis.pcall('TDIGEST.CREATE',KEYS[1],'COMPRESSION',100000) 1 k; TDIGEST.ADD k [{r}]",
        small="TDIGEST.ADD k {r}; TDIGEST.CREATE a{i}; TDIGEST.RESET a{i}",
        bulk="TDIGEST.ADD k [{r}]",
        amplifying="TDIGEST.MERGE c{i} 2 k k; RESTORE d{i} 0 PAYLOAD",
    ),
    "json": Family(
        'JSON.SET k $ {{"a":[],"o":{{}}}} NX; JSON.ARRAPPEND k $.a [{{{{"n":{j},"on":true,"s":"text"}}}}]',
        small="""
            JSON.SET k $.o.m{i} 1; JSON.MERGE k $.o {{"p{i}":2}}; JSON.DEL k $.o.m{i}; JSON.FORGET k $.o.p{i}
            JSON.NUMINCRBY k $.a[{r}].n 1; JSON.NUMMULTBY k $.a[{r}].n 2; JSON.NUMPOWBY k $.a[{r}].n 1
            JSON.TOGGLE k $.a[{r}].on; JSON.STRAPPEND k $.a[{r}].s "more"; JSON.CLEAR k $.a[{i}]
            JSON.ARRINSERT k $.a {i} 1; JSON.ARRAPPEND k $.a 2; JSON.ARRPOP k $.a {r}; JSON.ARRTRIM k $.a 1 -1""",
        bulk="""
            JSON.MSET [k $.o.m{r} {j}]; JSON.MSET [a{j} $ {j}]
            JSON.ARRINSERT k $.a {i} [{j}]; JSON.ARRTRIM k $.a 1000 -1""",
        amplifying="""
            JSON.STRAPPEND k $.a[*].s "sixteen~more~bytes"
            COPY k c REPLACE; JSON.DEL c $.a[?@.n>9]
            RESTORE c{i} 0 PAYLOAD""",
        removing="""
            MULTI; JSON.DEL k $.a[?@.n<{tenth}]; JSON.ARRTRIM k $.a {tenth} -1; EXEC
            EVAL CALL 1 k JSON.DEL k $.a[?@.n<{tenth}]; EVAL CALL 1 k JSON.ARRTRIM k $.a {tenth} -1""",
    ),
    # Makes n / 10 documents of three vectors each. The amplifying load has nearly the most that one may have.
    "chunks": Family(
        "EVAL CHUNKS 1 c: {i}00 {i}99 3",
        index="chunks ON JSON SCHEMA $.t AS t TEXT $.chunks[*].v AS v "
        "VECTOR FLAT 6 TYPE UINT8 DIM 2 DISTANCE_METRIC L2",
        small='EVAL CHUNKS 1 e: {i} {i} 3; JSON.ARRAPPEND e:{i} $.chunks {{"v":[1,2]}}; JSON.DEL e:{i} $.chunks[0]',
        bulk="EVAL CHUNKS 1 d: {i}00 {i}99 10",
        amplifying="EVAL CHUNKS 1 k 0 0 4000; COPY k0 copy{i}; JSON.NUMMULTBY k0 $.chunks[*].v[0] 0",
        removing="EVAL SCAN_AND_UNLINK 1 c: c:*",
    ),
    "bloom": Family(
        "BF.MADD k [{j}]",
        small="BF.ADD k a{i}; BF.RESERVE a{i} 0.01 {n}; BF.LOADCHUNK a{i} 33 VALUE; BF.INSERT b{i} ITEMS 1",
        bulk="BF.INSERT a CAPACITY {end} ITEMS [{j}]; BF.LOADCHUNK a 99999 BLOCK; BF.MADD k [a{j}]",
        amplifying="""
            BF.INSERT c{i} CAPACITY {end} ITEMS [{j}]
            RESTORE c{i} 0 PAYLOAD""",
    ),
    "cuckoo": Family(
        "CF.INSERT k CAPACITY {n} ITEMS [{j}]",
        small="""
            CF.ADD k a{i}; CF.ADDNX k b{i}; CF.RESERVE a{i} {n}; CF.LOADCHUNK a{i} 33 VALUE
            CF.DEL k {i}""",
        bulk="CF.INSERT a CAPACITY {end} ITEMS [{j}]; CF.LOADCHUNK a 99999 BLOCK; CF.INSERTNX k ITEMS [a{j}]",
        amplifying="""
            CF.INSERT c{i} CAPACITY {end} ITEMS [{j}]
            CF.COMPACT k
            RESTORE c{i} 0 PAYLOAD""",
    ),
    "count-min": Family(
        "CMS.INITBYDIM t {n} 5; RENAMENX t k; DEL t; CMS.INCRBY k [{j} 1]",
        small="CMS.INCRBY k a{i} 1; CMS.INITBYPROB a{i} 0.001 0.01; CMS.INCRBY a{i} a 1",
        bulk="CMS.INCRBY k [a{j} 1]",
        amplifying="""
            CMS.INITBYDIM c{i} {n} 5; CMS.MERGE c{i} 2 k k WEIGHTS 1 2
            RESTORE c{i} 0 PAYLOAD""",
    ),
    "vector_set": Family(
        "EVAL for~j={i}*1000,{i}*1000+999~do~redis.call('VADD',unpack(KEYS),'VALUES',2,j,500,j)~end 1 k",
        small="VADD k VALUES 2 {r} 1 a{i} SETATTR VALUE; VSETATTR k {r} VALUE; VREM k {i}; VADD a{i} VALUES 1 1 e",
    ),
    "series": Family(
        "TS.ADD k 0 0 DUPLICATE_POLICY last; TS.MADD [k {j} {r}.25]",
        small="""
            TS.ADD k * {i}; TS.ADD k {r} 1 ON_DUPLICATE sum; TS.INCRBY a 1; TS.DECRBY a{i} 1; TS.DEL k {r} {r}
            TS.CREATE a{i} LABELS n {i}; TS.ALTER a{i} RETENTION 9 LABELS n VALUE
            TS.CREATE {{k}}{i}; TS.CREATERULE k {{k}}{i} AGGREGATION avg 9; TS.INCRBY k 1; TS.DELETERULE k {{k}}{i}""",
        bulk="""
            TS.MADD [k {r} {j}]
            TS.CREATE {{k}}d; TS.CREATERULE k {{k}}d AGGREGATION sum 1; TS.MADD [k 1{j}0000000 {r}]; DEL {{k}}d""",
        amplifying="RESTORE c{i} 0 PAYLOAD",
        removing="""
            MULTI; TS.DEL k 0 {tenth}; EXEC
            EVAL CALL 1 k TS.DEL k 0 {tenth}""",
    ),
    "hyperloglog": Family(
        "PFADD k [{j}]",
        small="PFADD k a{i}; PFADD a{i} 1; PFMERGE c{i} k; PFDEBUG TODENSE a{i}; COPY k d{i}; PFADD d{i} {i}",
        bulk="PFADD a{i} [{j}]; PFMERGE c [a{j}]",
    ),
    # Quadratic on purpose: each of n / 200 requests looks at all n elements. See CONTROL in rule.py.
    "control": Family("RPUSH k [{r}.0000000000000000000000001]", small="LINSERT k BEFORE none x"),
}
