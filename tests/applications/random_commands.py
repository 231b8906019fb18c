"""Random commands on all data types, drawn from a small grammar.

In a rule, a word in lower case names another rule or an entry of WORDS, and any other word stands for itself.
`( A | B )` is a choice, `[ A | B ]` a choice that may be left out, and `{ A }` stands for one to three of A.

The rules leave out what docs/reference/differences.md lists as different, and what Redis leaves to chance or to the clock.
"""

KEYS = {"list": ["l1", "l2"], "hash": ["h1", "h2"], "set": ["s1", "s2"], "zset": ["z1", "z2"], "stream": ["x1", "x2"]}
COLLECTIONS = [key for keys in KEYS.values() for key in keys]
TEXT_KEY = "text"
# All members of this sorted set have one score, so that their order is that of their bytes.
LEX_KEY = "lex"
COUNTER_KEYS = ["p1", "p2"]
STRING_KEYS = ["t1", "t2"]

NO_INTEGERS = ["", "x", "1.5", "+1", "01", " 1", "9223372036854775808"]
SHORT = ["a", "b", "c", "d", "1", "2", "3", "10", "-7"]
SCORES = ["0", "1", "1", "2", "3", "-1", "2.5", "0.25", "1e3", "inf", "-inf"]
LIBRARIES = [
    "#!lua name=a\nredis.register_function('a',function(k,v) return redis.call('append',k[1],v[1]) end)",
    "#!lua name=b\nredis.register_function('b', function(keys, args) return {keys, args} end)",
    "#!lua name=b\nredis.register_function('a', function() error('failed') end)",
    "#!lua name=b\nredis.register_function{function_name='b',callback=function() end,flags={'no-writes'}}",
]


def usually(common, rare, share=0.06):
    return lambda random: random.choice(rare if random.random() < share else common)


WORDS = {kind: usually(keys, COLLECTIONS + [TEXT_KEY]) for kind, keys in KEYS.items()} | {
    "key": usually(COLLECTIONS, [TEXT_KEY]),
    "own_hash": lambda random: random.choice(KEYS["hash"]),
    "lex": usually([LEX_KEY], [TEXT_KEY]),
    "counter": usually(COUNTER_KEYS, [TEXT_KEY, "l1"]),
    "string": usually(STRING_KEYS, ["l1", "missing"]),
    "offset": usually(range(40), NO_INTEGERS + [-1]),
    "position": usually(range(-12, 13), [130, -130]),
    "bit": usually([0, 1], [2, "x"]),
    "width": usually(["i5", "u5", "i8", "u8", "i16", "i64", "u63"], ["u64", "i0", "x"]),
    "lifetime": usually([10**8], [0, -1, "x", 2**63 - 1], 0.15),
    "element": usually(SHORT, ["", "007", "1.5", "é\r\n", "a\0", "y" * 70, "z" * 1500, "9223372036854775807"], 0.15),
    "index": usually(range(-6, 7), NO_INTEGERS + [130, -130, 2**31, 2**62, -2**62], 0.1),
    "count": usually(range(5), NO_INTEGERS + [-1, 200, 2**63 - 1], 0.1),
    "picks": usually(range(-4, 5), NO_INTEGERS + [200, -200]),
    "score": usually(SCORES, ["", "x", "nan", "+inf", " 1", "1e17", ".5"]),
    "fraction": usually(["1", "-2", "0.5", "1.25", "1e3"], ["", "x", "nan", "inf"]),
    "bound": usually(SCORES + ["(" + score for score in SCORES] + ["-inf", "+inf"] * 4, ["", "(", "x", "[1", "nan"]),
    "edge": usually(["-", "+"] * 6 + [mark + word for mark in "[(" for word in SHORT], ["", "a", "[", "(", "-a"]),
    "seconds": usually(["0.002"], ["-1", "x", "", "1e300"]),
    "millis": usually(["2"], ["-1", "x", "0.5"]),
    "pattern": usually(["*", "a*", "?", "[1-3]*", "[^a]"], ["", "[", "\\"]),
    "id": usually([f"{time}{sequence}" for time in range(9) for sequence in ("", "-1")],
                  ["x", "", "1-", "-1", "1-x", "-", "+", f"{2**64 - 1}-{2**64 - 1}", 2**64]),
    "new_id": usually([f"{time}-*" for time in range(9)], ["0-0", "5", "7-1", f"{2**64 - 1}-{2**64 - 1}", "x"], 0.3),
    "open_id": usually([f"({time}" for time in range(9)], ["(", "(-", "(0-0", f"({2**64 - 1}-{2**64 - 1}"]),
    "group": usually(["g1"], ["g2"], 0.2),
    "consumer": usually(["c1", "c2"], [""]),
    "idle": usually([0], [10**9, -1, "x"], 0.2),
    "stalled": usually([10**9], [-1, "x", 2**63 - 1]),
    "low_id": usually(range(1, 9), ["x", "-", "0", "3-1"], 0.03),
    "places": usually(["g1", "g1", "g2"], [TEXT_KEY, "missing"]),
    "longitude": usually([n / 97 for n in range(-900, 900)], [179.9, -179.9, 181, "x"]),
    "latitude": usually([n / 89 for n in range(3600, 5000)], [-3.3, 86, "nan"]),
    "distance": usually([0, 300, 700, 1500], [-1, "x"]),
    "unit": usually(["km", "KM", "mi", "m", "ft"], ["x"]),
    "moment": usually([4 * 10**9 + 100 * n for n in range(3)], [1, -1, "x", 2**46], 0.15),
    "moment_millis": usually([4 * 10**12 + 100_000 * n for n in range(3)], [1, -1, "x", 2**62], 0.15),
    "name": usually(["a", "b"], ["A", "c"]),
    "library": usually(LIBRARIES, ["", "#!lua\n", "#!js name=c\n", "#!lua name=c\nreturn", "#!lua name=c\nredis.call()"], 0.3),
    "by": usually(["w_*"], ["h*->a", "missing_*"], 0.3),
    "get": usually(["#", "w_*", "h*->a"], ["nothing", "h*->"]),
}

