//! Compares the steps that each command is charged with the time that it really takes.
//!
//! A script repeats one command until it has used up its steps. The table shows the processor time
//! for each step. A step should take about 20 ns. If it takes longer, the command is charged too little.
//!
//! `cargo bench -p oarlock-keyspace --features scripts [-- PART_OF_A_COMMAND]`

use std::sync::Arc;
use std::time::Duration;

use oarlock_keyspace::commands::{DATA_COMMANDS, Group};
use oarlock_keyspace::encoding::Input;
use oarlock_keyspace::tree::section;
use oarlock_keyspace::{Answer, Database, Keyspace, Level, Op, Protocol, execute, snapshot};
use oarlock_storage::{Snapshot, SnapshotMeta};

/// The steps of each script.
const STEPS: u32 = 3_000_000;

/// The number of keys `k:1`, `k:2` and so on, which have short values and an expiry.
const SHORT_KEYS: u32 = 200_000;

/// Fills the other keys and databases.
const FILL: &str = "
    local function set(key, value) redis.call('set', key, value) end
    set('big', ('1'):rep(4e6)) set('zeros', ('\\0'):rep(4e6)) set('empty', '')
    set('a', ('ab'):rep(1000)) set('b', ('ba'):rep(1000)) set('one', 'x') set('long', ('x'):rep(2e6))
    set('huge', '1e4900') set('tiny', '1e-4900') set('digits', '0.' .. ('3'):rep(5000))
    redis.call('select', 1) for n = 1, 20 do set(('a'):rep(6e4) .. n, 1) end
    redis.call('select', 2) for n = 1, 5000 do set(n, 1) end";

/// The large collections get 200,000 elements, in this many calls of [`FILL_LARGE`].
const FILL_PARTS: u32 = 40;

const FILL_LARGE: &str = "
    local call = redis.call
    for n = ARGV[1] * 5000 + 1, ARGV[1] * 5000 + 5000 do
        call('rpush', 'list', n) call('hset', 'hash', 'k:' .. n, n) call('sadd', 'set', 'k:' .. n)
        call('sadd', 'set2', 'k:' .. n + 100000) call('pfadd', 'dense', n)
    end";

/// Fills collections whose leaves are full, or whose elements are long.
const FILL_SMALL: &str = "
    local call = redis.call
    for n = 1, 4000 do call('rpush', 'nulls', '') end
    for n = 1, 128 do call('hset', 'leaf-hash', 'field:' .. n + 1000, n) call('sadd', 'leaf-set', 'm' .. n) end
    for n = 1, 512 do call('sadd', 'ints', n * 7919 % 513 * 1e15) end
    for n = 1, 1500 do call('pfadd', 'sparse', n) end
    local long = call('get', 'long')
    for n = 1, 3 do call('rpush', 'longs', long) call('sadd', 'long-set', long .. n) end
    call('hset', 'long-hash', 'long', long, 'huge', '1e4900')";

/// Fills sorted sets: a part of `zset` and of `lex`, whose scores are equal; and some smaller ones.
const FILL_SORTED_SETS: &str = "
    local call, part = redis.call, tonumber(ARGV[1])
    for n = part * 5000 + 1, part * 5000 + 5000 do
        call('zadd', 'zset', n * 7919 % 200000 / 7, 'k:' .. n) call('zadd', 'lex', 0, 'k:' .. n)
    end
    for n = part * 3 + 1, part * 3 + 3 do call('zadd', 'leaf-zset', 1e-300 / n, 'member:' .. n + 1000) end
    for n = part * 100 + 1, part * 100 + 100 do call('zadd', 'some-zset', math.random(), 'k:' .. n * 50) end
    call('zadd', 'long-zset', 0, ('x'):rep(6e4) .. part * 17 % 40)";

