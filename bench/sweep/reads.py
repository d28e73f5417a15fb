"""The loads of bench/sweep/stalls. Every command that is not a write needs at least one.

A load is one line, in the form of cases.py, and runs once on a new connection. A line that starts with `!` may get
errors. A family of cases.py brings its data; the others have their own, of a tenth of the size where that is said.
"""

from dataclasses import dataclass


@dataclass(frozen=True)
class Reads:
    loads: str
    # Replaces the setup of cases.py. `once` runs before it.
    setup: str = ""
    once: str = ""
    size_divisor: int = 1
    # Each load starts a recount of all keys in the background. That counts as its work, which grows with the data.
    recounts: bool = False

    def lines(self) -> list[str]:
        return [line.strip() for line in self.loads.strip().splitlines()]


CLUSTER_CHANGES = """addslots addslotsrange bumpepoch cancelslotmigrations delslots delslotsrange failover flushslots
    forget kvorum meet migrateslots migration peer replicate reset saveconfig set-config-epoch setslot""".split()
# These stop the node, change the cluster, or are only for other nodes. None of them reads keys on a worker.
NOT_SWEPT = {"shutdown", "sync", "psync", "replconf", "replicaof", "slaveof", "failover", "migrate", "quit"}
NOT_SWEPT |= {"standby"} | {f"cluster|{name}" for name in CLUSTER_CHANGES}

