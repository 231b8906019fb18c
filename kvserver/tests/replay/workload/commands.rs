//! The commands and scripts of the seeded logs.
//!
//! In a template, `<name>` is a placeholder and `a|b` is a choice. The templates here are those of level 2, and
//! a later level adds its own.

use oarlock_kvserver::Bytes;
use oarlock_sync::random::SplitMix64;

pub(crate) const LISTS: &str = "\
    LPUSH|RPUSH <list> <element> <element>; LPUSH|RPUSH <list> <many> <many>; LPUSHX|RPUSHX <list> <element>; \
    LPOP|RPOP <list>; LPOP|RPOP <list> <int>; LLEN <list>; LINDEX <list> <int>; \
    LRANGE <list> <int> <int>; LPOS <list> <element> RANK <int> COUNT <int> MAXLEN <int>; \
    LPOS <list> <element>; LSET <list> <int> <element>; LINSERT <list> BEFORE|AFTER <element> <element>; \
    LREM <list> <int> <element>; LTRIM <list> 0|1|7|<int> -1|-4|900; RPOPLPUSH <list> <list>; \
    LMOVE <list> <list> LEFT|RIGHT LEFT|RIGHT; LMPOP 2 <list> <list> LEFT|RIGHT COUNT <int>";

pub(crate) const BLOCKING: &str = "\
    BLPOP|BRPOP <list> <list> <timeout>; BLMPOP <timeout> 1 <list> LEFT|RIGHT COUNT 1|2|40; \
    BLMOVE <list> <list> LEFT|RIGHT LEFT|RIGHT <timeout>; BRPOPLPUSH <list> <list> <timeout>; \
    BZPOPMIN|BZPOPMAX <zset> <zset> <timeout>; BZMPOP <timeout> 1 <zset> MIN|MAX COUNT 1|2|40; \
    XREAD BLOCK 0|50 STREAMS <stream> $|<id>; \
    XREADGROUP GROUP <group> <name> COUNT 2 BLOCK 0 STREAMS <stream> >";

pub(crate) const HASHES: &str = "\
    HSET|HMSET <hash> <element> <element>; HSET <hash> <many>; HSETNX <hash> <element> <element>; \
    HGET|HEXISTS|HSTRLEN <hash> <element>; HMGET|HDEL <hash> <element> <element>; HDEL <hash> <many>; \
    HLEN|HKEYS|HVALS|HGETALL <hash>; HINCRBY <hash> <element> <int>; \
    HINCRBYFLOAT <hash> <element> <score>; HRANDFIELD <hash>; HRANDFIELD <hash> <count> WITHVALUES; \
    HSCAN <hash> 0|<int> MATCH *|*1* COUNT <int>";

pub(crate) const SETS: &str = "\
    SADD <set> <element> <element>; SADD <set> <int> <int>; SADD|SADD|SREM <set> <many>; \
    SREM|SMISMEMBER <set> <element> <element>; SISMEMBER <set> <element>; SCARD|SMEMBERS <set>; \
    SPOP|SRANDMEMBER <set>; SPOP|SRANDMEMBER <set> <count>; SMOVE <set> <set> <element>; \
    SINTER|SUNION|SDIFF <set> <set>; SINTERSTORE|SUNIONSTORE|SDIFFSTORE <set> <set> <set>; \
    SINTERCARD 2 <set> <set> LIMIT <int>; SSCAN <set> 0|<int> MATCH *|*1* COUNT <int>";

