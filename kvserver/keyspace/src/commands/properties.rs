//! The named properties that a command's row can have, as Redis defines them.

/// Declares an enum whose variants have a name in the Redis protocol.
macro_rules! named_enum {
    ($(#[$doc:meta])* $type:ident { $($(#[$variant_doc:meta])* $variant:ident = $name:literal,)* }) => {
        $(#[$doc])*
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        #[non_exhaustive]
        pub enum $type {
            $(#[doc = concat!("`", $name, "`.")] $(#[$variant_doc])* $variant,)*
        }

        impl $type {
            /// Every variant, in the order of the declaration.
            pub const ALL: &[Self] = &[$(Self::$variant),*];

            /// The name in the Redis protocol.
            pub fn name(self) -> &'static str {
                match self {
                    $(Self::$variant => $name,)*
                }
            }
        }
    };
}

named_enum! {
    /// A command group in Redis's documentation. It is unrelated to Raft groups.
    Group {
        Bitmap = "bitmap",
        Cluster = "cluster",
        Connection = "connection",
        /// Commands on keys of any type.
        Generic = "generic",
        Hash = "hash",
        HyperLogLog = "hyperloglog",
        List = "list",
        PubSub = "pubsub",
        /// A script cannot call these commands, and a build without the feature `scripts` lacks them.
        Scripting = "scripting",
        Sentinel = "sentinel",
        Server = "server",
        Set = "set",
        SortedSet = "sorted-set",
        Stream = "stream",
        String = "string",
        Transactions = "transactions",
        Geo = "geo",
    }
}

named_enum! {
    /// A command flag, as Redis defines it. The flags without a description here are only reported to clients.
    Flag {
        /// The command may change keys, so it goes through the log.
        Write = "write",
        /// The command goes through the log although it lacks the flag `write`. Redis does not show this flag.
        MayReplicate = "may_replicate",
        ReadOnly = "readonly",
        /// The command may add to the data, so it is refused above `maxmemory`.
        DenyOom = "denyoom",
        Admin = "admin",
        PubSub = "pubsub",
        /// A script cannot call the command.
        NoScript = "noscript",
        Blocking = "blocking",
        Loading = "loading",
        Stale = "stale",
        /// If the front end executes such a command itself, without the store, it does not measure the command's
        /// duration.
        Fast = "fast",
        /// A client may send the command before it has authenticated.
        NoAuth = "no_auth",
        AllowBusy = "allow_busy",
        SkipSlowlog = "skip_slowlog",
        MovableKeys = "movablekeys",
    }
}

named_enum! {
    /// How a command uses a key, in the terms of Redis's key specifications. These flags determine which ACL
    /// permissions a user needs for the key.
    KeyFlag {
        /// The command only reads the key.
        Ro = "RO",
        /// The command reads and changes the key.
        Rw = "RW",
        /// The command overwrites the key without reading it.
        Ow = "OW",
        /// The command removes the key.
        Rm = "RM",
        /// The client learns the value.
        Access = "access",
        Update = "update",
        Insert = "insert",
        Delete = "delete",
        /// The use depends on the command's options.
        VariableFlags = "variable_flags",
        /// The argument is a shard channel, which is routed like a key.
        NotKey = "not_key",
    }
}

named_enum! {
    /// An ACL category, in Redis's order.
    ///
    /// The state machine uses these categories to check the permissions for a script's commands, so they affect what a
    /// log entry does. The categories of a data command may therefore change only with a new feature level.
    Category {
        Keyspace = "@keyspace",
        Read = "@read",
        Write = "@write",
        Set = "@set",
        SortedSet = "@sortedset",
        List = "@list",
        Hash = "@hash",
        String = "@string",
        Bitmap = "@bitmap",
        HyperLogLog = "@hyperloglog",
        Geo = "@geo",
        Stream = "@stream",
        PubSub = "@pubsub",
        Admin = "@admin",
        Fast = "@fast",
        Slow = "@slow",
        Blocking = "@blocking",
        Dangerous = "@dangerous",
        Connection = "@connection",
        Transaction = "@transaction",
        Scripting = "@scripting",
    }
}