RULES = {
    "fields": "FIELDS ( 1 element | 2 element element | 3 element element element | count element )",
    "field_values": "FIELDS ( 1 element element | 2 element element element element | count element element )",
    "field_expiry": "( EXAT moment | PXAT moment_millis | ( EX | PX ) ( 0 | -1 ) )",
    "string_values": "( 1 string element | 2 string element string element | count string element )",
    "side": "( LEFT | RIGHT )",
    "lists": "( 1 list | 2 list list | count list )",
    "sets": "( 1 set | 2 set set | 3 set set set | count set )",
    "source": "( zset | zset | set )",
    "sources": "( 1 source | 2 source source | 3 source source source | count source )",
    "weighed": "( sources | 2 source source WEIGHTS score score ) [ AGGREGATE ( SUM | MIN | MAX ) ]",
    "zsets": "( 1 zset | 2 zset zset | count zset )",
    "limit": "[ LIMIT index index ]",
    "scan": "0 COUNT 10000 [ MATCH pattern ] [ [ NOVALUES ] ]",
    "trim": "( MAXLEN [ = ] count | MINID [ = ] id )",
    "first": "( - | - | id | open_id )",
    "last": "( + | + | id | open_id )",
    "area": "( FROMMEMBER element | FROMLONLAT longitude latitude ) ( BYRADIUS | BYBOX distance ) distance unit",
    "nearest": "[ ASC | DESC ] [ COUNT count [ ANY ] ]",
    "details": "nearest [ WITHDIST ] [ WITHHASH ] [ WITHCOORD ]",
    "unread": "( > | > | > | id )",
    "dated": "( 1 TIME 40 | 2 TIME 20 | 3 TIME 50 | 4 TIME 10 | 5 TIME 30 )",
    "policy": "( KEEPREF | DELREF | DELREF | ACKED | ACKED | ACKED )",
    "ids": "IDS ( 1 low_id | 1 low_id | 2 low_id low_id | 3 low_id low_id low_id | count low_id )",
    "deletion": "( [ policy ] ids | policy ids | policy ids | ids policy | policy ids [ policy | ids ] )",
    "policy_trim": "( trim policy | trim policy | policy trim | policy [ trim policy ] )",
}

