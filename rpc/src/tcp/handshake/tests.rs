//! Tests of the messages of the handshake.

use std::assert_matches;

use super::*;

const ME: Identity = Identity { cluster_id: 7, node_id: 2 };

fn hello(role: Role, cluster_id: u64, listener_id: u64) -> Hello {
    let initiator = Identity { cluster_id, node_id: 1 };
    Hello {
        initiator,
        listener_id,
        lane: Lane::Bulk,
        role,
        gateway_details: None,
        credentials: None,
    }
}

#[test]
fn a_hello_has_the_documented_bytes() {
    let mut expected = vec![0xA7, 0x4F, 0x41, 0x52, 1, 0, 2, 0, 26, 0];
    for word in [7u64, 1, 2] {
        expected.extend(word.to_le_bytes());
    }

    expected.extend([1, 0]);
    let hello = hello(Role::Peer, 7, 2);
    assert_eq!(hello.encode(1, 2), expected);
    assert_eq!(Hello::decode(&expected[10..]), Ok(hello.clone()));

    // A later version appends.
    expected.push(99);
    assert_eq!(Hello::decode(&expected[10..]), Ok(hello));
    assert!(!FIRST_BYTE.is_ascii());
}

#[test]
fn a_hello_that_makes_no_sense_is_refused() {
    let good = hello(Role::Peer, 7, 2).encode(1, 1)[10..].to_vec();
    assert_eq!(Hello::decode(&good[..25]), Err(Refusal::Malformed("it is too short")));
    for at in [24, 25] {
        let mut bad = good.clone();
        bad[at] = 2;
        assert_matches!(Hello::decode(&bad), Err(Refusal::Malformed(_)), "at {at}");
    }
}

#[test]
fn a_peer_must_name_its_cluster_and_its_listener_and_a_client_need_not() {
    assert_eq!(hello(Role::Peer, 7, 2).check(ME), Ok(()));
    let other_cluster =
        |foreign_peer| Err(Refusal::Cluster { expected: 7, found: 8, foreign_peer });
    let other_node = Err(Refusal::Node { expected: 2, found: 3 });
    let foreign = hello(Role::Peer, 8, 2);
    assert_eq!(foreign.check(ME), other_cluster(Some(foreign.initiator.node_id)));
    assert_eq!(hello(Role::Peer, 8, 3).check(ME), other_cluster(None), "it means another node");
    assert_eq!(hello(Role::Peer, 7, 3).check(ME), other_node);
    assert!(hello(Role::Peer, 0, 2).check(ME).is_err());
    assert!(hello(Role::Peer, 7, 0).check(ME).is_err());
    assert_eq!(hello(Role::Client, 0, 0).check(ME), Ok(()));
    assert_eq!(hello(Role::Client, 8, 0).check(ME), other_cluster(None));
    let gateway = Hello {
        gateway_details: Some(GatewayDetails { id: 1, reply_bytes_max: 2 }),
        ..hello(Role::Client, 8, 2)
    };
    assert_eq!(gateway.check(ME), Err(Refusal::GatewayOfOtherCluster { expected: 7, found: 8 }));
    assert_eq!(hello(Role::Client, 0, 3).check(ME), other_node);
}

#[test]
fn the_highest_common_version_is_chosen() {
    assert_eq!(choose_version(VERSION_MIN, VERSION_MAX + 5), Ok(VERSION_MAX));
    assert_eq!(choose_version(0, VERSION_MIN), Ok(VERSION_MIN));
    assert!(choose_version(VERSION_MAX + 1, VERSION_MAX + 2).is_err());
    assert!(choose_version(0, VERSION_MIN - 1).is_err());
}

#[test]
fn an_answer_has_the_documented_bytes() {
    let bytes = [&[0xA7, 0x4F, 0x41, 0x52, 3, 0, 0, 2][..], b"no"].concat();
    assert_eq!(encode_answer(3, 0, "no"), bytes);
    assert_eq!(encode_answer(3, 0, &"n".repeat(300)).len(), 8 + 255);
}

#[test]
fn credentials_follow_the_body_that_every_listener_knows() {
    let plain = hello(Role::Client, 7, 2);
    let credentials = Some(Credentials::new("al", "pw"));
    let full = Hello { credentials, ..plain.clone() };
    let body = full.encode(1, 1)[10..].to_vec();
    assert_eq!(body[26..], *b"\x03\x02al\x02\0pw");
    assert_eq!(Hello::decode(&body), Ok(full));
    assert_eq!(Hello::decode(&body[..26]), Ok(plain));
    for len in 27..body.len() {
        assert_matches!(Hello::decode(&body[..len]), Err(Refusal::Malformed(_)), "{len}");
    }
}