pub(crate) const SORTED_SETS: &str = "\
    ZADD <zset> <score> <element> <score> <element>; ZADD <zset> <scored>; ZADD <zset> <scored>; \
    ZADD <zset> NX|XX|GT|LT CH|INCR <score> <element>; ZINCRBY <zset> <score> <element>; ZCARD <zset>; \
    ZREM|ZMSCORE <zset> <element> <element>; ZSCORE|ZRANK|ZREVRANK <zset> <element>; \
    ZRANK|ZREVRANK <zset> <element> WITHSCORE; ZCOUNT|ZREMRANGEBYSCORE <zset> <score> <score>; \
    ZLEXCOUNT|ZRANGEBYLEX|ZREVRANGEBYLEX|ZREMRANGEBYLEX <zset> <bound> <bound>; \
    ZRANGEBYLEX <zset> - <bound> LIMIT 0|1 7; ZREVRANGEBYLEX <zset> + <bound> LIMIT 0|1 7; \
    ZRANGE|ZREVRANGE <zset> <int> <int> WITHSCORES; ZREMRANGEBYRANK <zset> <int> <int>; \
    ZRANGE <zset> <score> <score> BYSCORE REV|WITHSCORES LIMIT <int> <int>; \
    ZRANGEBYSCORE|ZREVRANGEBYSCORE <zset> <score> <score> LIMIT 0|1 <int>; \
    ZRANGESTORE <zset> <zset> <int> <int>; ZPOPMIN|ZPOPMAX <zset>; ZPOPMIN|ZPOPMAX <zset> <int>; \
    ZMPOP 2 <zset> <zset> MIN|MAX COUNT <int>; ZRANDMEMBER <zset> <count> WITHSCORES; \
    ZUNION|ZINTER 2 <zset> <zset>|<set> WEIGHTS <score> 2 AGGREGATE SUM|MIN|MAX WITHSCORES; \
    ZUNIONSTORE|ZINTERSTORE|ZDIFFSTORE <zset> 2 <zset> <zset>|<set>; ZDIFF|ZINTERCARD 2 <zset> <zset>; \
    ZSCAN <zset> 0|<int> MATCH *|*1* COUNT <int>";

pub(crate) const STREAMS: &str = "\
    XADD <stream> *|*|<id> job <element>; XADD <stream> * <many>; XLEN <stream>; \
    XADD <stream> NOMKSTREAM MAXLEN ~|= 7|60 * job <element>; XDEL <stream> <id> <id>; \
    XADD <stream> 1-*|2-*|7-* job <element>; XTRIM <stream> MAXLEN ~|= 7|60|<int>; \
    XTRIM <stream> MINID <id>; XSETID <stream> <id>|2000000900000-0; \
    XRANGE <stream> -|<id> +|<id> COUNT <int>; XREVRANGE <stream> +|<id> -|<id> COUNT 2; \
    XREAD COUNT 2 STREAMS <stream> <stream> <id> <id>; XINFO STREAM <stream>; \
    XINFO STREAM <stream> FULL COUNT 0|2";

pub(crate) const CONSUMER_GROUPS: &str = "\
    XGROUP CREATE <stream> <group> 0|$ MKSTREAM; XGROUP SETID <stream> <group> 0|$|<id> ENTRIESREAD <int>; \
    XGROUP DESTROY <stream> <group>|none|none; XGROUP CREATECONSUMER|DELCONSUMER <stream> <group> <name>; \
    XREADGROUP GROUP <group> <name> COUNT 1|2|60 STREAMS <stream> >|>|0; \
    XREADGROUP GROUP <group> <name> NOACK STREAMS <stream> >; XACK <stream> <group> <id> <id> <id>; \
    XPENDING <stream> <group>; XPENDING <stream> <group> IDLE 0|900 - + 7 <name>; \
    XCLAIM <stream> <group> <name> 0|900 <id> <id> JUSTID|FORCE; \
    XCLAIM <stream> <group> <name> 0 <id> IDLE|TIME|RETRYCOUNT <int>; \
    XAUTOCLAIM <stream> <group> <name> 0|900 0|<id> COUNT 1|7; XINFO GROUPS <stream>; \
    XINFO CONSUMERS <stream> <group>";

pub(crate) const KEYS: &str = "\
    PEXPIRE <key> 60|900|90000; PTTL|PERSIST|TYPE|EXISTS|GET|DUMP <key>; DEL|UNLINK <key>; \
    RENAME|RENAMENX <list> <list>|<key>; COPY <key> <key> REPLACE; MOVE <key> 1; \
    OBJECT ENCODING <key>; MEMORY USAGE <key>; SCAN 0 TYPE list|hash|set|zset|stream|string; \
    SORT|SORT_RO <list>|<set>|<zset> LIMIT <int> <int> ASC|DESC ALPHA; \
    SORT <set> BY nosort|{a}*|w* GET #|{a}hash->*|{a}* STORE <list>; \
    PFADD <counter> <element>|<many>; PFCOUNT|PFMERGE <counter> <counter>; \
    PUBLISH|SPUBLISH news|{a}news <element>; CLUSTER COUNTKEYSINSLOT 15495|3300|-1; \
    CLUSTER GETKEYSINSLOT 15495|3300 <int>";

