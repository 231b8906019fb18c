//! Generates the entries of the logs whose digests the replay tests compare with those of a release. Any change here
//! changes the logs, and so their digests.

use oarlock_kvserver::resp::Protocol;
use oarlock_kvserver::{Bytes, Condition, Expiry, Op, VALUE_BYTES_MAX};
use oarlock_sync::random::SplitMix64;

/// The commands of the logs. Lower-case words after the name are placeholders, and `a|b` is a choice.
const COMMANDS: &str = "\
    APPEND key value; BITCOUNT key; BITCOUNT key int int BIT|BYTE; BITFIELD key GET type int; \
    BITFIELD key OVERFLOW WRAP|SAT|FAIL SET|INCRBY type int int; BITFIELD_RO key GET type int; \
    BITFIELD_RO key SET type int int; BITOP AND|OR|XOR|NOT key key key; BITPOS key 0|1 int int BIT; \
    BITPOS key 0|1|2; COPY key key REPLACE; COPY key key DB 0|1|16; DBSIZE; DECR key; \
    DECRBY key int; DEL key key; DELEX key IFEQ|IFNE value; DELEX key; DELIFEQ key value; DUMP key; \
    EXISTS key key; EXPIRE key int NX|XX|GT|LT NX|XX|GT|LT; EXPIRE key int; EXPIREAT key int; \
    EXPIRETIME key; FLUSHALL|FLUSHDB SYNC|ASYNC|NOW; GET key; GETBIT key int; GETDEL key; \
    GETEX key EX|PX|EXAT|PXAT int; GETEX key PERSIST; GETRANGE|SUBSTR key int int; GETSET key value; \
    INCR key; INCRBY key int; INCRBYFLOAT key value; KEYS *|k?|[a-k]*; LCS key key LEN|IDX; \
    LCS key key IDX MINMATCHLEN int WITHMATCHLEN; MGET key key; MOVE key 0|1|16; \
    MSET|MSETNX key value key value; OBJECT ENCODING|FREQ|IDLETIME|REFCOUNT|HELP key; PERSIST key; \
    PEXPIRE|PEXPIREAT key int GT|LT; PEXPIRETIME key; SETEX|PSETEX key int value; TTL|PTTL key; \
    RANDOMKEY; RENAME|RENAMENX key key; RESTORE key int dump REPLACE|ABSTTL|FREQ int; \
    RESTORE key int dump REPLACE; SCAN 0|int COUNT int MATCH k*; SCAN 0 TYPE string|hash; \
    SET key value; SET key value; SET key value NX|XX|GET|KEEPTTL NX|XX|GET|KEEPTTL; \
    SET key value EX|PX|EXAT|PXAT int EX|PX int; SET key value IFEQ|IFNE value GET; \
    SET key value PX 900; SETBIT key int 0|1|2; SETNX key value; SETRANGE key int value; \
    STRLEN key; SWAPDB 0|1|16|x 0|1|x; TIME; TOUCH|UNLINK key key; TYPE key; PING|ECHO value; \
    SELECT 0|1|16; WAIT 1 0; HSET|BLPOP|INFO|MULTI|RESET|FCALL|CLIENT key value; \
    EVAL|EVAL_RO script 0|1|2|-1 key; EVALSHA|EVALSHA_RO hash 0; SCRIPT LOAD script; \
    SCRIPT EXISTS hash hash; SCRIPT FLUSH|KILL|HELP SYNC|NOW";

const KEYS: &str = "k1|k2|k3|{k1}a|";
const VALUES: &str = "|0|7|-3|1.5|1e3|text|9223372036854775807|a-text-of-more-than-22-bytes";
const INTEGERS: &str =
    "0|1|2|-1|-4|7|60|900|#1|x|2000000001|9223372036854775807|-9223372036854775808";
const FIELD_TYPES: &str = "i8|u4|i64|u63|u64";
const SCRIPTS: &str = "return(1)|return(|return{KEYS[1],true,{double=0.5}}|#!lua\nreturn(2)";
const HASHES: &str = "930269f31393d0be681588b6ab08dccee7d6bb67|00";

/// What `DUMP` returns in Redis for a compressed string.
const DUMP: &[u8] = b"\x00\xc3\x0b<\x03oaro\xe0-\x02\x01ar\n\x00\xaf?\x0c\xa2\x83+\xc9H";

/// Runs the command in its arguments, and says whether the command is known.
const CALLER: &str = "redis.setresp(3) return {redis.pcall(unpack(ARGV)), \
    tostring(pcall(redis.acl_check_cmd, ARGV[1]))}";

/// A script that detects changes in the cost of commands. Its random number depends on how many work steps the earlier
/// scripts in the entry have used. So its reply changes if the cost of any of their commands changes.
const PRICE_PROBE: &str = "return math.random(1e9)";

