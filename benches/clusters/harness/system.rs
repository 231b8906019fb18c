//! The stores that can be measured, and whether they are installed.

use std::process::Command;

use oarlock_processes::Program;

/// Debian's ZooKeeper library. Its manifest names the other libraries that it needs.
const ZOOKEEPER_JAR: &str = "/usr/share/java/zookeeper.jar";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum System {
    Oarlock,
    Etcd,
    ZooKeeper,
    /// A Redis primary that syncs every write before it replies. Any additional nodes are its
    /// replicas, and the primary does not wait for them.
    Redis,
}

impl System {
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Oarlock => "Oarlock",
            Self::Etcd => "etcd",
            Self::ZooKeeper => "ZooKeeper",
            Self::Redis => "Redis",
        }
    }

    /// The client protocol, as `oarlock bench --protocol` names it.
    pub(crate) fn protocol(self) -> &'static str {
        match self {
            Self::Oarlock | Self::Redis => "redis",
            Self::Etcd => "etcd",
            Self::ZooKeeper => "zookeeper",
        }
    }

    /// The name and version, such as `etcd 3.4.23`, or `None` if the store is not installed.
    pub(crate) fn version(self) -> Option<String> {
        let mut command = match self {
            Self::Oarlock => oarlock_program().command(),
            Self::Etcd => Command::new("etcd"),
            Self::ZooKeeper => zookeeper_program("org.apache.zookeeper.version.VersionInfoMain"),
            Self::Redis => redis_program(),
        };
        if self != Self::ZooKeeper {
            command.arg("--version");
        }

        let output = command.output().ok().filter(|output| output.status.success())?;
        let text = String::from_utf8_lossy(&output.stdout);
        let line = text.lines().next()?;
        let line = line.replace("etcd Version: ", "etcd ");
        let line = line.replace("Apache ZooKeeper, version ", "ZooKeeper ");
        let line = line.replace(" server v=", " ");

        // ZooKeeper and Redis describe their build after the version.
        Some(line.split(' ').take(2).collect::<Vec<_>>().join(" "))
    }
}

/// The program under test: this build's, or the one that `OARLOCK` names.
pub(crate) fn oarlock_program() -> Program {
    let named = std::env::var_os("OARLOCK");
    Program::new(named.unwrap_or_else(|| env!("CARGO_BIN_EXE_oarlock").into()))
}

/// Valkey's server if it is installed, and else that of Redis.
pub(crate) fn redis_program() -> Command {
    let has_valkey = Command::new("valkey-server").arg("--version").output().is_ok();
    Command::new(if has_valkey { "valkey-server" } else { "redis-server" })
}

/// The command that runs one of ZooKeeper's main classes, with the class path of Debian's scripts.
pub(crate) fn zookeeper_program(class: &str) -> Command {
    let mut command = Command::new("java");
    command.args(["-cp", ZOOKEEPER_JAR, class]);
    command
}