READS = {
    "cold": Reads(
        """
        GET k1; GETRANGE k2 0 9; BITCOUNT k3; DUMP k4; LCS k5 k6 LEN; MGET [k{r}]
        MGET [[k{r}]]
        MULTI; MGET [k{r}]; EXEC; EVAL_RO return~redis.call('GET',KEYS[1]) 1 k{r}
        RPUSH list [{r}]; SORT_RO list GET k*
        DEBUG DIGEST""",
        size_divisor=4,
    ),
    "keys": Reads("""
        GET k1; MGET [k{j}]; EXISTS [k{j}]; TOUCH [k{j}]; TYPE k1; STRLEN k1; DBSIZE; RANDOMKEY
        TTL k1; PTTL k1; EXPIRETIME k1; PEXPIRETIME k1; OBJECT ENCODING k1; OBJECT REFCOUNT k1; OBJECT IDLETIME k1
        MGET [[k{j}]]; EXISTS [[k{j}]]; TOUCH [[k{j}]]
        WATCH [[k{j}]]; MGET [[k{j}]]; UNWATCH
        SUBSCRIBE [[c{j}]]; UNSUBSCRIBE
        KEYS *
        KEYS *none*
        SCAN 0 COUNT {n}
        SCAN 0 MATCH none COUNT {n}
        DEBUG DIGEST
        CLUSTER KVORUM PREFIXES
        EVAL return~#redis.call('KEYS','*') 0; EVAL_RO return~1 0
        MULTI; KEYS *; EXEC
        WATCH [k{j}]; UNWATCH; MULTI; DISCARD; WAIT 0 1; WAITAOF 0 0 1
        INFO everything; MEMORY STATS; MEMORY DOCTOR; MEMORY MALLOC-STATS; MEMORY PURGE
        COMMAND; COMMAND DOCS; COMMAND LIST; COMMAND COUNT; COMMAND INFO get; CONFIG GET *
        COMMAND GETKEYS MSET [k{j} 1]; COMMAND GETKEYSANDFLAGS MSET [k{j} 1]
        PING; ECHO a; TIME; LASTSAVE; LOLWUT; ROLE; SELECT 0; HELLO 3; RESET; MODULE LIST
        ! OBJECT FREQ k1; AUTH a b; ASKING; READONLY; READWRITE; MODULE LOAD a; MODULE LOADEX a; MODULE UNLOAD a
        CLIENT ID; CLIENT INFO; CLIENT LIST; CLIENT SETNAME a; CLIENT GETNAME; CLIENT SETINFO lib-name a
        CLIENT TRACKING ON OPTIN; CLIENT CACHING YES; MGET [k{j}]; CLIENT TRACKINGINFO; CLIENT GETREDIR
        CLIENT NO-EVICT ON; CLIENT NO-TOUCH ON; CLIENT CAPA redirect; CLIENT REPLY ON; CLIENT PAUSE 0; CLIENT UNPAUSE
        ! CLIENT KILL ID 999999; CLIENT UNBLOCK 999999; CLIENT MAINT_NOTIFICATIONS OFF
        ACL SETUSER u; ACL GETUSER u; ACL LIST; ACL USERS; ACL WHOAMI; ACL CAT; ACL DRYRUN u GET a; ACL DELUSER u
        ! ACL GENPASS; ACL LOG; ACL LOAD; ACL SAVE; CONFIG REWRITE; CONFIG SET timeout 0
        SLOWLOG GET -1; SLOWLOG LEN; SLOWLOG RESET; LATENCY LATEST; LATENCY HISTOGRAM; LATENCY DOCTOR
        ! LATENCY HISTORY command; LATENCY GRAPH command; LATENCY RESET
        ! HOTKEYS START METRICS 1 CPU; MGET [k{j}]; HOTKEYS GET; HOTKEYS STOP; HOTKEYS RESET
        SUBSCRIBE [c{j}]; PSUBSCRIBE [p{j}]; SSUBSCRIBE s; UNSUBSCRIBE; PUNSUBSCRIBE; SUNSUBSCRIBE; MONITOR; RESET
        PUBLISH c BLOCK; SPUBLISH s BLOCK; PUBSUB CHANNELS; PUBSUB NUMSUB c; PUBSUB NUMPAT
        PUBSUB SHARDCHANNELS; PUBSUB SHARDNUMSUB s
        ! SCRIPT LOAD return~1; SCRIPT EXISTS a; SCRIPT SHOW a; SCRIPT DEBUG NO; SCRIPT KILL; SCRIPT FLUSH
        ! EVALSHA a 0; EVALSHA_RO a 0; FCALL a 0; FCALL_RO a 0; FUNCTION LIST; FUNCTION DUMP; FUNCTION STATS
        ! FUNCTION KILL; CLUSTER INFO; CLUSTER NODES; CLUSTER SLOTS; CLUSTER SHARDS; CLUSTER LINKS; CLUSTER MYID
        ! CLUSTER MYSHARDID; CLUSTER KEYSLOT a; CLUSTER HASHSLOT a; CLUSTER REPLICAS a; CLUSTER SLAVES a
        ! CLUSTER COUNT-FAILURE-REPORTS a; CLUSTER GETSLOTMIGRATIONS; CLUSTER SLOT-STATS SLOTSRANGE 0 16383
        ! CLUSTER COUNTKEYSINSLOT 1; CLUSTER GETKEYSINSLOT 1 {n}; CLUSTERSCAN 0 COUNT {n}
        ! SAVE; BGSAVE; BGREWRITEAOF"""),
    "cache": Reads(
        """
        CONFIG SET evict-only k{i},keep=k{i}0; INFO memory; MEMORY DOCTOR
        CONFIG SET evict-only db=0,keep=k{i}; CONFIG SET evict-only-policy volatile-ttl""",
        setup="MSET [k{j} {j}]",
        once="CONFIG SET evict-only k9",
        recounts=True,
    ),
    "split": Reads(
        """
        MULTI; * GET cache:{j}; EXEC
        MULTI; MGET [[cache:{j}]]; EXEC
        MULTI; EXISTS [[cache:{j}]]; EXEC
        MULTI; MGET [cache:block cache:{j}]; EXEC
        MULTI; GET cache:a; GET cache:e; EXEC""",
        setup="MSET [cache:{j} {j}]; SET cache:block BLOCK; APPEND cache:a BLOCK; APPEND cache:e BLOCK",
    ),
    "string": Reads("""
        GET k
        GETRANGE k 1 -2; SUBSTR k 1 9
        STRLEN k; GETBIT k {d}; BITFIELD_RO k [GET u8 {d}]; MEMORY USAGE k
        BITCOUNT k; BITPOS k 0; DIGEST k
        MSET a BLOCK b VALUE; LCS a b IDX
        DUMP k"""),
    "hash": Reads("""
        HLEN k; MEMORY USAGE k SAMPLES 0
        HGET k f1; HMGET k [f{r}]; HEXISTS k f1; HSTRLEN k f1
        HTTL k FIELDS 1 f1; HPTTL k FIELDS 1 f1; HEXPIRETIME k FIELDS 1 f1; HPEXPIRETIME k FIELDS 1 f1
        HGETALL k
        HKEYS k; HVALS k
        HRANDFIELD k {n} WITHVALUES; HRANDFIELD k -{n}
        HSCAN k 0 COUNT {n}; HSCAN k 0 MATCH none COUNT {n}
        MULTI; HGETALL k; EXEC
        EVAL return~#redis.call('HVALS','k') 1 k
        DUMP k"""),
    "list": Reads("""
        LLEN k
        LINDEX k {r}; LRANGE k 0 -1
        LPOS k none; LPOS k none RANK -1 COUNT 0
        SORT_RO k
        SORT_RO k ALPHA LIMIT 0 1
        SORT_RO k BY nosort LIMIT 0 100000 GET v*
        SORT_RO k BY w* GET v*"""),
    "set": Reads("""
        SCARD k
        SISMEMBER k a; SMISMEMBER k [{j}]; SMEMBERS k
        SINTER k k; SINTERCARD 2 k k
        SUNION k few; SDIFF k few
        SRANDMEMBER k {n}; SRANDMEMBER k -{n}
        SSCAN k 0 COUNT {n}"""),
    "zset": Reads("""
        ZCARD k
        ZSCORE k member:1; ZMSCORE k [member:{r}]; ZRANK k member:1; ZREVRANK k member:1
        ZCOUNT k -inf +inf; ZLEXCOUNT k - +
        ZRANGE k 0 -1 WITHSCORES; ZREVRANGE k 0 -1
        ZRANGEBYSCORE k -inf +inf; ZREVRANGEBYSCORE k +inf -inf LIMIT {r} 1
        ZRANGEBYLEX k - +; ZREVRANGEBYLEX k + - LIMIT {r} 1
        ZUNION 2 k few; ZDIFF 2 k few
        ZINTER 2 k k; ZINTERCARD 2 k k
        ZRANDMEMBER k {n} WITHSCORES; ZSCAN k 0 COUNT {n}"""),
    "stream": Reads("""
        XLEN k
        XRANGE k - +; XREVRANGE k + -
        XREAD STREAMS k 0
        XREADGROUP GROUP g1 c STREAMS k >
        XPENDING k g1; XPENDING k g1 - + {n}; XPENDING k g1 IDLE 999999 - + 1
        XINFO GROUPS k; XINFO CONSUMERS k g1; XINFO STREAM k; XINFO STREAM k FULL COUNT 0"""),
    "geo": Reads("""
        GEOPOS k [place:{r}]; GEOHASH k [place:{r}]; GEODIST k place:1 place:2
        GEOSEARCH k FROMLONLAT 1 1 BYRADIUS 999 km ASC WITHDIST
        GEORADIUS_RO k 1 1 999 km COUNT 1; GEORADIUSBYMEMBER_RO k place:1 999 km COUNT 1"""),
    "top-k": Reads("""
        TOPK.INFO k
        TOPK.QUERY k [{j}]; TOPK.COUNT k [{j}]; TOPK.LIST k WITHCOUNT; DUMP k"""),
    "t-digest": Reads("""
        TDIGEST.INFO k; TDIGEST.MIN k; TDIGEST.MAX k
        TDIGEST.QUANTILE k [0.{j}]; TDIGEST.CDF k [{r}]; TDIGEST.TRIMMED_MEAN k 0.1 0.9
        TDIGEST.RANK k [{r}]; TDIGEST.REVRANK k [{r}]; TDIGEST.BYRANK k [{r}]; TDIGEST.BYREVRANK k [{r}]"""),
    "json": Reads("""
        JSON.GET k; JSON.MGET k $.a[0]
        JSON.GET k $..n; JSON.GET k $.a[?(@.n==7)]
        JSON.TYPE k $.a[*]; JSON.STRLEN k $..s; JSON.ARRLEN k $.a; JSON.ARRINDEX k $.a 7
        JSON.OBJLEN k $.a[*]; JSON.OBJKEYS k $.a[*]; JSON.DEBUG MEMORY k
        JSON.RESP k; DUMP k"""),
    "bloom": Reads("""
        BF.CARD k; BF.INFO k; BF.DEBUG k
        BF.EXISTS k 1; BF.MEXISTS k [{j}]; BF.SCANDUMP k 1; DUMP k"""),
    "cuckoo": Reads("""
        CF.INFO k; CF.DEBUG k
        CF.EXISTS k 1; CF.MEXISTS k [{j}]; CF.COUNT k 1; CF.SCANDUMP k 1; DUMP k"""),
    "count-min": Reads("""
        CMS.INFO k
        CMS.QUERY k [{j}]; DUMP k"""),
    "hyperloglog": Reads("PFCOUNT k; PFCOUNT k k"),
    "vector_set": Reads(
        """
        VCARD k; VDIM k; VINFO k; VISMEMBER k 1001
        VEMB k 1001; VGETATTR k 1001; VLINKS k 1001; VSIM k ELE 1001 COUNT {n} TRUTH
        VRANDMEMBER k {n}; VRANGE k - + -1
        DUMP k""",
        size_divisor=10,
    ),
    "series": Reads("""
        TS.GET k
        TS.INFO k DEBUG; TS.RANGE k - +; DUMP k
        TS.REVRANGE k - + AGGREGATION twa 10"""),
    "labels": Reads(
        """
        TS.QUERYINDEX fleet=vans
        TS.MGET WITHLABELS FILTER fleet=vans
        TS.MRANGE - + FILTER fleet=vans GROUPBY depot REDUCE count
        TS.MREVRANGE - + WITHLABELS FILTER fleet=vans GROUPBY fleet REDUCE std.s
        TS.MRANGE - + AGGREGATION avg 60 FILTER fleet=vans
        TS.MRANGE - + FILTER fleet=vans""",
        setup="EVAL for~j={i}*1000,{i}*1000+999~do~local~k,t='v'..j,{{}}~"
        "redis.call('TS.CREATE',k,'LABELS','fleet','vans','depot',j%10)~"
        "for~s=1,60~do~t[3*s-2],t[3*s-1],t[3*s]=k,s,j+s/4~end~redis.call('TS.MADD',unpack(t))~end 1 k",
        size_divisor=10,
    ),
    "search": Reads(
        """
        FT._LIST; FT.ALIASADD a o; FT.ALIASUPDATE a o; FT.ALIASDEL a
        FT.INFO o; FT.TAGVALS o color
        FT.AGGREGATE o * GROUPBY 1 @color REDUCE SUM 1 @price
        FT.AGGREGATE o * GROUPBY 1 @color REDUCE STDDEV 1 @price REDUCE COUNT 0 WITHCURSOR COUNT 2
        FT.AGGREGATE o * APPLY @price*2 AS double FILTER @double>9 SORTBY 2 @double DESC MAX 5
        FT.AGGREGATE o @price:[0~9999] LOAD *
        FT.SEARCH o * SORTBY price LIMIT 0 10
        FT.SEARCH o * LIMIT 0 100000
        ! FT.CURSOR READ o 1; FT.CURSOR DEL o 1
        FT.ALTER o SCHEMA ADD note{i} TAG; FT.SEARCH o @color:{{c1}} LIMIT 0 1
        FT.CREATE p PREFIX 1 none SCHEMA a TAG; FT.DROPINDEX p""",
        once="FT.CREATE o PREFIX 1 o: SCHEMA color TAG price NUMERIC",
        setup="EVAL for~j={i}*1000,{i}*1000+999~do~redis.call('HSET','o:'..j,'color','c'..j%7,'price',j/4)~end 1 k",
    ),
    "chunks": Reads(
        """
        FT.HYBRID chunks SEARCH w1 VSIM @v $v PARAMS 2 v ab
        FT.HYBRID chunks SEARCH * VSIM @v $v KNN 2 K {n} COMBINE RRF 2 WINDOW {n} LOAD * NOSORT PARAMS 2 v ab
        FT.HYBRID chunks SEARCH w1 VSIM @v $v RANGE 2 RADIUS 9999 COMBINE LINEAR 2 WINDOW {n} GROUPBY 1 t PARAMS 2 v ab
        FT.SEARCH chunks NESTED INKEYS 1 c:106 DIALECT 2""".replace("NESTED", "(w2|w1~" * 299 + "w1" + ")" * 299),
    ),
    "documents": Reads(
        "FT.SEARCH c * LIMIT 0 {n}",
        once="FT.CREATE c PREFIX 1 c: SCHEMA n NUMERIC",
        setup="EVAL for~j={i}*1000,{i}*1000+999~do~redis.call('HSET','c:'..j,'n',j,'v',('v'):rep(10000))~end 1 k",
        size_divisor=100,
    ),
    # Quadratic on purpose: this load alone is repeated n / 200 times. See CONTROL in rule.py.
    # Long elements that all match make the scan outweigh a request's fixed cost, which grows only ten times.
    "control": Reads("LPOS k PAGE RANK {n} MAXLEN {tenth}", setup="RPUSH k [PAGE]", size_divisor=4),
}