/// The key of the largest value.
const LARGE: &str = "{k1}large";

pub(crate) struct Generator(pub(crate) SplitMix64);

impl Generator {
    /// The operations of an ordinary entry.
    pub(crate) fn entry(&mut self) -> Vec<Op> {
        match self.0.below(8) {
            0 => vec![self.typed_op(), self.typed_op()],
            1..=3 => vec![self.script_op(), Op::eval::<&str>(PRICE_PROBE, &[], &[])],
            _ => vec![self.command_op(), self.command_op()],
        }
    }

    /// The operations of an entry whose answers are so large that its last operations hit the reply size limit.
    pub(crate) fn entry_at_limit(&mut self) -> Vec<Op> {
        let mut ops = vec![command(&["SETRANGE", LARGE, &(VALUE_BYTES_MAX - 1).to_string(), "x"])];
        ops.extend(vec![Op::Get { key: LARGE.into() }; 11]);

        let last = VALUE_BYTES_MAX as u64 - 410 - self.0.below(130);
        ops.push(command(&["GETRANGE", LARGE, "0", &last.to_string()]));
        for _ in 0..4 {
            ops.extend(self.entry());
        }
        ops
    }

    fn command_op(&mut self) -> Op {
        Op::Command {
            db: self.0.pick(&[0, 0, 0, 1]),
            protocol: self.0.pick(&[Protocol::Resp2, Protocol::Resp3]),
            writes: self.0.chance(9, 10),
            words: self.arguments(),
        }
    }

    fn script_op(&mut self) -> Op {
        let keys = ["k1".into()];
        match self.0.below(5) {
            0 => Op::eval_read_only(CALLER, &keys, &self.arguments()),
            _ => Op::eval(CALLER, &keys, &self.arguments()),
        }
    }

    fn typed_op(&mut self) -> Op {
        let key = self.choose(KEYS);
        let value = self.choose(VALUES);
        let get = self.0.chance(1, 2);
        let expiry = self.0.pick(&[Expiry::Never, Expiry::Keep, Expiry::AfterMillis(700)]);
        let condition = match self.0.below(4) {
            0 => Condition::Always,
            1 => Condition::Absent,
            2 => Condition::Present,
            _ => Condition::Differs(self.choose(VALUES)),
        };
        match self.0.below(20) {
            0 => Op::Get { key },
            1 => Op::MGet { keys: vec![key, value] },
            2 => Op::StrLen { key },
            3 => Op::Exists { keys: vec![key] },
            4 => Op::DbSize,
            5 => Op::Scan { cursor: 0, count: 2, pattern: None },
            6 => Op::Keys { pattern: "k*".into() },
            7 => Op::Put { key, value },
            8 => Op::Set { key, value, condition, get },
            9 => Op::Append { key, value },
            10 => Op::IncrBy { key, by: 5 },
            11 => Op::GetDel { key },
            12 => Op::Del { keys: vec![key] },
            13 => Op::DelIf { key, condition },
            14 => Op::MSet { pairs: vec![(key, value)] },
            15 => Op::MSetNx { pairs: vec![(key, value)] },
            16 => Op::SetExpiring { key, value, condition, get, expiry },
            17 => Op::Expire { key, condition, expiry },
            18 => Op::TimeToLive { key },
            _ => Op::Watch { db: 0, key },
        }
    }

    /// A command from the list. One in five has too few arguments, or one too many.
    fn arguments(&mut self) -> Vec<Bytes> {
        let template = self.0.pick(&COMMANDS.split("; ").collect::<Vec<_>>());
        let mut arguments: Vec<Bytes> = template.split(' ').map(|word| self.fill(word)).collect();
        match self.0.below(10) {
            0 => arguments.truncate(1 + self.0.below(arguments.len() as u64) as usize),
            1 => arguments.push(self.choose(VALUES)),
            _ => {}
        }
        arguments
    }

    fn fill(&mut self, word: &str) -> Bytes {
        match word {
            "key" => self.choose(KEYS),
            "value" => self.choose(VALUES),
            "int" => self.choose(INTEGERS),
            "type" => self.choose(FIELD_TYPES),
            "script" => self.choose(SCRIPTS),
            "hash" => self.choose(HASHES),
            "dump" => DUMP.into(),
            choices => self.choose(choices),
        }
    }

    fn choose(&mut self, choices: &str) -> Bytes {
        self.0.pick(&choices.split('|').collect::<Vec<_>>()).into()
    }
}

fn command(arguments: &[&str]) -> Op {
    let words = arguments.iter().map(|argument| (*argument).into()).collect();
    Op::Command { db: 0, protocol: Protocol::Resp2, writes: true, words }
}
