//! Fuzzes the Lua libraries with arbitrary data, patterns and formats. Whatever a library encodes,
//! it must be able to decode again.
//!
//! The input is one byte that selects the Lua dialect and one byte that selects the script. The rest is split at
//! separators, and the pieces become the script's `ARGV`.

use oarlock_lua::{Reply, Script};

use super::scripts::{DIALECTS, run_twice};
use crate::input::{choose, joined, pieces};

/// A script that finds a bug returns this.
const FAULT: Reply = Reply::Integer(-1);

struct Exercise {
    source: &'static str,
    seeds: &'static [&'static [&'static [u8]]],
}

const EXERCISES: [Exercise; 7] = [
    Exercise {
        source: "local text = cjson.encode(cjson.decode(ARGV[1]))
            return pcall(cjson.decode, text) and text or -1",
        seeds: &[&[br#"{"a": [1, -2.5e3, true, null, {}], "b": "\u00e4\ud83d\ude00\n\/"}"#]],
    },
    // This script accepts the error "table index is nil". As in Redis, `cmsgpack` packs a table that is nested more
    // than 16 levels deep as nil, even if that table is a key. Such output cannot be unpacked.
    Exercise {
        source: "local bytes = cmsgpack.pack({cmsgpack.unpack(ARGV[1])})
            local is_read, why = pcall(cmsgpack.unpack, bytes)
            return (is_read or why == 'table index is nil') and {cmsgpack.unpack_limit(ARGV[1], 1, 1)} or -1",
        seeds: &[
            &[b"\x01\x93\xc3\xa1a\xcb\x3f\xf8\0\0\0\0\0\0"],
            &[b"\xc0\x81\xd9\x01k\xdc\0\x02\xd1\xff\0\xca\x3f\x80\0\0"],
        ],
    },
    Exercise {
        source: "local values = {struct.unpack(ARGV[1], ARGV[2], tonumber(ARGV[3]))}
            return {struct.pack(ARGV[1], unpack(values)), pcall(struct.size, ARGV[1])}",
        seeds: &[
            &[b">I2 b c3 s", b"\0\x01\xffabcde\0", b"1"],
            &[b"<!4 x i4 d B c1", b"0123456789abcdef\x01a"],
        ],
    },
    Exercise {
        source: "local found = {string.find(ARGV[1], ARGV[2], tonumber(ARGV[4]))}
            for capture in string.gmatch(ARGV[1], ARGV[2]) do found[#found + 1] = capture end
            return {found, {string.gsub(ARGV[1], ARGV[2], ARGV[3])}}",
        seeds: &[
            &[b"key = (a (b))", b"(%w+)%s*=.-()(%b())$", b"%3%1%%"],
            &[b"aab ab", b"%f[%a]([^%s0-9]?)%1*", b"%0", b"-4"],
        ],
    },
    Exercise {
        source: "return string.format(unpack(ARGV))",
        seeds: &[
            &[b"%5.2f %-8s %q %+03d %%", b"1.005", b"text", b"a\n\0", b"-7"],
            &[b"%#x %c %.14g %E %5.1s", b"255", b"65", b"1e100", b"5e-324", b"ab"],
        ],
    },
    Exercise {
        source: "local number = tonumber(ARGV[1], tonumber(ARGV[2]))
            if number == number and tonumber(string.format('%.17g', number)) ~= number then return -1 end
            return {tostring(number), bit.tohex(number, ARGV[3]), redis.call('echo', number)}",
        seeds: &[&[b" -12.5e-3 ", b"10", b"8"], &[b"0x1.8p3", b"10", b"-2"], &[b"zz", b"36", b"1"]],
    },
    Exercise {
        source: "local first, last = tonumber(ARGV[2]), tonumber(ARGV[3])
            return {ARGV[1]:sub(first, last), {ARGV[1]:byte(first, last)}, {pcall(unpack, ARGV, first, last)},
                {pcall(table.concat, ARGV, '', first, last)}, {pcall(string.rep, ARGV[1], last)},
                {pcall(table.insert, ARGV, first, 1)}, {pcall(select, first, 1, 2)}}",
        seeds: &[&[b"text", b"1", b"3"], &[b"text", b"-2147483648", b"2147483647"]],
    },
];

pub(super) fn run(input: &[u8]) -> bool {
    let [dialect, exercise, rest @ ..] = input else { return false };
    let source = choose(&EXERCISES, *exercise).source;
    let script = Script::compile(source.as_bytes(), *choose(&DIALECTS, *dialect)).expect(source);

    let reply = run_twice(&script, &pieces(rest)).reply;
    assert_ne!(reply, Ok(FAULT), "{source}");
    !matches!(reply, Ok(Reply::Error(_)))
}

pub(super) fn seeds() -> Vec<Vec<u8>> {
    let seeds_of = |(choice, exercise): (u8, Exercise)| {
        exercise.seeds.iter().map(move |arguments| joined(&[0, choice], arguments))
    };
    (0..).zip(EXERCISES).flat_map(seeds_of).collect()
}