FAMILIES = {
    "strings": """
        SET string element [ NX | XX ] [ GET ] [ EX lifetime | PX lifetime | KEEPTTL ]
        ( SETNX | GETSET | APPEND ) string element
        ( SETEX | PSETEX ) string lifetime element
        ( GET | GETDEL | STRLEN | TTL ) string
        GETEX string [ EX lifetime | PERSIST ]
        ( ( MSET | MSETNX ) { string element } | MGET { string } )
        ( ( INCR | DECR ) string | ( INCRBY | DECRBY ) string index | INCRBYFLOAT string fraction )
        ( GETRANGE string index index | SETRANGE string offset element )
        LCS string string [ LEN | IDX [ MINMATCHLEN position ] [ WITHMATCHLEN ] ]""",
    "bits": """
        ( SETBIT string offset bit | GETBIT string offset )
        BITCOUNT string [ position position [ BYTE | BIT ] ]
        BITPOS string bit [ position [ position [ BYTE | BIT ] ] ]
        BITOP ( AND | OR | XOR | NOT ) string { string }
        BITFIELD string { GET width offset | [ OVERFLOW ( WRAP | SAT | FAIL ) ] ( SET | INCRBY ) width offset index }
        BITFIELD_RO string { GET width offset }""",
    "lists": """
        ( LPUSH | RPUSH | RPUSH | LPUSHX | RPUSHX ) list { element }
        ( LPOP | RPOP ) list [ count ]
        ( LLEN list | LINDEX list index | LRANGE list index index )
        ( LSET | LREM ) list index element
        LTRIM list index index
        LINSERT list ( BEFORE | AFTER ) element element
        LPOS list element [ RANK index ] [ COUNT count ] [ MAXLEN count ]
        ( LMOVE list list side side | RPOPLPUSH list list )
        LMPOP lists side [ COUNT count ]""",
    "hashes": """
        ( HSET | HSET | HMSET ) hash { element element }
        HSETNX hash element element
        ( HGET | HEXISTS | HSTRLEN ) hash element
        ( HMGET | HDEL ) hash { element }
        ( HLEN | HKEYS | HVALS | HGETALL ) hash
        ( HINCRBY hash element index | HINCRBYFLOAT hash element fraction )
        ( HRANDFIELD hash [ picks [ WITHVALUES ] ] | HSCAN hash scan )""",
    "fields": """
        ( HEXPIREAT hash moment | HEXPIREAT hash moment | ( HEXPIRE | HPEXPIRE | HPEXPIREAT ) hash ( 0 | -1 ) ) [ NX | XX | GT | LT ] fields
        ( HEXPIRETIME | HPERSIST ) hash fields
        ( HSET hash { element element } | HINCRBY hash element index | HDEL hash element | HLEN hash )""",
    "functions": """
        FUNCTION LOAD [ REPLACE ] library
        FUNCTION ( DELETE name | STATS | LIST LIBRARYNAME name [ WITHCODE ] )
        ( FCALL | FCALL | FCALL_RO ) name ( 1 string element | count )""",
    "sets": """
        ( SADD | SADD | SREM | SMISMEMBER ) set { element }
        ( SISMEMBER set element | SCARD set | SMEMBERS set | SSCAN set scan )
        SMOVE set set element
        ( SINTER | SUNION | SDIFF ) { set }
        ( SINTERSTORE | SUNIONSTORE | SDIFFSTORE ) set { set }
        SINTERCARD sets [ LIMIT count ]
        ( SRANDMEMBER set [ picks ] | SPOP set ( 0 | -1 | 100000 ) )""",
    "zsets": """
        ZADD zset { score element }
        ZADD zset [ NX | XX ] [ GT | LT ] [ CH ] [ INCR ] { score element }
        ( ZINCRBY zset score element | ZSCORE zset element | ZCARD zset )
        ( ZREM | ZMSCORE ) zset { element }
        ( ZRANK | ZREVRANK ) zset element [ WITHSCORE ]
        ( ZCOUNT zset bound bound | ZREMRANGEBYSCORE zset bound bound | ZREMRANGEBYRANK zset index index )
        ( ZRANGE zset index index [ REV ] | ZREVRANGE zset index index ) [ WITHSCORES ]
        ( ZRANGE zset bound bound BYSCORE [ REV ] | ( ZRANGEBYSCORE | ZREVRANGEBYSCORE ) zset bound bound ) limit [ WITHSCORES ]
        ZRANGESTORE zset ( zset index index | zset bound bound BYSCORE limit | lex edge edge BYLEX limit ) [ REV ]
        ( ZADD lex { 0 element } | ZLEXCOUNT lex edge edge | ZREMRANGEBYLEX lex edge edge )
        ( ZRANGE lex edge edge BYLEX [ REV ] | ( ZRANGEBYLEX | ZREVRANGEBYLEX ) lex edge edge ) limit
        ( ( ZPOPMIN | ZPOPMAX ) zset [ count ] | ZMPOP zsets ( MIN | MAX ) [ COUNT count ] )
        ( ( ZUNION | ZINTER ) weighed | ZDIFF sources ) [ WITHSCORES ]
        ( ( ZUNIONSTORE | ZINTERSTORE ) zset weighed | ZDIFFSTORE zset sources | ZINTERCARD sources [ LIMIT count ] )
        ( ZRANDMEMBER zset [ picks [ WITHSCORES ] ] | ZSCAN zset scan )""",
    "streams": """
        XADD stream [ NOMKSTREAM ] [ trim ] new_id { element element }
        ( XLEN stream | XTRIM stream trim | XDEL stream { id } )
        ( XRANGE stream first last | XREVRANGE stream last first ) [ COUNT count ]
        XREAD [ COUNT count ] STREAMS ( stream ( id | $ | + ) | stream stream id id )
        XSETID stream id [ ENTRIESADDED count ] [ MAXDELETEDID id ]
        XINFO STREAM stream [ FULL [ COUNT count ] ]""",
    "groups": """
        XADD stream new_id element element
        ( XDEL stream id | XTRIM stream trim )
        XGROUP ( CREATE stream group ( 0 | id | $ ) [ MKSTREAM ] | SETID stream group ( id | $ ) ) [ ENTRIESREAD index ]
        XGROUP ( DESTROY stream group | ( CREATECONSUMER | DELCONSUMER ) stream group consumer )
        XREADGROUP GROUP group consumer [ COUNT count ] STREAMS stream unread
        XREADGROUP GROUP group consumer [ COUNT count ] [ NOACK ] STREAMS ( stream unread | stream stream unread unread )
        XACK stream group { id }
        XPENDING stream group [ [ IDLE idle ] first last count [ consumer ] ]
        XCLAIM stream group consumer idle { id } [ RETRYCOUNT count ] [ FORCE ] [ JUSTID ] [ LASTID id ]
        XAUTOCLAIM stream group consumer idle first [ COUNT count ] [ JUSTID ]
        XINFO ( GROUPS stream | CONSUMERS stream group | STREAM stream FULL )""",
    "blocking": """
        ( RPUSH list { element } | ZADD zset { score element } | XADD stream new_id element element )
        ( ( BLPOP | BRPOP ) { list } seconds | BLMPOP seconds lists side [ COUNT count ] )
        ( BLMOVE list list side side | BRPOPLPUSH list list ) seconds
        ( ( BZPOPMIN | BZPOPMAX ) { zset } seconds | BZMPOP seconds zsets ( MIN | MAX ) [ COUNT count ] )
        XREAD [ COUNT count ] BLOCK millis STREAMS stream ( id | $ )
        XREADGROUP GROUP group consumer [ COUNT count ] BLOCK millis STREAMS stream unread""",
    "geo": """
        GEOADD places { { longitude latitude element } }
        GEOADD places [ NX | XX ] [ CH ] { longitude latitude element }
        ( ( GEOPOS | GEOHASH ) places [ { element } ] | GEODIST places element element [ unit ] )
        GEOSEARCH places area details
        ( ( GEORADIUS | GEORADIUS_RO ) places longitude latitude | ( GEORADIUSBYMEMBER | GEORADIUSBYMEMBER_RO ) places element ) distance unit details
        ( GEOSEARCHSTORE zset places area nearest | GEORADIUS places longitude latitude distance unit nearest [ WITHHASH ] STORE zset )""",
    "sort": """
        ( RPUSH list { index } | SADD set { index } | HSET hash element element )
        ( SORT | SORT_RO ) key [ BY by | ALPHA ] limit [ { GET get } ] [ ASC | DESC ]
        SORT key [ BY by | ALPHA ] limit [ { GET get } ] [ DESC ] STORE list
        SORT lex BY NOSORT limit [ DESC ]""",
    "hyperloglog": """
        PFADD counter [ { element } ]
        ( PFCOUNT { counter } | PFMERGE { counter } )""",
    "keys": """
        ( DEL | EXISTS | TYPE | PERSIST ) key
        ( RENAME key key | RENAMENX key key | COPY key key [ REPLACE ] )
        EXPIRE key ( 100000 | 100000 | -1 )""",
}

