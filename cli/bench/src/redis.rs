//! The part of the Redis protocol that the load generator needs.

use oarlock_cli::resp::{self, Header};

use super::protocol::{Answer, Decoded, Protocol, Request};

/// The longest value that is accepted in an answer.
const ANSWER_BYTES_MAX: u64 = 64 << 20;

/// A client's side of a connection.
pub(super) struct Redis;

impl Protocol for Redis {
    fn hello(&mut self, _out: &mut Vec<u8>) {}

    fn encode(&mut self, request: Request<'_>, out: &mut Vec<u8>) {
        match request {
            Request::Set { key, value } => resp::encode(&[b"SET", key, value], out),
            Request::Get { key } => resp::encode(&[b"GET", key], out),
            Request::Remove { key } => resp::encode(&[b"DEL", key], out),
            Request::Ping => resp::encode(&[b"PING"], out),
        }
    }

    fn decode(&mut self, input: &[u8], _out: &mut Vec<u8>) -> Result<Decoded, String> {
        let Some(end) = input.iter().position(|&byte| byte == b'\n') else {
            return Ok(Decoded::Incomplete);
        };
        let line =
            std::str::from_utf8(&input[..end]).map_err(|_| "a reply that is not valid text")?;
        let line = line.trim_end_matches('\r');

        let whole = |bytes, answer| Ok(Decoded::Complete { bytes, answer: Some(answer) });
        match Header::parse(line) {
            Some(Header::Status(_) | Header::Integer(_)) => whole(end + 1, Answer::Done),
            Some(Header::Error(error)) => whole(end + 1, Answer::Error(error.to_owned())),
            Some(Header::Null) => whole(end + 1, Answer::Value(None)),
            Some(Header::Bulk(length)) => {
                if length > ANSWER_BYTES_MAX {
                    return Err(format!("a value of {length} bytes"));
                }
                let length = length as usize;
                let bytes = end + 1 + length + 2;
                let Some(value) = input.get(end + 1..bytes) else { return Ok(Decoded::Incomplete) };
                whole(bytes, Answer::Value(Some(value[..length].to_vec())))
            }
            Some(Header::Array(_)) | None => Err(describe_unexpected(line)),
        }
    }
}

/// A client that sends `WAITAOF` after each put. It has one request in flight.
#[derive(Default)]
pub(super) struct WaitingRedis {
    is_putting: bool,
}

impl Protocol for WaitingRedis {
    fn hello(&mut self, _out: &mut Vec<u8>) {}

    fn encode(&mut self, request: Request<'_>, out: &mut Vec<u8>) {
        Redis.encode(request, out);
        self.is_putting = matches!(request, Request::Set { .. });
        if self.is_putting {
            resp::encode(&[b"WAITAOF", b"1", b"1", b"0"], out);
        }
    }

    fn decode(&mut self, input: &[u8], out: &mut Vec<u8>) -> Result<Decoded, String> {
        const TWO_COUNTS: &[u8] = b"*2\r\n";

        if !self.is_putting {
            return Redis.decode(input, out);
        }

        // Expect two replies. The first is that of `SET`. The second is that of `WAITAOF`: either an error, or an array
        // of two counts that say how many servers have synced the write.
        let mut rest = input;
        let mut first_error = None;
        let mut missing = 2;
        while missing > 0 {
            if let Some(counts) = rest.strip_prefix(TWO_COUNTS) {
                rest = counts;
                missing = 2;
            }
            let Decoded::Complete { bytes, answer } = Redis.decode(rest, out)? else {
                return Ok(Decoded::Incomplete);
            };
            first_error = first_error.or(answer.filter(|it| *it != Answer::Done));
            rest = &rest[bytes..];
            missing -= 1;
        }

        let bytes = input.len() - rest.len();
        Ok(Decoded::Complete { bytes, answer: first_error.or(Some(Answer::Done)) })
    }
}

fn describe_unexpected(line: &str) -> String {
    match line.split_at_checked(1) {
        None => "an empty answer".to_owned(),
        Some(("$", length)) => format!("a length of {length:?}"),
        Some(_) => format!("an unexpected answer: {line:?}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn decode(input: &[u8]) -> Result<Decoded, String> {
        Redis.decode(input, &mut Vec::new())
    }

    #[test]
    fn answers_are_decoded_once_they_are_complete() {
        let whole = |bytes, answer| Ok(Decoded::Complete { bytes, answer: Some(answer) });
        assert_eq!(decode(b"+OK\r\n+OK\r\n"), whole(5, Answer::Done));
        assert_eq!(decode(b"$-1\r\n"), whole(5, Answer::Value(None)));
        assert_eq!(decode(b"$3\r\nabc\r\n"), whole(9, Answer::Value(Some(b"abc".to_vec()))));
        assert_eq!(decode(b"-ERR no\r\n"), whole(9, Answer::Error("ERR no".to_owned())));
        for part in [&b""[..], b"+", b"+OK\r", b"$3\r\n", b"$3\r\nabc\r"] {
            assert_eq!(decode(part), Ok(Decoded::Incomplete), "{part:?}");
        }
        for bad in [&b"?\r\n"[..], b"$x\r\n", b"\r\n", b"$999999999999\r\n", b"\xff\n"] {
            assert!(decode(bad).is_err(), "{bad:?}");
        }
    }

    #[test]
    fn a_put_with_waitaof_is_answered_by_both_replies_together() {
        let mut client = WaitingRedis::default();
        client.encode(Request::Set { key: b"k", value: b"v" }, &mut Vec::new());
        let refusal = Answer::Error("ERR no".to_owned());
        for (input, answer) in
            [(&b"+OK\r\n*2\r\n:1\r\n:2\r\n"[..], Answer::Done), (b"+OK\r\n-ERR no\r\n", refusal)]
        {
            for len in 0..input.len() {
                assert_eq!(client.decode(&input[..len], &mut Vec::new()), Ok(Decoded::Incomplete));
            }
            let whole = Decoded::Complete { bytes: input.len(), answer: Some(answer) };
            assert_eq!(client.decode(input, &mut Vec::new()), Ok(whole));
        }
    }

    #[test]
    fn requests_are_arrays_of_bulk_strings() {
        let mut out = Vec::new();
        Redis.encode(Request::Set { key: b"k", value: b"\r\n" }, &mut out);
        Redis.encode(Request::Ping, &mut out);
        assert_eq!(out, b"*3\r\n$3\r\nSET\r\n$1\r\nk\r\n$2\r\n\r\n\r\n*1\r\n$4\r\nPING\r\n");
    }
}