/// Fills a part of `stream`, whose group `all` has read everything. The stream `groups` has many groups,
/// and its group `all` has many consumers.
const FILL_STREAMS: &str = "
    local call, part = redis.call, tonumber(ARGV[1])
    if part == 0 then
        for _, group in ipairs{'all', 'new'} do call('xgroup', 'create', 'stream', group, '0', 'mkstream') end
        call('xgroup', 'create', 'groups', 'all', '0', 'mkstream')
        local empty = {} for n = 1, 4000 do empty[n] = '' end
        call('xadd', 'wide', '1', unpack(empty))
    end
    for n = part * 5000 + 1, part * 5000 + 5000 do call('xadd', 'stream', n, 'f', 'v') end
    for n = 1, 50 do
        call('xreadgroup', 'group', 'all', part .. ':' .. n, 'count', '100', 'streams', 'stream', '>')
        call('xgroup', 'create', 'groups', part .. ':' .. n, '0')
        call('xgroup', 'createconsumer', 'groups', 'all', part .. ':' .. n)
        for _ = 1, 5 do call('rpush', 'numbers', math.random(200000)) end
    end";

/// The names that a case may use. `k` is another short key in each round, and `many` are 200 keys.
const PRELUDE: &str = "
    local call, long_key, many, n = redis.pcall, ('k'):rep(6e4), {}, 0
    local function fill() for i = 1, 200 do n = n % 200000 + 1 many[i] = 'k:' .. n end return unpack(many) end
    local fields = {} for i = 1, 200 do for _, word in ipairs{'incrby', 'i64', '3', '1'} do
        fields[#fields + 1] = word end end
    local classes, stars = ('[\\1-\\255]'):rep(200), '*' .. ('a'):rep(50) .. 'b'
    local leaf_zsets = {} for i = 1, 200 do leaf_zsets[i] = 'leaf-zset' end
    local hard_number = '2.22507385850720113605741e-308'
    local long_number = '2.225073858507201136057' .. ('4'):rep(750) .. 'e-308'
    local payload = call('dump', 'a')";

/// One round of each script. The first word is the command.
const CASES: &[&str] = &[
    "call('append', k, 'x')",
    "call('append', 'big', '')",
    "call('bitcount', 'big')",
    "call('bitfield', k, unpack(fields))",
    "call('bitfield', 'big', 'incrby', 'i64', '3', '1')",
    "call('bitfield_ro', k, 'get', 'i64', '3')",
    "call('bitop', 'xor', 'out', 'big', 'zeros')",
    "call('bitop', 'and', 'out', 'long', 'one', 'one', 'one', 'one', 'one', 'one')",
    "call('bitop', 'or', 'out', fill())",
    "call('bitpos', 'zeros', '1')",
    "call('copy', k, 'out', 'replace')",
    "call('copy', 'big', 'out', 'replace')",
    "call('dbsize')",
    "call('decr', k)",
    "call('decrby', k, '2')",
    "call('del', fill())",
    "call('delex', k, 'ifeq', '1')",
    "call('delifeq', k, '1')",
    "call('dump', 'big')",
    "call('exists', fill())",
    "call('expire', k, '500')",
    "call('expire', 'big', '500')",
    "call('set', long_key, '1') call('expire', long_key, '500', 'lt')",
    "call('expireat', k, '9000000000')",
    "call('expiretime', k)",
    "call('flushall')",
    "call('flushdb')",
    "call('get', k)",
    "call('get', 'big')",
    "call('getbit', 'big', '7')",
    "call('getdel', k)",
    "call('getex', k, 'ex', '500')",
    "call('getex', 'big', 'ex', '0')",
    "call('getrange', 'big', '1', '-1')",
    "call('getset', k, '2')",
    "call('incr', k)",
    "call('incr', 'big')",
    "call('incrby', k, '2')",
    "call('incrbyfloat', k, '0.1')",
    "call('incrbyfloat', 'big', '1')",
    "call('incrbyfloat', 'huge', '1')",
    "call('incrbyfloat', k, '1e-4900')",
    "call('incrbyfloat', k, call('get', 'digits'))",
    "call('incrbyfloat', k, '1e300')",
    "call('keys', 'nothing*')",
    "call('keys', '*')",
    "call('select', '1') call('keys', stars)",
    "call('lcs', 'a', 'b', 'idx')",
    "call('lcs', 'long', 'one')",
    "call('lcs', 'big', 'empty')",
    "call('mget', fill())",
    "call('move', k, '3')",
    "call('mset', fill())",
    "call('msetnx', k .. 'x', '1')",
    "call('object', 'encoding', 'big')",
    "call('persist', k)",
    "call('pexpire', k, '500000')",
    "call('pexpireat', k, '9000000000000')",
    "call('pexpiretime', k)",
    "call('psetex', k, '500000', '1')",
    "call('pttl', k)",
    "call('randomkey')",
    "call('select', '1') call('randomkey')",
    "call('rename', k, k .. 'x')",
    "call('rename', 'big', 'out') call('rename', 'out', 'big')",
    "call('renamenx', k, k .. 'x')",
    "call('restore', k, '0', payload, 'replace')",
    "call('restore', 'out', '0', call('dump', 'big'), 'replace')",
    "call('scan', round * 1e9, 'match', 'mine:*')",
    "call('scan', '0', 'match', classes, 'count', '1')",
    "call('set', k, '2', 'ex', '500', 'get')",
    "call('setbit', 'big', '9', round % 2)",
    "call('setbit', k, '32000000', '1')",
    "call('setex', k, '500', '1')",
    "call('setnx', k .. 'x', '1')",
    "call('setrange', 'big', '9', 'x')",
    "call('strlen', 'big')",
    "call('substr', k, '0', '-1')",
    "call('swapdb', '2', '3')",
    "call('swapdb', '4', '5')",
    "call('time')",
    "call('touch', k)",
    "call('ttl', k)",
    "call('type', k)",
    "call('unlink', k)",
    // Lists.
    "call('lpush', 'list', fill())",
    "call('rpush', k .. 'x', 'x')",
    "call('lpushx', 'nulls', '')",
    "call('rpushx', 'list', 'x')",
    "call('lpop', 'list')",
    "call('rpop', 'list', '20')",
    "call('blpop', 'none', 'list', '0')",
    "call('brpop', 'list', '0')",
    "call('lmpop', '1', 'list', 'left', 'count', '5')",
    "call('blmpop', '0', '1', 'list', 'right')",
    "call('lmove', 'longs', 'longs', 'left', 'right')",
    "call('blmove', 'list', 'nulls', 'left', 'left', '0')",
    "call('rpoplpush', 'nulls', 'nulls')",
    "call('brpoplpush', 'list', 'list', '0')",
    "call('llen', 'list')",
    "call('lindex', 'nulls', '3999')",
    "call('lindex', 'list', round * 7919 % 200000)",
    "call('lrange', 'list', '0', '9999')",
    "call('lrange', 'longs', '0', '-1')",
    "call('lpos', 'list', '000000', 'rank', '-1')",
    "call('lpos', 'nulls', '', 'count', '0')",
    "call('lset', 'list', round * 7919 % 200000, 'x')",
    "call('linsert', 'list', 'before', '1000', 'x')",
    "call('lrem', 'list', '0', round)",
    "call('ltrim', 'list', '1', '-2')",
    // Hashes.
    "call('hset', 'hash', k, 'x')",
    "call('hset', 'hash', fill())",
    "call('hset', 'long-hash', 'short', 'x')",
    "call('del', 'out') call('hmset', 'out', fill()) call('hmset', 'out', fill())",
    "call('hsetnx', 'hash', k .. 'x', '1')",
    "call('hdel', 'hash', fill())",
    "call('hincrby', 'hash', k, '1')",
    "call('hincrbyfloat', 'hash', k, '0.1')",
    "call('hincrbyfloat', 'long-hash', 'huge', '1e-4900')",
    "call('hget', 'hash', k)",
    "call('hget', 'long-hash', 'long')",
    "call('hmget', 'hash', fill())",
    "call('hmget', 'leaf-hash', fill())",
    "call('hexists', 'leaf-hash', 'field:0000')",
    "call('hstrlen', 'hash', long_key)",
    "call('hlen', 'hash')",
    "call('hkeys', 'leaf-hash')",
    "call('hvals', 'leaf-hash')",
    "call('hgetall', 'leaf-hash')",
    "call('hrandfield', 'hash', '-1000', 'withvalues')",
    "call('hscan', 'hash', round * 1e12, 'match', 'mine:*')",
    // Sets.
    "call('sadd', 'set', k .. 'x')",
    "call('sadd', 'set2', fill())",
    "call('srem', 'set', fill())",
    "call('smove', 'set', 'set2', k)",
    "call('spop', 'set')",
    "call('spop', 'set', '1000')",
    "call('scard', 'set')",
    "call('sismember', 'set', k)",
    "call('smismember', 'set', fill())",
    "call('smembers', 'ints')",
    "call('srandmember', 'set', '1000')",
    "call('sscan', 'ints', '0', 'match', 'mine:*')",
    "call('sscan', 'long-set', '0', 'match', stars)",
    "call('sinter', 'leaf-set', 'leaf-set', 'leaf-set', 'set')",
    "call('sinterstore', 'out', 'ints', 'ints')",
    "call('sintercard', '2', 'set', 'set2', 'limit', '5000')",
    "call('sunion', 'long-set', 'long-set')",
    "call('sunionstore', 'out', 'ints', 'leaf-set')",
    "call('sunionstore', 'out', 'long-set')",
    "call('sdiff', 'set', 'set')",
    "call('sdiffstore', 'out', 'ints', 'set', 'leaf-set')",
    // Collections of any type.
    "call('copy', 'hash', 'out', 'replace')",
    "call('memory', 'usage', 'hash', 'samples', '0')",
    "call('object', 'encoding', 'ints')",
    // HyperLogLogs.
    "call('pfadd', 'dense', k)",
    "call('pfadd', 'dense', fill())",
    "call('pfadd', k .. 'x', 'x')",
    "call('copy', 'sparse', 'out', 'replace') call('pfadd', 'out', k)",
    "call('pfcount', 'dense')",
    "call('pfcount', 'sparse', 'sparse', 'sparse', 'sparse')",
    "call('pfmerge', 'out', 'sparse')",
    "call('pfmerge', 'out', 'dense', 'dense')",
    // Streams.
    "call('xadd', 'stream', 'maxlen', '~', '200000', '*', 'event', 'completed', 'jobId', k)",
    "call('xadd', k .. 'x', '*', 'f', 'v')",
    "call('xadd', 'wide', '*', fill())",
    "call('xtrim', 'stream', 'minid', round * 5)",
    "call('xdel', 'stream', round * 7919 % 200000)",
    "call('xdelex', 'stream', 'delref', 'ids', '1', round * 7919 % 200000)",
    "call('xdelex', 'groups', 'delref', 'ids', '1', round)",
    "call('xackdel', 'stream', 'all', 'acked', 'ids', '1', round * 7919 % 200000)",
    "call('xtrim', 'stream', 'minid', round * 5, 'delref')",
    "call('xgroup', 'setid', 'stream', 'new', '$') call('xtrim', 'stream', 'maxlen', '0', 'acked')",
    "call('xreadgroup', 'group', 'all', 'c', 'count', '1', 'claim', '999999', 'streams', 'stream', '>')",
    "call('xreadgroup', 'group', 'all', 'c', 'count', '100', 'claim', '0', 'streams', 'stream', '>')",
    "call('xreadgroup', 'group', 'new', 'c', 'count', '100', 'claim', '999999', 'streams', 'stream', '>')",
    "call('xsetid', 'stream', 200000 + round)",
    "call('xlen', 'stream')",
    "call('xrange', 'stream', '-', '+', 'count', '1000')",
    "call('xrange', 'wide', '-', '+')",
    "call('xrevrange', 'stream', round * 7919 % 200000, '-', 'count', '1')",
    "call('xread', 'count', '1', 'streams', 'stream', 'stream', round, '$')",
    "call('xreadgroup', 'group', 'new', 'c', 'count', '100', 'streams', 'stream', '>')",
    "call('xreadgroup', 'group', 'new', k, 'count', '1', 'streams', 'stream', '>')",
    "call('xreadgroup', 'group', 'all', '9:9', 'streams', 'stream', '0')",
    "call('xack', 'stream', 'all', round * 7919 % 200000)",
    "call('xpending', 'stream', 'all')",
    "call('xpending', 'stream', 'all', '-', '+', '1000')",
    "call('xpending', 'stream', 'all', 'idle', '999999', '-', '+', '1')",
    "call('xclaim', 'stream', 'all', 'c', '0', round * 7919 % 200000)",
    "call('xautoclaim', 'stream', 'all', 'c', '999999', '-')",
    "call('xautoclaim', 'stream', 'all', k, '0', '-', 'justid')",
    "call('xgroup', 'create', 'groups', k, '$')",
    "call('xgroup', 'delconsumer', 'stream', 'all', round % 40 .. ':' .. math.ceil(round / 40))",
    "call('copy', 'stream', 'out', 'replace') call('xgroup', 'destroy', 'out', 'all')",
    "call('xinfo', 'groups', 'groups')",
    "call('xinfo', 'consumers', 'groups', 'all')",
    "call('xinfo', 'stream', 'groups', 'full')",
    // Sorting.
    "call('sort', 'numbers', 'limit', '0', '1')",
    "call('sort', 'numbers', 'alpha', 'store', 'out')",
    "call('sort_ro', 'numbers', 'by', 'k:*', 'limit', '0', '1')",
    "call('sort_ro', 'numbers', 'by', 'none', 'get', 'k:*->f', 'get', 'x')",
    "call('sort_ro', 'leaf-set', 'by', long_key .. '*')",
    "call('sort_ro', 'longs', 'alpha', 'limit', '0', '0')",
    // Sorted sets.
    "call('zadd', 'zset', round, k)",
    "call('zadd', k .. 'x', '1', 'x')",
    "call('zadd', 'leaf-zset', round, 'member:1120')",
    "call('zadd', 'long-zset', round % 2, long_key)",
    "call('zincrby', 'zset', '1000.5', k)",
    "call('zrem', 'zset', fill())",
    "call('zremrangebyrank', 'zset', '1000', '1100')",
    "call('zremrangebyscore', 'zset', '-inf', round)",
    "call('zremrangebylex', 'lex', '[' .. k, '[' .. k)",
    "call('zpopmin', 'zset')",
    "call('zpopmax', 'zset', '20')",
    "call('bzpopmin', 'none', 'zset', '0')",
    "call('bzpopmax', 'zset', '0')",
    "call('zmpop', '1', 'lex', 'min', 'count', '5')",
    "call('bzmpop', '0', '1', 'lex', 'max')",
    "call('zcard', 'zset')",
    "call('zscore', 'zset', k)",
    "call('zmscore', 'zset', fill())",
    "call('zmscore', 'leaf-zset', fill())",
    "call('zrank', 'zset', k, 'withscore')",
    "call('zrevrank', 'long-zset', long_key)",
    "call('zcount', 'zset', round % 20000, '(28000')",
    "call('zcount', 'none', hard_number, hard_number)",
    "call('zcount', 'none', long_number, long_number)",
    "call('zlexcount', 'zset', '(' .. k, '[l')",
    "call('zrange', 'zset', '0', '9999', 'withscores')",
    "call('zrange', 'leaf-zset', '0', '-1', 'withscores')",
    "call('zrevrange', 'long-zset', '0', '-1')",
    "call('zrangebyscore', 'zset', '0', '+inf', 'limit', round * 7919 % 200000, '1')",
    "call('zrevrangebyscore', 'zset', '+inf', '0', 'limit', '0', '1000')",
    "call('zrangebylex', 'lex', '[' .. k, '+', 'limit', '0', '10')",
    "call('zrevrangebylex', 'lex', '(' .. k, '-', 'limit', '0', '10')",
    "call('zrangestore', 'out', 'zset', '0', '4999')",
    "call('geosearch', 'some-zset', 'fromlonlat', '9', '9', 'bybox', '1e5', '1e5', 'km', 'count', '1')",
    "call('georadius', 'some-zset', '9', '9', '1e5', 'km', 'withcoord', 'withdist')",
    "call('georadius_ro', 'some-zset', '9', '9', '1', 'm')",
    "call('georadiusbymember', 'some-zset', 'k:5050', '1', 'km', 'storedist', 'out')",
    "call('georadiusbymember_ro', 'some-zset', 'k:5050', '1', 'km', 'count', '1', 'any')",
    "call('geosearchstore', 'out', 'some-zset', 'frommember', 'k:5050', 'byradius', '1', 'km')",
    "call('geoadd', 'zset', round % 180, round % 85, k)",
    "call('geodist', 'zset', k, 'k:5050')",
    "call('geohash', 'zset', k)",
    "call('geopos', 'zset', k)",
    "call('msetex', '2', k, 'v', 'out', 'v', 'ex', '100')",
    "call('zrandmember', 'zset', '-1000', 'withscores')",
    "call('zrandmember', 'zset', '1000')",
    "call('zscan', 'zset', round * 1e12, 'count', '100')",
    "call('zunion', '2', 'some-zset', 'leaf-zset')",
    "call('zunion', '2', 'long-zset', 'long-zset')",
    "call('zunionstore', 'out', '2', 'some-zset', 'leaf-zset')",
    "call('zinter', '200', unpack(leaf_zsets))",
    "call('zinterstore', 'out', '2', 'some-zset', 'zset')",
    "call('zintercard', '2', 'zset', 'set', 'limit', '5000')",
    "call('zdiff', '2', 'zset', 'some-zset')",
    "call('zdiffstore', 'out', '2', 'long-zset', 'zset')",
    // Messages.
    "call('publish', k, 'x')",
    "call('spublish', k, 'x')",
    // Payloads of collections.
    "call('dump', 'nulls')",
    "call('dump', 'zset')",
    "call('hexpire', 'hash', 1e6 + n, 'fields', '200', fill())",
    "call('hpexpire', 'leaf-hash', 1e6 + n, 'fields', '1', 'field:' .. 1001 + n % 128)",
    "call('hexpireat', 'hash', 4e9 + n, 'fields', '1', k)",
    "call('hpexpireat', 'hash', '1', 'fields', '1', k)",
    "call('httl', 'hash', 'fields', '200', fill())",
    "call('hpttl', 'hash', 'fields', '200', fill())",
    "call('hexpiretime', 'hash', 'fields', '200', fill())",
    "call('hpexpiretime', 'hash', 'fields', '200', fill())",
    "call('hgetdel', 'hash', 'fields', '200', fill())",
    "call('hsetex', 'hash', 'ex', '99', 'fields', '1', k, n) call('hpersist', 'hash', 'fields', '1', k)",
    "call('hgetex', 'hash', 'ex', '99', 'fields', '200', fill())",
    "call('dump', 'longs')",
    "call('dump', 'wide')",
    "call('dump', 'groups')",
    "call('restore', 'out', '0', call('dump', 'nulls'), 'replace')",
    "call('restore', 'out', '0', call('dump', 'ints'), 'replace')",
    "call('restore', 'out', '0', call('dump', 'long-hash'), 'replace')",
    "call('restore', 'out', '0', call('dump', 'some-zset'), 'replace')",
    "call('restore', 'out', '0', call('dump', 'wide'), 'replace')",
    "call('restore-asking', 'out', '0', call('dump', 'wide'), 'replace')",
    "call('restore', 'out', '0', call('dump', 'groups'), 'replace')",
];

fn main() {
    let callable = DATA_COMMANDS.rows().iter().filter(|row| {
        row.group != Group::Scripting
            && !row.is_subcommand()
            && !matches!(row.name, "acl" | "cluster" | "config")
    });
    for command in callable {
        let call = format!("call('{}'", command.name);
        assert!(CASES.iter().any(|case| case.contains(&call)), "{} has no case", command.name);
    }

    // `cargo test` runs a bench without this flag, and only the check above is a test.
    if !std::env::args().any(|argument| argument == "--bench") {
        return;
    }

    let filter = std::env::args().skip(1).find(|argument| !argument.starts_with('-'));
    let saved = filled_snapshot();
    println!("ns a step  what the script repeats");
    for case in CASES.iter().filter(|case| filter.as_ref().is_none_or(|part| case.contains(part))) {
        let mut keyspace = open(&saved);
        let source = format!(
            "{PRELUDE} for round = 1, 1e9 do local k = 'k:' .. round % {SHORT_KEYS} {case} end"
        );

        let began = processor_time();
        let answer = run(&mut keyspace, &["eval", &source, "0"]);
        let took = processor_time().saturating_sub(began);
        match answer {
            Answer::Reply(reply) if reply.starts_with(b"-ERR the script exceeded its limit") => {
                println!("{:>9}  {case}", (took / STEPS).as_nanos());
            }
            other => println!("{:>9}  {case} ended after {took:.0?}: {other:?}", "-"),
        }
    }
}

fn run(keyspace: &mut Keyspace, words: &[&str]) -> Answer {
    let words = words.iter().map(|word| (*word).into()).collect();
    let op: Op = Op::Command { db: 0, protocol: Protocol::Resp2, writes: true, words };
    execute(Database::writing(keyspace, 1, None), &[op])[0].clone()
}

/// The keys of all cases, in a snapshot.
fn filled_snapshot() -> Snapshot {
    let mut keyspace = Keyspace::default();
    keyspace.raise_level(Level::HIGHEST);
    for number in 0..=SHORT_KEYS {
        run(
            &mut keyspace,
            &["set", &format!("k:{number}"), "1", "ex", &(1000 + number).to_string()],
        );
    }
    assert_eq!(run(&mut keyspace, &["eval", FILL, "0"]), Answer::Reply("$-1\r\n".into()));
    // Each part is a script of its own, since all together would exceed the limits of one.
    for part in 0..FILL_PARTS {
        for script in [FILL_LARGE, FILL_SORTED_SETS, FILL_STREAMS] {
            let answer = run(&mut keyspace, &["eval", script, "0", &part.to_string()]);
            assert_eq!(answer, Answer::Reply("$-1\r\n".into()));
        }
    }
    assert_eq!(run(&mut keyspace, &["eval", FILL_SMALL, "0"]), Answer::Reply("$-1\r\n".into()));
    let answer = run(&mut keyspace, &["config", "set", "script-max-steps", &STEPS.to_string()]);
    assert_eq!(answer, Answer::Reply("+OK\r\n".into()));

    let mut bytes = Vec::new();
    keyspace.write_head(&mut bytes);
    let head_len = bytes.len();
    section::write(&mut bytes, head_len, 0, keyspace.records(), usize::MAX)
        .expect("memory takes every write");
    Snapshot::new(SnapshotMeta::default(), Arc::new(bytes))
}

fn open(saved: &Snapshot) -> Keyspace {
    let sections = snapshot::sections_of(saved).expect("the snapshot is whole");
    let first = sections[0][0].clone();
    Keyspace::open(Level::HIGHEST, sections, &mut Input(first.head())).expect("its head is whole")
}

/// The processor time of this thread, which other programs on the machine hardly change.
fn processor_time() -> Duration {
    // The kernel brings the figure up to date when the thread yields.
    std::thread::yield_now();
    let figures = std::fs::read_to_string("/proc/thread-self/schedstat").expect("this is Linux");
    let nanos = figures.split(' ').next().and_then(|nanos| nanos.parse().ok());
    Duration::from_nanos(nanos.expect("the first figure is a number"))
}