# Redis 7.4 lacks these commands, so its recording does not have them. Each family is named for the command that the peer must have.
# HGETEX and HGETDEL get bad arguments or a key of another type, but not both: Redis names the other mistake first.
LATER_FAMILIES = {
    "hgetex": """
        HGETEX own_hash [ field_expiry | field_expiry | PERSIST ] fields
        HGETEX hash [ PERSIST ] FIELDS 1 element
        ( HEXPIRETIME hash fields | HTTL hash fields | HSET hash { element element } )""",
    "hsetex": """
        HSETEX hash [ FNX | FXX ] [ field_expiry | field_expiry | KEEPTTL ] field_values
        ( HEXPIRETIME hash fields | HPTTL hash fields | HGETALL hash )""",
    "hgetdel": """
        HGETDEL ( own_hash fields | hash FIELDS 1 element )
        ( HSET hash { element element } | HSETEX hash EXAT moment field_values | HEXPIRETIME hash fields | EXISTS hash )""",
    "msetex": """
        MSETEX string_values [ NX | XX ] [ ( EX | PX ) lifetime | EXAT moment | PXAT moment_millis | KEEPTTL ]
        ( GET | TTL | DEL ) string""",
    # CLAIM needs Redis 8.4. It only finds the entries that XCLAIM has dated back, so its replies do not depend on the clock.
    # Each id has its own date, because Redis does not specify the order of entries with the same delivery time.
    "xackdel": """
        XADD stream [ NOMKSTREAM ] [ policy_trim ] new_id element element
        XTRIM stream policy_trim
        XDELEX stream deletion
        XACKDEL stream group deletion
        ( XACK stream group { low_id } | XGROUP CREATE stream group ( 0 | low_id ) )
        XCLAIM stream group consumer 0 dated FORCE JUSTID
        XCLAIM stream group consumer 0 dated JUSTID
        XCLAIM stream group consumer 0 dated FORCE
        XREADGROUP GROUP group consumer CLAIM stalled [ COUNT count ] STREAMS stream >
        XREADGROUP GROUP group consumer [ COUNT count ] CLAIM stalled [ [ NOACK ] ] STREAMS ( stream unread | stream stream > > )
        ( XPENDING stream group - + 9 | XRANGE stream - + | XREAD CLAIM stalled STREAMS stream 0 | XPENDING stream group )""",
}
ALL_FAMILIES = FAMILIES | LATER_FAMILIES


