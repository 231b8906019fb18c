//! The templates that the logs of level 3 have besides those of [level 2](crate::workload::commands).

pub(super) const STRINGS: &str = "\
    SET <string> <element>|<long>; SET <string> <element> NX|XX|GET|KEEPTTL NX|XX|GET|KEEPTTL; \
    SET <string> <long> EX|PX|EXAT|PXAT <time>; SET <string> <element> IFEQ|IFNE <element> GET; \
    SETNX|GETSET|APPEND <string> <element>|<long>; SETEX|PSETEX <string> <time> <element>; \
    MSET|MSETNX <string> <element> <string> <long>; MSETEX 2 <string> <element> <string> <long> NX|XX PX <time>; \
    MSETEX <int> <string> <element> KEEPTTL|XX; GET|STRLEN|GETDEL <string>; MGET <string> <string>; \
    GETEX <string> EX|PX|EXAT|PXAT <time>; GETEX <string> PERSIST; DELEX <string> IFEQ|IFNE <element>; \
    DELIFEQ <string> <element>; INCR|DECR <string>; INCRBY|DECRBY <string> <int>; INCRBYFLOAT <string> <score>; \
    GETRANGE|SUBSTR <string> <int> <int>; SETRANGE <string> <int> <element>|<long>; SET <string> <int>; \
    LCS <string> {a}other LEN|IDX; LCS <string> {a}other IDX MINMATCHLEN <int> WITHMATCHLEN; \
    SET {a}other a-text-with-1234567890-and-9876543210; DELEX <string>";

pub(super) const SOME_STRINGS: &str = "\
    SET <string> <element>|<long>; GET <string>; SETBIT <string> 0|7|900|70000 1; PEXPIRE <string> 900";

pub(super) const BITS: &str = "\
    SETBIT <string> <int> 0|1|2; GETBIT <string> <int>; BITCOUNT <string>; BITCOUNT <string> <int> <int> BIT|BYTE; \
    BITPOS <string> 0|1|2; BITPOS <string> 0|1 <int> <int> BIT|BYTE; BITOP AND|OR|XOR <string> <string> <string>; \
    BITOP NOT <string> <string>; BITFIELD|BITFIELD_RO <string> GET i8|u4|i64|u63|u64 #1|<int>; \
    BITFIELD <string> OVERFLOW WRAP|SAT|FAIL SET|INCRBY i8|u4|i64|u63 #1|0|7|900 <int> GET u8 0";

/// Makes small and large values of each type.
pub(super) const ALL_TYPES: &str = "\
    SET <string> <element>|<long>; RPUSH <list> <element>|<many>; HSET <hash> <element> <long>; HSET <hash> <many>; \
    HPEXPIRE <hash> 900|90000 FIELDS 2 <element> <element>; SADD <set> <int>|<many>; ZADD <zset> <scored>; \
    ZADD <zset> <score> <element>; XADD <stream> * job <element>|<long>; XGROUP CREATE <stream> <group> 0 MKSTREAM; \
    XREADGROUP GROUP <group> <name> COUNT 2 STREAMS <stream> >; PFADD <counter> <many>";

pub(super) const KEYS_OF_ANY_TYPE: &str = "\
    EXPIRE|PEXPIRE|EXPIREAT|PEXPIREAT <key>|<string> <time>; EXPIRE|PEXPIRE <key>|<string> <time> NX|XX|GT|LT; \
    TTL|PTTL|EXPIRETIME|PEXPIRETIME|PERSIST|TYPE <key>|<string>; EXISTS|TOUCH <key> <string>; DEL|UNLINK <key>; \
    RENAME|RENAMENX <key>|<string> <key>|<string>; COPY <key>|<string> <key> REPLACE; COPY <key> <key> DB 0|1|16; \
    MOVE <key>|<string> 0|1|16; OBJECT ENCODING|REFCOUNT|IDLETIME <key>|<string>; MEMORY USAGE <key>|<string>; \
    MEMORY USAGE <key> SAMPLES <int>; SCAN 0|<int> MATCH *|{a}*|*[s-t] COUNT <int>; KEYS *|{a}*s?t|[^x]*e*; \
    SCAN 0 TYPE list|hash|set|zset|stream|string|x; RANDOMKEY; CLUSTER COUNTKEYSINSLOT 15495|3300|-1; \
    CLUSTER GETKEYSINSLOT 15495|3300 <int>";

pub(super) const DATABASES: &str =
    "DBSIZE; TIME; SWAPDB 0|1|16|x 0|1|2; SWAPDB 0 1; FLUSHDB|FLUSHALL SYNC|ASYNC|NOW";

pub(super) const BLOCKING_LISTS: &str = "\
    BLPOP|BRPOP <list> <list> <timeout>; BLMPOP <timeout> 1 <list> LEFT|RIGHT COUNT 1|2|40; \
    BLMOVE <list> <list> LEFT|RIGHT LEFT|RIGHT <timeout>; BRPOPLPUSH <list> <list> <timeout>; \
    RPUSH <list> <long>";

