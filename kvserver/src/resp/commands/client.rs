//! Commands about connections: how they begin and end, what clients say of themselves, and which clients are connected.

use std::collections::BTreeSet;
use std::time::Duration;

use oarlock_keyspace::commands::plan::{database, wrong_number};
use oarlock_keyspace::reply::{Protocol, Reply};
use oarlock_keyspace::{Bytes, parse_integer};

use super::{Context, Mute, Special, Transaction, Watching};
use crate::resp::parse::Words;
use crate::resp::server_state::Client;

/// The version of Redis that the front end behaves like. Clients enable features by it.
pub(crate) const REDIS_VERSION: &str = "7.4.0";

const NO_PASSWORD_SET: &str = "ERR AUTH <password> called without any password configured for \
     the default user. Are you sure your configuration is correct?";
const WRONG_PASSWORD: &str = "WRONGPASS invalid username-password pair or user is disabled.";

/// For commands that change nothing here, though clients give them.
pub(crate) fn always_ok(_: &mut Context<'_>, _: Words) -> Reply {
    Reply::ok()
}

pub(crate) fn ping(_: &mut Context<'_>, mut words: Words) -> Reply {
    match words.len() {
        1 => Reply::status("PONG"),
        2 => Reply::Bulk(words.swap_remove(1).into()),
        _ => Reply::Error(wrong_number("ping")),
    }
}

pub(crate) fn echo(_: &mut Context<'_>, mut words: Words) -> Reply {
    Reply::Bulk(words.swap_remove(1).into())
}

pub(crate) fn select(context: &mut Context<'_>, words: Words) -> Reply {
    database(&words[1]).map_or_else(Reply::Error, |db| {
        context.state.db = db;
        Reply::ok()
    })
}

/// Every node takes writes, so every node is a master to its clients, also a follower.
pub(crate) fn role(context: &mut Context<'_>, _: Words) -> Reply {
    let commit_index = Reply::count(context.front.store.status().commit_index);
    Reply::Array(vec![Reply::bulk("master"), commit_index, Reply::Array(Vec::new())])
}

pub(crate) fn unwatch(context: &mut Context<'_>, _: Words) -> Reply {
    context.state.watching = Watching::default();
    Reply::ok()
}

/// A write is answered once a majority has it, so there is nothing to wait for.
pub(crate) fn wait(context: &mut Context<'_>, words: Words) -> Reply {
    match (parse_integer(&words[1]), parse_integer(&words[2])) {
        (None, _) => return Reply::error("value is not an integer or out of range"),
        (_, None) => return Reply::error("timeout is not an integer or out of range"),
        (_, Some(..0)) => return Reply::error("timeout is negative"),
        _ => {}
    }
    Reply::count(context.front.store.status().majority() - 1)
}

pub(crate) fn auth(context: &mut Context<'_>, words: Words) -> Reply {
    let is_needless = context.front.options.password.is_none();
    let (user, password) = match &words[..] {
        // With a user name any password will do, as in Redis where none is set.
        [_, _] if is_needless => return Reply::Error(NO_PASSWORD_SET.to_owned()),
        [_, password] => (b"default".as_slice(), password),
        [_, user, password] => (&**user, password),
        _ => return Reply::error("syntax error"),
    };
    authenticate(context, user, password).map_or_else(Reply::Error, |()| Reply::ok())
}

fn authenticate(context: &mut Context<'_>, user: &[u8], password: &[u8]) -> Result<(), String> {
    if context.front.options.password.is_none() {
        return if user == b"default" { Ok(()) } else { Err(WRONG_PASSWORD.to_owned()) };
    }
    if user != b"default" || !context.front.is_password(password) {
        return Err(WRONG_PASSWORD.to_owned());
    }
    context.state.authenticated = true;
    Ok(())
}

/// `HELLO [version [AUTH user password] [SETNAME name]]`.
pub(crate) fn hello(context: &mut Context<'_>, words: Words) -> Reply {
    let asked = match words.get(1).map(|word| parse_integer(word)) {
        None => context.state.protocol,
        Some(Some(2)) => Protocol::Resp2,
        Some(Some(3)) => Protocol::Resp3,
        Some(Some(_)) => {
            return Reply::Error("NOPROTO unsupported protocol version".to_owned());
        }
        Some(None) => {
            return Reply::error("Protocol version is not an integer or out of range");
        }
    };
    let mut name = None;
    let mut options = words.get(2..).unwrap_or_default();
    while let [option, rest @ ..] = options {
        options = match (option.to_ascii_uppercase().as_slice(), rest) {
            (b"AUTH", [user, password, rest @ ..]) => {
                if let Err(error) = authenticate(context, user, password) {
                    return Reply::Error(error);
                }
                rest
            }
            (b"SETNAME", [given, rest @ ..]) => {
                name = Some(given.clone());
                rest
            }
            _ => {
                let shown = String::from_utf8_lossy(option);
                return Reply::error(format_args!("Syntax error in HELLO option '{shown}'"));
            }
        };
    }
    if !context.state.authenticated {
        return Reply::Error(
            "NOAUTH HELLO must be called with the client already authenticated, otherwise the \
             HELLO <proto> AUTH <user> <pass> option can be used to authenticate the client and \
             select the RESP protocol version at the same time"
                .to_owned(),
        );
    }
    if let Some(name) = name
        && let Err(error) = set_name(context, &name)
    {
        return Reply::Error(error);
    }
    context.state.protocol = asked;
    context.state.client.update(|about| about.protocol = asked);
    Reply::map([
        ("server", Reply::bulk("redis")),
        ("version", Reply::bulk(REDIS_VERSION)),
        ("proto", Reply::Integer(asked.number())),
        ("id", Reply::count(context.state.client.id)),
        ("mode", Reply::bulk("standalone")),
        ("role", Reply::bulk("master")),
        ("modules", Reply::Array(Vec::new())),
    ])
}