def parse(words):
    """Consumes `words` up to a closing bracket. Returns the alternatives, each a list of words and (bracket, alternatives)."""
    alternatives = [[]]
    for word in words:
        if word in (")", "]", "}"):
            break
        if word == "|":
            alternatives.append([])
        else:
            alternatives[-1].append((word, parse(words)) if word in ("(", "[", "{") else word)
    return alternatives


PARSED_RULES = {name: parse(iter(rule.split())) for name, rule in RULES.items()}
PARSED_FAMILIES = {name: parse(iter(" | ".join(text.strip().splitlines()).split())) for name, text in ALL_FAMILIES.items()}
REPEATS = {"(": (1, 1), "[": (0, 1), "{": (1, 3)}


def expand(alternatives, random):
    for item in random.choice(alternatives):
        if isinstance(item, tuple):
            for _ in range(random.randint(*REPEATS[item[0]])):
                yield from expand(item[1], random)
        elif item in PARSED_RULES:
            yield from expand(PARSED_RULES[item], random)
        else:
            yield str(WORDS[item](random)) if item.islower() else item


def command(family, random):
    """A command of `family`. A few have a word too many."""
    words = list(expand(PARSED_FAMILIES[family], random))
    return words + ["EXTRA"] if random.random() < 0.02 and words[0] not in ("SPOP", "BITCOUNT", "BITPOS", "HGETEX", "HGETDEL") else words


def first_commands(random, further_counts):
    """Commands that fill some of the keys. Each collection gets a few short elements, and one of `further_counts` more."""
    def elements():
        return random.sample(SHORT, random.randint(1, 6)) + [str(100 + n) for n in range(random.choice(further_counts))]

    commands = [["SET", TEXT_KEY, "a"], ["MSET", *(word for name in SHORT for word in (f"w_{name}", str(random.randint(0, 5))))]]
    commands += [["SET", key, random.choice(SHORT)] for key in STRING_KEYS]
    commands += [["RPUSH", key, *elements()] for key in KEYS["list"]]
    commands += [["SADD", key, *elements()] for key in KEYS["set"]]
    commands += [["HSET", key, *(word for field in elements() for word in (field, random.choice(SHORT)))] for key in KEYS["hash"]]
    commands += [["ZADD", key, *(word for member in elements() for word in (random.choice(SCORES), member))] for key in KEYS["zset"]]
    commands += [["ZADD", LEX_KEY, *(word for member in elements() for word in ("0", member))]]
    commands += [["PFADD", key, *elements()] for key in COUNTER_KEYS]
    for key in KEYS["stream"]:
        commands += [["XADD", key, str(time), "a", WORDS["element"](random)] for time in range(1, 6)]
        commands += [["XGROUP", "CREATE", key, "g1", "0"], ["XREADGROUP", "GROUP", "g1", "c1", "COUNT", "2", "STREAMS", key, ">"]]
    return [words for words in commands if random.random() < 0.75]