pub(super) const MORE_HASHES: &str = "\
    HSCAN <hash> 0 COUNT 7|900 NOVALUES; HRANDFIELD <hash> 7|60|-60; HSET <hash> <element> <long>; DEL <hash>; \
    HGETDEL <hash> FIELDS 2 <element> <element>";

pub(super) const FIELD_EXPIRY: &str = "\
    HEXPIRE|HPEXPIRE|HEXPIREAT|HPEXPIREAT <hash> <time> FIELDS 2 <element> <element>; \
    HEXPIRE|HPEXPIRE <hash> <time> NX|XX|GT|LT FIELDS 1|1|1|0|2 <element>; HPEXPIRE <hash> 900|9000 FIELDS 60 <many>; \
    HTTL|HPTTL|HEXPIRETIME|HPEXPIRETIME|HPERSIST|HGETDEL <hash> FIELDS 2 <element> <element>; \
    HGETEX <hash> EX|PX|EXAT|PXAT <time> FIELDS 2 <element> <element>; HGETEX <hash> PERSIST FIELDS 1 <element>; \
    HSETEX <hash> EX|PX|EXAT|PXAT <time> FIELDS 1 <element> <element>; HSETEX <hash> PX 900|9000 FIELDS 30 <many>; \
    HSETEX <hash> NX|XX|FNX|FXX KEEPTTL FIELDS 1 <element> <long>; PEXPIRE <hash> 900|90000; \
    COPY <hash> <hash> REPLACE; RENAME <hash> <hash>; OBJECT ENCODING <hash>";

pub(super) const MORE_SORTED_SETS: &str = "\
    BZPOPMIN|BZPOPMAX <zset> <zset> <timeout>; BZMPOP <timeout> 1 <zset> MIN|MAX COUNT 1|2|40; \
    ZADD <zset> 0.12345678901234567890123456789 <long>; ZRANDMEMBER <zset>; ZRANDMEMBER <zset> 7|60|-60; \
    SADD <set> <element> <element>; ZRANGESTORE <zset> <zset> -inf <score> BYSCORE LIMIT 0 <int>";

pub(super) const GEO: &str = "\
    GEOADD <zset> <longitude> <latitude> <name> <longitude> <latitude> <element>; \
    GEOADD <zset> NX|XX|CH <longitude> <latitude> <name>|<element>; GEOPOS|GEOHASH <zset> <name> <element>; \
    GEODIST <zset> <name> <name>|<element> <unit>; GEODIST <zset> <name> <name>; \
    GEOSEARCH <zset> FROMMEMBER <name> BYRADIUS <radius> <unit> ASC|DESC WITHDIST|WITHCOORD|WITHHASH; \
    GEOSEARCH <zset> FROMLONLAT <longitude> <latitude> BYBOX <radius> <radius> <unit> COUNT <count> ANY|ASC WITHDIST; \
    GEOSEARCHSTORE {a}near <zset> FROMMEMBER <name> BYRADIUS <radius> <unit> STOREDIST|DESC; \
    GEORADIUS|GEORADIUS_RO <zset> <longitude> <latitude> <radius> <unit> WITHCOORD WITHDIST WITHHASH; \
    GEORADIUS <zset> <longitude> <latitude> <radius> <unit> STORE|STOREDIST {a}near; \
    GEORADIUSBYMEMBER|GEORADIUSBYMEMBER_RO <zset> <name> <radius> <unit> COUNT <count>; \
    ZRANGE {a}near 0 -1 WITHSCORES";

pub(super) const MORE_STREAMS: &str = "\
    XREAD STREAMS <stream> +; XREAD BLOCK 0|50 STREAMS <stream> $|+|<id>; XADD <stream> * job <long>; DEL <stream>; \
    XADD <stream> MINID ~ <id> LIMIT <int> * job <element>; XSETID <stream> 9-9 ENTRIESADDED <int> MAXDELETEDID <id>";

pub(super) const MORE_CONSUMER_GROUPS: &str = "\
    XADD <stream> 1-*|1-*|2-*|7-* job <element>|<long>; XADD <stream> 1-*|2-* job <element>; \
    XADD <stream> 1-*|2-* job <element>; XDEL <stream> <id>; XTRIM <stream> MAXLEN 2|60; DEL <stream>|{a}none|{a}none; \
    XREADGROUP GROUP <group> <name> COUNT 2 BLOCK 0 STREAMS <stream> >|>|+|$; XINFO STREAM <stream> FULL";

pub(super) const HYPERLOGLOG: &str = "\
    PFADD <counter> <element>; PFADD <counter> <many> <many> <many>; PFCOUNT <counter>; \
    PFCOUNT|PFMERGE <counter> <counter>; GET <counter>; SETRANGE {b}counter 0|4|16|900 <element>; DEL {b}counter";