const SYNTAX: &str = "syntax error";

pub(crate) fn id(context: &mut Context<'_>, _: Words) -> Reply {
    Reply::count(context.state.client.id)
}

pub(crate) fn getname(context: &mut Context<'_>, _: Words) -> Reply {
    match context.state.client.about().name {
        name if name.is_empty() => Reply::Null,
        name => Reply::bulk(name),
    }
}

pub(crate) fn setname(context: &mut Context<'_>, words: Words) -> Reply {
    set_name(context, &words[2]).map_or_else(Reply::Error, |()| Reply::ok())
}

/// Names the connection. A name is printed among others, so it has no blanks.
pub(crate) fn set_name(context: &mut Context<'_>, name: &[u8]) -> Result<(), String> {
    const REASON: &str = "ERR Client names cannot contain spaces, newlines or special characters.";
    let name = printable(name).ok_or(REASON)?;
    context.state.client.update(|about| about.name = name);
    Ok(())
}

pub(crate) fn setinfo(context: &mut Context<'_>, words: Words) -> Reply {
    let (what, value) = (&words[2], printable(&words[3]));
    let shown = String::from_utf8_lossy(what);
    let client = &context.state.client;
    match (what.to_ascii_uppercase().as_slice(), value) {
        (b"LIB-NAME", Some(value)) => client.update(|about| about.lib_name = value),
        (b"LIB-VER", Some(value)) => client.update(|about| about.lib_ver = value),
        (b"LIB-NAME" | b"LIB-VER", None) => {
            return Reply::error(format_args!(
                "{} cannot contain spaces, newlines or special characters.",
                shown.to_lowercase()
            ));
        }
        _ => return Reply::error(format_args!("Unrecognized option '{shown}'")),
    }
    Reply::ok()
}

fn printable(text: &[u8]) -> Option<String> {
    const LEN_MAX: usize = 256;
    let fine = text.len() <= LEN_MAX && text.iter().all(u8::is_ascii_graphic);
    fine.then(|| String::from_utf8_lossy(text).into_owned())
}

/// For `NO-EVICT` and `NO-TOUCH`, which have no effect.
pub(crate) fn on_or_off(_: &mut Context<'_>, words: Words) -> Reply {
    let is_either =
        |word: &Bytes| word.eq_ignore_ascii_case(b"ON") || word.eq_ignore_ascii_case(b"OFF");
    if is_either(&words[2]) { Reply::ok() } else { Reply::error(SYNTAX) }
}

pub(crate) fn info(context: &mut Context<'_>, _: Words) -> Reply {
    Reply::Text(context.state.client.line() + "\n")
}

/// `CLIENT LIST [TYPE type | ID id …]`.
pub(crate) fn list(context: &mut Context<'_>, words: Words) -> Reply {
    let option = words.get(2).map(|option| option.to_ascii_uppercase());
    let mut clients = context.front.clients.all();
    match (option.as_deref(), &words[2..]) {
        (None, _) => {}
        (Some(b"TYPE"), [_, kind]) => match is_normal(kind) {
            Ok(is_normal) => clients.retain(|_| is_normal),
            Err(refusal) => return refusal,
        },
        (Some(b"ID"), [_, ids @ ..]) if !ids.is_empty() => {
            let ids: Option<BTreeSet<i64>> = ids.iter().map(|id| parse_integer(id)).collect();
            let Some(ids) = ids else { return Reply::error("Invalid client ID") };
            clients.retain(|client| i64::try_from(client.id).is_ok_and(|id| ids.contains(&id)));
        }
        _ => return Reply::error(SYNTAX),
    }
    Reply::Text(clients.iter().map(|client| client.line() + "\n").collect())
}

/// Whether `kind` is the type that every client here has. An error if there is no such type in Redis.
fn is_normal(kind: &Bytes) -> Result<bool, Reply> {
    match kind.to_ascii_lowercase().as_slice() {
        b"normal" => Ok(true),
        b"master" | b"slave" | b"replica" | b"pubsub" => Ok(false),
        _ => {
            let shown = String::from_utf8_lossy(kind);
            Err(Reply::error(format_args!("Unknown client type '{shown}'")))
        }
    }
}

