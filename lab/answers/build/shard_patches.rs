//! The known mistakes of labs 4 and 5, in the form of `patches.rs`.

pub(crate) const PATCHES: &[(&str, &str, &str)] = &[
    // The controller of 4A.
    (
        "shardctrler/balance.rs",
        "|seat| seat == owner",
        r#"|seat| seat == owner && !made("DealsShardsAnew")"#,
    ),
    (
        "shardctrler/balance.rs",
        "let share =",
        r#"if made("RemainderGoesByIds") { groups.sort(); } $"#,
    ),
    // As if the groups came from a `HashMap`.
    (
        "shardctrler/balance.rs",
        "// If the shards do not",
        r#"if made("BalancesByChance") { groups.sort_by_cached_key(|_| oarlock_lab::rt::random(..)); } $"#,
    ),
    ("shardctrler/history.rs", "if is_new {", r#"if is_new || made("RepeatsChanges") {"#),
    (
        "shardctrler/server.rs",
        "replica.submit(request)",
        r#"if made("QueriesWithoutLog") && let Request::Query(num) = request && oarlock_lab::LabRaft::get_state(replica.raft()).1 { Ok(replica.peek(|history| history.get(num))) } else { $ }"#,
    ),
    ("shardctrler/history.rs", "fn get(", "pub(super) $"),
    // The groups of 4B.
    (
        "shardkv/store.rs",
        "if !is_served {",
        r#"if (!is_served && !(made("ServesAnyShard") && matches!(operation, Operation::Get) && self.config.num > 1 && self.is_settled())) || (made("WaitsForAllShards") && !self.is_settled()) {"#,
    ),
    (
        "shardkv/server.rs",
        "if matches!(reply, Some(Reply::Done(_))) {",
        r#"if matches!(reply, Some(Reply::Done(_))) || made("DeletesTooEarly") {"#,
    ),
    (
        "shardkv/server.rs",
        "controller.query(Some(num + 1))",
        r#"if made("SkipsConfigs") { controller.query(None) } else { $ }"#,
    ),
    ("shardkv/store.rs", "next.num != self.config.num + 1", r#"($ && !made("SkipsConfigs"))"#),
    (
        "shardkv/store.rs",
        "let content = self.shards[shard].content.clone();",
        r#"$ let mut content = content; if made("LeavesSessions") { content.last_writes.clear(); }"#,
    ),
    (
        "shardkv/store.rs",
        "if is_current && is_awaited {",
        r#"if (is_current || made("InstallsOldShard")) && (is_awaited || made("InstallsTwice")) {"#,
    ),
    (
        "shardkv/store.rs",
        "self.shards[shard] = Shard::default();",
        r#"if made("NeverDeletes") { self.shards[shard].status = Status::Absent } else { $ }"#,
    ),
    (
        "shardkv/server.rs",
        "self.replica.submit(Command::Install(install))",
        r#"if made("AcknowledgesAtStart") { return self.raft().start(oarlock_lab::encode(&(0u64, Command::Install(install)))).map(|_| Reply::Done(String::new())).ok_or(Refusal::NotLeader); } $"#,
    ),
    ("shardkv/server.rs", "term != committed_in", r#"$ && !made("StartsNothingInNewTerm")"#),
    (
        "shardkv/store.rs",
        "    fn request(",
        "pub(super) fn read(&self, key: &str) -> Option<Reply> { let shard = &self.shards[shard_of(key)]; (shard.status == Status::Served).then(|| Reply::Done(shard.content.data.get(key).cloned().unwrap_or_default())) } $",
    ),
    (
        "shardkv/server.rs",
        "self.replica.submit(Command::Request(request))",
        r#"if made("GroupReadsWithoutLog") && matches!(request.operation, super::messages::Operation::Get) && self.raft().get_state().1 && let Some(reply) = self.replica.peek(|store| store.read(&request.key)) { return Ok(reply); } $"#,
    ),
    (
        "shardkv/store.rs",
        "let is_served = self.shards[shard_of(&key)].status == Status::Served;",
        r#"$ let is_get = matches!(operation, Operation::Get); let its = &mut self.shards[shard_of(&key)]; if made("NotesRefusedWrites") && !is_served && !is_get { its.content.last_writes.insert(clerk, number); } let is_served = is_served || made("LeavingShardServesGets") && is_get && its.status == Status::Leaving;"#,
    ),
    (
        "shardkv/store.rs",
        "fn reconfigure(&mut self, next: Config) {\n        if",
        r#"$ !(made("AppliesOldConfig") && next.num < self.config.num) &&"#,
    ),
    ("shardkv/store.rs", "if num == self.config.num", r#"$ || made("ObeysOldDelete")"#),
    ("shardkv/store.rs", "_ if is_repeat", r#"$ && !made("GroupDetectsRepeatsInHandler")"#),
    (
        "shardkv/store.rs",
        "    /// Whether no shard is on its way",
        "pub(super) fn has_done(&self, request: &Request) -> bool { self.shards[shard_of(&request.key)].content.last_writes.get(&request.clerk) >= Some(&request.number) }\n$",
    ),
    (
        "shardkv/server.rs",
        "request: Request) -> Result<Reply, Refusal> {",
        r#"$ if made("GroupDetectsRepeatsInHandler") && !matches!(request.operation, super::messages::Operation::Get) && self.replica.peek(|store| store.has_done(&request)) { return Ok(Reply::Done(String::new())); }"#,
    ),
    ("shardkv/store.rs", "    content: Content,", r#"#[serde(serialize_with = "save_content")] $"#),
    (
        "shardkv/store.rs",
        "impl Store {",
        r#"fn save_content<S: serde::Serializer>(content: &Content, to: S) -> Result<S::Ok, S::Error> { let mut content = content.clone(); if made("GroupSnapshotWithoutSessions") { content.last_writes.clear(); } content.serialize(to) } $"#,
    ),
    // The groups of lab 5, and their clerk.
    ("shardgrp/store.rs", "Step::Delete =>", r#"Step::Delete if made("KeepsFrozenShard") => {} $"#),
    ("shardgrp/store.rs", "    status: Status,", r#"#[serde(serialize_with = "save_status")] $"#),
    (
        "shardgrp/store.rs",
        "impl Shard {",
        r#"fn save_status<S: serde::Serializer>(status: &Status, to: S) -> Result<S::Ok, S::Error> { (if made("ForgetsFreeze") && *status == Status::Frozen { Status::Served } else { *status }).serialize(to) } $"#,
    ),
    ("shardgrp/store.rs", "if is_repeat", r#"$ && !made("InstallsRepeatedStep")"#),
    ("shardgrp/store.rs", "if num < self.fence", r#"$ && !made("ObeysOldSteps")"#),
    ("shardgrp/clerk.rs", "Version)), true)", r#"$ if !made("DeniesOwnPut")"#),
    (
        "shardgrp/server.rs",
        "replica.submit(request)",
        r#"if made("AcknowledgesStepAtStart") && matches!(request, Request::Move { step: super::messages::Step::Install(_), .. }) { oarlock_lab::LabRaft::start(replica.raft(), oarlock_lab::encode(&(0u64, request))).map(|_| super::messages::Reply::Done).ok_or(crate::planted::rsm::Refusal::NotLeader) } else { $ }"#,
    ),
    (
        "shardgrp/store.rs",
        "Request::Get { key } =>",
        r#"Request::Get { key } if made("FrozenShardServesGets") && self.0[shard_of(&key)].status == Status::Frozen => Reply::Found(self.0[shard_of(&key)].keys.get(&key).cloned()), $"#,
    ),
    (
        "shardgrp/store.rs",
        "impl Store {",
        "$ pub(super) fn read(&self, key: &str) -> Option<Reply> { let shard = &self.0[shard_of(key)]; (shard.status == Status::Served).then(|| Reply::Found(shard.keys.get(key).cloned())) }",
    ),
    (
        "shardgrp/server.rs",
        "request: Request|",
        r#"$ if made("GroupReadsWithoutLog") && let Request::Get { key } = &request && oarlock_lab::LabRaft::get_state(replica.raft()).1 && let Some(reply) = replica.peek(|store| store.read(key)) { Ok(reply) } else"#,
    ),
    // The controller of lab 5.
    (
        "shardgrp/controller.rs",
        "directory: Directory,\n}",
        "directory: Directory, has_begun: bool }",
    ),
    ("shardgrp/controller.rs", "Clerk::new(store), directory", "$, has_begun: false"),
    ("shardgrp/controller.rs", "self.save(NEXT, &next);", "$ self.has_begun = true;"),
    (
        "shardgrp/controller.rs",
        "if next.num <= current.num",
        r#"$ || (made("NeverRecovers") && !self.has_begun)"#,
    ),
    (
        "shardgrp/controller.rs",
        "_ = self.store.put(key, &config.to_text(), config.num - 1);",
        r#"if made(if key == NEXT { "OverwritesNext" } else { "SettlesAnyConfig" }) { let version = self.store.get(key).unwrap_or_default().1; _ = self.store.put(key, &config.to_text(), version); } else { $ }"#,
    ),
    ("shardgrp/controller.rs", "&current, &next).is_some())", r#"$ || made("SettlesAnyConfig")"#),
    ("shardgrp/controller.rs", "if self.query().num >= num", r#"$ && !made("NeverGivesUp")"#),
];