pub(super) const SORT: &str = "\
    RPUSH <list> <int> <score>; RPUSH {a}queue <many>; SADD <set> 0|1|2|7 <int>; ZADD <zset> <score> <int>; \
    MSET {a}w0|{a}w1|{a}w2 <score> {a}w7 <element>; HSET {a}h0|{a}h1|{a}h7 f <element>; DEL <list>|<set>; \
    SORT|SORT_RO <list>|<set>|<zset>; SORT|SORT_RO <list>|<set>|<zset> LIMIT <int> <int> ASC|DESC ALPHA; \
    SORT|SORT_RO <list>|<set>|<zset> BY nosort|{a}w*|{a}h*->f GET #|{a}w*|{a}h*->f ALPHA|DESC; \
    SORT <list>|<set> BY nosort|{a}w* GET #|{a}w* ALPHA STORE {a}sorted";

pub(super) const DUMPS: &str = "\
    DUMP <key>|<string>; DUMP <key>; RESTORE|RESTORE-ASKING <key> 0|0|900|-1 <last> REPLACE; DEL <key>; \
    RESTORE <key> 0 <last>|<element>; RESTORE <key> <time> <last> REPLACE ABSTTL IDLETIME|FREQ <int>";

pub(super) const SCRIPTS: &str = "\
    EVAL|EVAL_RO <script> 1 <string> <element>; EVAL|EVAL_RO <script> 0|1|2|-1|x <string>; SCRIPT LOAD <script>; \
    EVALSHA|EVALSHA_RO <last>|<last>|00 1 <string> <element>; SCRIPT EXISTS <last> 00; \
    SCRIPT FLUSH SYNC|ASYNC|NOW|NOW|NOW";

pub(super) const FUNCTIONS: &str = "\
    FUNCTION LOAD <library>; FUNCTION LOAD REPLACE <library>; FUNCTION LOAD REPLACE|REPLACE|NOW <library>; \
    FCALL|FCALL_RO add|ADD|look|square|fail|none 1 <string> <int>; FCALL|FCALL_RO add|look|square 1 {a}count 7; \
    FCALL add|square 0|2|-1|x 7; FUNCTION LIST; FUNCTION LIST LIBRARYNAME s*|T*|x WITHCODE; FUNCTION STATS|DUMP; \
    FUNCTION RESTORE <last>|<last>|x FLUSH|APPEND|REPLACE|NOW; FUNCTION DELETE shop|twin|none|none; \
    FUNCTION FLUSH SYNC|NOW|NOW|NOW|NOW";

pub(super) const MORE_SETTINGS: &str = "\
    CONFIG SET maxmemory-policy allkeys-lru|allkeys-lfu|allkeys-random|volatile-lru|volatile-ttl|noeviction|x; \
    CONFIG SET confirm-pops arrival|next-command|x confirm-pops-timeout 0|30|86400|86401; \
    CONFIG SET master-role all|named|x disk-limit yes|no|x; CONFIG SET member-memory|save|appendonly 0|; \
    CONFIG SET proto-max-bulk-len|client-query-buffer-limit|reply-max-bytes 0|1|4mb|8mb|48mb|1gb|2gb|x; \
    CONFIG SET script-max-memory|command-max-memory 0|1|64mb|128mb|1gb|65gb|x; \
    CONFIG SET backlog-max-steps 0|6000000000|20000000000|20000000001; \
    CONFIG SET tracking-table-max-keys|latency-monitor-threshold|maxmemory-samples|lfu-decay-time <int>; \
    CONFIG SET maxmemory 0 maxmemory|nonsense 0; CONFIG GET *";

pub(super) const MORE_USERS: &str = "\
    ACL SETUSER <name> +@geo|-@scripting|+function|-fcall_ro|+hsetex|-msetex|%W~{a}*|+xdelex|+json.set|+@json; \
    ACL SETUSER <name> reset on nopass %R~{a}*|%W~{a}*|~{a}list|~* +@all|+@read +eval; \
    ACL SINCE 0";

pub(super) const PUBLISH: &str = "PUBLISH|SPUBLISH news|{a}news <element>|<long>";

/// The commands of level 3 that always fail when they are executed from a log.
pub(super) const WITHOUT_SUCCESS: &str = "SCRIPT KILL; FUNCTION KILL; OBJECT FREQ key";

/// Level 3 refuses these, also in a build whose later levels have them.
pub(super) const LATER: &str = "\
    XDELEX <stream> IDS 1 <id>; XACKDEL <stream> <group> IDS 1 <id>; XTRIM <stream> MAXLEN 7 KEEPREF|DELREF|ACKED; \
    XADD <stream> KEEPREF|DELREF|ACKED * job 1; XREADGROUP GROUP <group> <name> CLAIM 0 STREAMS <stream> >; \
    DIGEST <string>; DELEX <string> IFDEQ|IFDNE 00; SET <string> 1 IFDEQ|IFDNE 00; JSON.SET <key> $ {}; \
    JSON.GET|JSON.DEL <key>; BITOP DIFF|DIFF1|ANDOR|ONE <string> <string> <string>; BF.ADD <key> 1; \
    GEOSEARCH <zset> BYPOLYGON 3 13 38 15 37 14 39; PFDEBUG GETREG <counter>; OBJECT|XINFO|FUNCTION NONSENSE";