pub(crate) const SETTINGS: &str = "\
    CONFIG SET maxmemory 0|0|0|0|0|0|0|0|2kb|x; CONFIG SET maxmemory 0 maxmemory-policy noeviction; \
    CONFIG SET redeliver-pops blocking|all|all|none|x; CONFIG SET notify-keyspace-events KEA|Kl|?|; \
    CONFIG SET script-max-steps 1000000|30000000|7; CONFIG SET cluster-enabled yes|no; \
    CONFIG SET slowlog-log-slower-than|slowlog-max-len|databases|hash-max-listpack-entries <int>; \
    CONFIG GET *|maxmemory*|redeliver-pops";

pub(crate) const USERS: &str = "\
    ACL SETUSER <name> on|off <rule> <rule>; ACL SETUSER <name> reset on nopass ~* &* +@all <rule>; \
    ACL SETUSER default on|off; ACL DELUSER <name>|default; ACL SINCE 0|<int>";

/// Level 2 refuses these, also in a build whose later levels have them.
const LATER: &str = "\
    GEOADD <zset> 13.36 38.11 <element>; GEOPOS|GEOHASH <zset> <element>; \
    HEXPIRE|HPEXPIRE <hash> 60 FIELDS 1 <element>; HGETDEL|HGETEX|HTTL|HPERSIST <hash> FIELDS 1 <element>; \
    HSETEX <hash> EX 60 FIELDS 1 <element> <element>; XDELEX <stream> IDS 1 <id>; \
    XACKDEL <stream> <group> IDS 1 <id>; XTRIM <stream> MAXLEN 7 DELREF; FCALL|FCALL_RO f 0; \
    FUNCTION LIST|FLUSH; JSON.SET <key> $ {}; BITOP DIFF|ONE <counter> <counter> <counter>";

/// The commands of one log.
#[derive(Clone, Copy)]
pub(crate) struct Vocabulary {
    /// Lists of templates. Each of their commands is meant to succeed at times.
    pub(crate) known: &'static [&'static str],
    /// The templates of commands that the log's level refuses.
    pub(crate) refused: &'static str,
}

pub(crate) const LEVEL_TWO_VOCABULARY: Vocabulary = Vocabulary {
    known: &[
        LISTS,
        BLOCKING,
        HASHES,
        SETS,
        SORTED_SETS,
        STREAMS,
        CONSUMER_GROUPS,
        KEYS,
        SETTINGS,
        USERS,
    ],
    refused: LATER,
};

/// The keys of each type. Those with the tag `a` are in slot 15495, and the others in slot 3300.
pub(crate) const KEYS_OF_TYPES: [&str; 6] = [
    "{a}list|{a}list|{a}queue|{b}list",
    "{a}hash|{a}hash|{b}hash",
    "{a}set|{a}set|{a}tags|{b}set",
    "{a}zset|{a}zset|{a}ranks|{b}zset",
    "{a}stream|{a}stream|{b}stream",
    "{a}counter|{a}visits|{b}counter",
];

/// The placeholders for the keys in [`KEYS_OF_TYPES`].
const TYPES: [&str; 6] = ["<list>", "<hash>", "<set>", "<zset>", "<stream>", "<counter>"];

const RULES: &str = "+@all|-@write|+@list|-@hash|-lpop|+xgroup|-@dangerous|~{a}*|%R~{b}*|resetkeys|&news|\
    resetchannels|(~{b}* +@read)|clearselectors|nopass|+geoadd|+hexpire|+fcall|nonsense|\
    #2bb80d537b1da3e38bd30361aa855686bde0eacd7162fef6a25fe97bf527a25b";

/// A script that runs the command in its arguments. In a script, `os.clock` counts work steps instead of time, so the
/// reply also shows the command's cost.
pub(crate) const CALLER: &str = "redis.setresp(2 + #ARGV % 2) local reply = redis.pcall(unpack(ARGV)) \
    return {string.format('%.9f', os.clock()), tostring(pcall(redis.acl_check_cmd, unpack(ARGV))), reply}";

/// A script that writes to a list, and then logs as many lines as its argument says. Each line costs 2000 work steps
/// but takes little real time. If the script is postponed or exceeds its limit, the write is rolled back.
pub(crate) const WORKER: &str = "redis.pcall('rpush', KEYS[1], 'work') \
    for _ = 1, ARGV[1] + 0 do redis.log(redis.LOG_DEBUG, '') end return 'done'";