/// `CLIENT KILL addr`, or `CLIENT KILL option value …`. Nothing is done unless all options are understood.
pub(crate) fn kill(context: &mut Context<'_>, words: Words) -> Reply {
    if let [_, _, addr] = &words[..] {
        let all = context.front.clients.all();
        let Some(client) = all.iter().find(|client| *client.addr.as_bytes() == **addr) else {
            return Reply::error("No such client");
        };
        disconnect(context, client);
        return Reply::ok();
    }
    let filter = match Filter::parse(&words[2..]) {
        Ok(filter) => filter,
        Err(refusal) => return refusal,
    };
    let own_id = context.state.client.id;
    let mut wanted = context.front.clients.all();
    wanted.retain(|client| filter.matches(client) && !(filter.skips_own && client.id == own_id));
    for client in &wanted {
        disconnect(context, client);
    }
    Reply::count(wanted.len())
}

type Condition = Box<dyn Fn(&Client) -> bool>;

/// Which clients `CLIENT KILL` disconnects.
struct Filter {
    conditions: Vec<Condition>,
    skips_own: bool,
}

impl Filter {
    fn parse(options: &[Bytes]) -> Result<Self, Reply> {
        let mut filter = Self { conditions: Vec::new(), skips_own: true };
        for pair in options.chunks(2) {
            let [option, value] = pair else { return Err(Reply::error(SYNTAX)) };
            let (text, given) = (String::from_utf8_lossy(value), value.clone());
            let positive = |name: &str| {
                let number = parse_integer(value).filter(|n| *n > 0).map(i64::unsigned_abs);
                let error = || Reply::error(format_args!("{name} should be greater than 0"));
                number.ok_or_else(error)
            };
            filter.conditions.push(match option.to_ascii_uppercase().as_slice() {
                b"ID" => {
                    let id = positive("client-id")?;
                    Box::new(move |client| client.id == id)
                }
                b"ADDR" => Box::new(move |client| *client.addr.as_bytes() == *given),
                b"LADDR" => Box::new(move |client| *client.local_addr.as_bytes() == *given),
                b"TYPE" => {
                    let is_normal = is_normal(value)?;
                    Box::new(move |_| is_normal)
                }
                b"MAXAGE" => {
                    parse_integer(value)
                        .ok_or_else(|| Reply::error("maxage is not an integer or out of range"))?;
                    let age = Duration::from_secs(positive("maxage")?);
                    Box::new(move |client| client.connected.elapsed() >= age)
                }
                // There is no other user.
                b"USER" if text == "default" => continue,
                b"USER" => return Err(Reply::error(format_args!("No such user '{text}'"))),
                b"SKIPME" => {
                    filter.skips_own = match text.to_ascii_lowercase().as_str() {
                        "yes" => true,
                        "no" => false,
                        _ => return Err(Reply::error(SYNTAX)),
                    };
                    continue;
                }
                _ => return Err(Reply::error(SYNTAX)),
            });
        }
        Ok(filter)
    }

    fn matches(&self, client: &Client) -> bool {
        self.conditions.iter().all(|condition| condition(client))
    }
}

fn disconnect(context: &mut Context<'_>, client: &Client) {
    if client.id == context.state.client.id {
        context.state.closing = true;
    } else {
        client.disconnect();
    }
}

pub(crate) fn reply(context: &mut Context<'_>, words: Words) -> Reply {
    context.state.mute = match words[2].to_ascii_uppercase().as_slice() {
        b"ON" => Mute::No,
        b"OFF" => Mute::Always,
        b"SKIP" if context.state.mute == Mute::Always => Mute::Always,
        b"SKIP" => Mute::Next,
        _ => return Reply::error(SYNTAX),
    };
    Reply::ok()
}

/// Answers one of them; not `EXEC` and `WATCH`, which ask the store.
pub(crate) fn begin_or_end(context: &mut Context<'_>, special: Special) -> Reply {
    let transaction = &mut context.state.transaction;
    match special {
        Special::Multi if transaction.is_some() => Reply::error("MULTI calls can not be nested"),
        Special::Multi => {
            *transaction = Some(Transaction { db: context.state.db, ..Transaction::default() });
            Reply::ok()
        }
        Special::Discard => match context.state.end_transaction() {
            Some(_) => Reply::ok(),
            None => Reply::error("DISCARD without MULTI"),
        },
        Special::Quit => {
            context.state.closing = true;
            Reply::ok()
        }
        Special::Reset => {
            (*transaction, context.state.watching, context.state.db) = Default::default();
            context.state.protocol = Protocol::Resp2;
            context.state.mute = Mute::No;
            context.state.authenticated = context.front.options.password.is_none();
            context.state.client.update(|about| {
                about.name.clear();
                about.protocol = Protocol::Resp2;
            });
            Reply::status("RESET")
        }
        Special::Exec | Special::Watch => unreachable!("a conversation executes it"),
    }
}
