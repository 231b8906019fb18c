//! `RESTORE` of payloads that other servers have made, and of damaged ones.
//!
//! `payloads.txt` is a copy of the samples that `kvserver/keyspace/testdata/dumps.txt` had in the release. The test needs its
//! own copy, because samples may be added to the original.

use oarlock_kvserver::Op;
use oarlock_kvserver::resp::Protocol;

use super::scene::{Scene, Sent, command, show, words_of};

/// A payload ends with its version and its checksum.
const TRAILER_BYTES: usize = 10;

/// The type and the value of each sample.
fn samples() -> impl Iterator<Item = Vec<u8>> {
    let lines = include_str!("payloads.txt").lines().filter(|line| !line.starts_with('#'));
    lines.map(|line| {
        let hex = line.rsplit(' ').next().unwrap();
        let byte_at = |at| u8::from_str_radix(&hex[at..at + 2], 16).unwrap();
        (0..hex.len() - 2 * TRAILER_BYTES).step_by(2).map(byte_at).collect()
    })
}

/// Gives `value` a version and Redis's CRC-64.
fn sealed(value: &[u8]) -> Vec<u8> {
    const POLYNOMIAL: u64 = 0x95ac_9329_ac4b_c9b5;

    let content = [value, &[9, 0]].concat();
    let shift = |crc: u64, _| (crc >> 1) ^ ((crc & 1) * POLYNOMIAL);
    let crc = content.iter().fold(0, |crc, byte| (0..8).fold(crc ^ u64::from(*byte), shift));
    [&content[..], &crc.to_le_bytes()].concat()
}

/// Restores `value` and dumps it again. Returns the reply of `RESTORE`.
fn restore(scene: &mut Scene, value: &[u8]) -> String {
    let mut words = words_of("RESTORE key 0 payload REPLACE");
    words[3] = sealed(value).into();
    let op = Op::Command { db: 0, protocol: Protocol::Resp2, writes: true, words };
    show(&scene.send(Sent::InSlowSlot, vec![op, command("DUMP key")])[0])
}

/// Builds the payload of a list with two elements: a string whose listpack entry has 16,383 bytes, and `A`.
/// `back_length` is the encoded length that follows the first entry. Servers encode that field differently at this
/// size.
fn list_with_back_length(back_length: &[u8]) -> Vec<u8> {
    let long = [&[0xf0][..], &16_378_u32.to_le_bytes(), &vec![b'x'; 16_378]].concat();
    let items = [&long, back_length, b"\x81A\x02\xff"].concat();
    let len = items.len() as u32 + 6;
    [&[18, 1, 2, 0x80][..], &len.to_be_bytes(), &len.to_le_bytes(), &[2, 0], &items].concat()
}

#[test]
fn payloads_of_other_servers_replay_as_released() {
    let mut scene = Scene::new();
    let restored = samples().filter(|value| restore(&mut scene, value) == "+OK\r\n").count();
    assert!(restored > samples().count() / 2, "{restored} samples were restored");

    let time = 2_000_000_900_000_u64.to_le_bytes();
    for value in [
        list_with_back_length(b"\x00\xff\xff"),
        list_with_back_length(b"\x7f\xff"),
        // An empty stream of the first version, whose length says 7.
        b"\x0f\x00\x07\x01\x01\x00".to_vec(),
        // Hashes with an expiring field, from Valkey and from Redis.
        [&b"\x16\x01\x01f\x01v"[..], &time].concat(),
        [&b"\x18"[..], &time, b"\x01\x01\x01f\x01v"].concat(),
    ] {
        assert_eq!(restore(&mut scene, &value), "+OK\r\n", "type {}", value[0]);
    }
    assert!(restore(&mut scene, b"\x07module").contains("type 7 is not supported"));
    assert_eq!(scene.digest(), 0xf5ce_cd31);
}

#[test]
fn damaged_payloads_replay_as_released() {
    let mut scene = Scene::new();
    let mut refused = 0;
    for sample in samples() {
        for _ in 0..10 {
            let mut value = sample.clone();
            let at = scene.clients.random.below(value.len() as u64) as usize;
            value[at] ^= 1 << scene.clients.random.below(8);
            refused += usize::from(restore(&mut scene, &value).starts_with('-'));
        }
    }
    assert!(refused > samples().count(), "{refused} payloads were refused");
    assert_eq!(scene.digest(), 0xe7e3_48ce);
}