/// Copies a key by way of Redis's format.
pub(crate) const RESTORER: &str =
    "return redis.call('restore', KEYS[2], 0, redis.call('dump', KEYS[1]), 'replace')";

/// A script that adds enough entries to a stream that it is stored in several chunks. It then reads them in a consumer
/// group, so that they become pending.
pub(crate) const PRODUCER: &str = "for n = 1, 60 do redis.call('xadd', KEYS[1], '*', 'n', \
    string.rep(n, 50)) end return #redis.pcall('xreadgroup', 'group', 'g1', 'ann', 'streams', KEYS[1], '>')";

/// A script that recreates a stream with fixed entry ids, which the command templates refer to. It reads most of the
/// entries in a consumer group, so that they become pending.
pub(crate) const NUMBERER: &str = "redis.call('del', KEYS[1]) \
    for _, id in ipairs{'1-0', '1-1', '1-2', '2-0', '2-1', '7-0'} do redis.call('xadd', KEYS[1], id, 'f', id) end \
    redis.call('xgroup', 'create', KEYS[1], 'g1', 0) \
    return redis.call('xreadgroup', 'group', 'g1', 'bo', 'count', 5, 'streams', KEYS[1], '>')";

/// A script that uses the Lua libraries and the number conversions, whose behaviour is fixed for each feature level.
pub(crate) const LIBRARIES: &str = "local n = tonumber(ARGV[1]) or 0.1 \
    return {cjson.new().encode({n, {a = ARGV[1]}}), cmsgpack.pack(n, {ARGV[1]}), bit.tohex(7), \
    struct.pack('>d', n), tostring(n / 3), redis.sha1hex(ARGV[1]), math.random(1e9), \
    redis.pcall('hset', KEYS[1], 'number', n * 1e3), (ARGV[1]:gsub('%d', '<%0>'))}";

/// Scripts with each flag and each kind of reply, and scripts that fail in each phase.
const SCRIPTS: &str = "return {KEYS[1], ARGV[1], true, false, 1.5, {double = 0.5}, {map = {a = 1}}}|\
    return redis.call('incr', KEYS[1])|return redis.call('get', KEYS[1])|return (|error('no')|\
    return redis.error_reply('MY own')|return redis.status_reply('fine')|x = 1|return redis.call('nonsense')|\
    return redis.call('object', 'nonsense')|return {redis.REDIS_VERSION, redis.REDIS_VERSION_NUM, math.random(99)}|\
    return {redis.call('ping'), redis.call('echo', 1e15), redis.call('select', 1), redis.call('time')}|\
    return {redis.pcall('wait', 1, 0), redis.pcall('waitaof', 0, 0, 0), redis.pcall('eval', 'return 1', 0)}|\
    return redis.call('mset', KEYS[1], 1, '{a}note', string.rep('x', 900))|\
    return redis.call('mset', 1, 1, 2, 2, 3, 3, 4, 4, 5, 5, 6, 6)|\
    #!lua\nreturn redis.call('set', KEYS[1], 2)|#!lua flags=no-writes\nreturn redis.call('del', KEYS[1])|\
    #!lua flags=allow-oom,no-cluster\nreturn 2 ^ 0.5 .. ''|#!lua flags=nonsense\nreturn 1|#!js\nreturn 1";

/// Sources for `FUNCTION LOAD`: two versions of one library, a second library, a library that reuses an existing
/// function name, and several that fail to load.
const FUNCTION_LIBRARIES: &str = "\
    #!lua name=shop\nredis.register_function('add', function(keys, args) \
    return redis.call('incrby', keys[1], args[1]) end) redis.register_function{function_name = 'look', \
    flags = {'no-writes'}, description = 'Reads', callback = function(keys) return redis.call('get', keys[1]) end}|\
    #!lua name=shop\nlocal calls = 0 redis.register_function('add', function() calls = calls + 1 \
    return {calls, math.random(99), tostring(os.clock())} end)|\
    #!lua name=tools\nlocal squares = {} for n = 1, 300 do squares[n] = n * n end \
    redis.register_function{function_name = 'square', flags = {'no-writes', 'allow-stale'}, \
    callback = function(_, args) return squares[args[1] + 0] end} \
    redis.register_function('fail', function() error('no') end)|\
    #!lua name=twin\nredis.register_function('ADD', function() return 1 end)|\
    #!lua name=empty\nreturn 1|#!lua name=early\nredis.call('ping')|#!lua name=cut\nreturn (|#!lua\nreturn 1|return 1";

/// A command of any kind. One in ten has too few arguments, or one too many.
pub(crate) fn any_command(random: &mut SplitMix64, vocabulary: Vocabulary) -> Vec<Bytes> {
    let templates = match random.below(40) {
        0 => vocabulary.refused,
        _ => random.pick(vocabulary.known),
    };
    let mut words = command_of(random, templates);
    match random.below(20) {
        0 => words.truncate(1 + random.below(words.len() as u64) as usize),
        1 => words.extend(fill(random, "<element>")),
        _ => {}
    }
    words
}

/// A command that waits if it finds nothing.
pub(crate) fn blocking_command(random: &mut SplitMix64) -> Vec<Bytes> {
    command_of(random, BLOCKING)
}

fn command_of(random: &mut SplitMix64, templates: &str) -> Vec<Bytes> {
    let template = random.pick(&templates.split("; ").collect::<Vec<_>>());
    fill(random, template)
}

/// The words for `template`.
pub(crate) fn fill(random: &mut SplitMix64, template: &str) -> Vec<Bytes> {
    /// `<many>` stands for so many elements, which together need more than one chunk.
    const MANY: usize = 60;

    let mut words = Vec::new();
    for choices in template.split(' ') {
        match choose(random, choices) {
            "<many>" => words.extend((0..MANY).map(|_| one_of_many(random))),
            "<long>" => words.push(long_value(random)),
            "<scored>" => {
                for _ in 0..MANY {
                    words.push(random.below(50).to_string().as_str().into());
                    words.push(one_of_many(random));
                }
            }
            word => words.push(word_for(random, word).into()),
        }
    }
    words
}

fn word_for<'a>(random: &mut SplitMix64, word: &'a str) -> &'a str {
    let choices = match word {
        "<key>" => random.pick(&KEYS_OF_TYPES),
        "<element>" => "|0|7|-3|1.5|a|b|c|9223372036854775807|a-text-of-more-than-22-bytes",
        "<int>" => "0|0|1|1|2|2|-1|-1|-4|7|60|900|x|9223372036854775807|-9223372036854775808",
        "<count>" => "0|1|2|-1|-4|7|x",
        "<score>" => "0|1|-3|7|1.5|0.1|1e3|(1|(7|-inf|+inf|nan|1e-300|9007199254740993",
        "<bound>" => "-|+|[a|(a|[c|(7|a",
        "<timeout>" => "0|0|0.5|1|-1",
        "<id>" => "0|1-0|1-1|1-2|2-0|2-1|7-0|7-1|(1-0|x",
        "<group>" => "g1|g1|g2",
        "<name>" => "ann|bo|cy",
        "<rule>" => RULES,
        "<string>" => "{a}text|{a}text|{a}note|{a}note|{b}text|{a}list",
        "<time>" => "0|1|3|60|900|90000|-1|x|2000000030|2000000030000|9223372036854775807",
        "<longitude>" => "13.361389|15.087269|13.4|14|-0.1|179.99|-180|181",
        "<latitude>" => "38.115556|37.502669|38|37.9|51.5|-85.05|85.05|86",
        "<radius>" => "0|1|90|200|200.5|20000|-1",
        "<unit>" => "m|km|km|KM|mi|ft|yd",
        "<script>" => SCRIPTS,
        "<library>" => FUNCTION_LIBRARIES,
        _ => match TYPES.iter().position(|name| *name == word) {
            Some(_) if random.chance(1, 30) => random.pick(&KEYS_OF_TYPES),
            Some(position) => KEYS_OF_TYPES[position],
            None => word,
        },
    };
    choose(random, choices)
}

/// A value that is long enough for its per-byte cost to affect the cost of a command.
fn long_value(random: &mut SplitMix64) -> Bytes {
    let part = random.below(1 << 20).to_string();
    part.repeat(random.below(300) as usize).as_str().into()
}

/// A long element, or now and then one of those that other commands look for.
fn one_of_many(random: &mut SplitMix64) -> Bytes {
    if random.chance(1, 8) {
        return word_for(random, "<element>").into();
    }
    let number = random.below(600) as usize;
    format!("{number:0width$}", width = 20 + number % 150).as_str().into()
}

fn choose<'a>(random: &mut SplitMix64, choices: &'a str) -> &'a str {
    random.pick(&choices.split('|').collect::<Vec<_>>())
}
