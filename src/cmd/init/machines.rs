//! The machines of a cluster, and the settings that follow from them.

use anyhow::anyhow;
use oarlock_cli::address::warn;
use oarlock_server::{list_entries_in, parse_list_entry};

use super::directory::{Directory, MEMBERS};

/// The settings for three machines. The Debian package installs the same file.
const SETTINGS: &str = include_str!("oarlock.toml");

/// The settings of a gateway, whose list of nodes is empty.
const GATEWAY_SETTINGS: &str = include_str!("gateway.toml");

/// The setting that `--no-bootstrap` adds.
const NO_BOOTSTRAP: &str = "no-bootstrap = true";

const CLIENT_PORT: u16 = 7001;
const PEER_PORT_SUFFIX: &str = ":7101";

/// A list of distinct hosts. IPv6 addresses are stored without brackets.
#[derive(Default)]
pub(super) struct Machines(Vec<String>);

impl Machines {
    const MAX: usize = 32;

    pub(super) fn new(hosts: Vec<String>) -> Result<Self, String> {
        if hosts.len() > Self::MAX {
            return Err(format!("a cluster has at most {} machines", Self::MAX));
        }
        match (1..hosts.len()).find(|&at| hosts[..at].contains(&hosts[at])) {
            Some(at) => Err(format!("{} is listed twice; list each machine once", hosts[at])),
            None => Ok(Self(hosts)),
        }
    }

    /// The machines that the previous run has listed in `dir`.
    pub(super) fn listed_in(dir: &Directory) -> anyhow::Result<Self> {
        if !dir.has(MEMBERS) {
            return Ok(Self::default());
        }
        dir.read(MEMBERS, |text| Self::parse(text).map_err(|why| anyhow!(why)))
    }

    /// Reads a file of members.
    fn parse(text: &str) -> Result<Self, String> {
        let hosts = list_entries_in(text)
            .map(|(number, word)| parse_host(word).map_err(|why| format!("line {number}: {why}")));
        Self::new(hosts.collect::<Result<_, _>>()?)
    }

    pub(super) fn hosts(&self) -> &[String] {
        &self.0
    }

    /// The text of the `members` file.
    pub(super) fn members_file(&self) -> String {
        self.0.join("\n") + "\n"
    }

    pub(super) fn client_addrs(&self) -> Vec<String> {
        let addr_of = |host: &String| {
            let host = if host.contains(':') { &format!("[{host}]") } else { host };
            format!("{host}:{CLIENT_PORT}")
        };
        self.0.iter().map(addr_of).collect()
    }

    /// The text of `oarlock.toml`.
    pub(super) fn settings(&self, has_tls: bool) -> String {
        // `expect` is the number of nodes that must be present to bootstrap the cluster. It must be at least a majority
        // of the machines, so that the two sides of a partition cannot each bootstrap a cluster. It is also the size
        // below which the cluster never shrinks automatically: five nodes may shrink to three.
        let expect = (self.0.len() / 2 + 1).max(self.0.len().min(3));
        let mut text = SETTINGS.replace("\nexpect = 3", &format!("\nexpect = {expect}"));
        if self.0.iter().any(|host| host.contains(':')) {
            text = text.replace("0.0.0.0", "[::]");
        }
        if has_tls { text } else { text.replace("\ntls-", "\n#tls-") }
    }

    /// Adapts `text`, the `oarlock.toml` of a site that consists of the `other` machines, to these machines.
    ///
    /// The operator's edits are kept, except for `expect`. Even an edited value of it counts the other site's machines.
    pub(super) fn adopt_settings(&self, text: &str, other: &Self) -> String {
        let is_expect =
            |line: &str| line.split_once('=').is_some_and(|(key, _)| key.trim() == "expect");
        let before = other.settings(true);
        let wanted = self.settings(true);

        let mut adopted = String::new();
        for line in text.lines() {
            let mut generated = before.lines().zip(wanted.lines());
            let found =
                generated.find(|&(old, _)| old == line || (is_expect(old) && is_expect(line)));
            adopted.push_str(found.map_or(line, |(_, new)| new));
            adopted.push('\n');
        }
        adopted
    }

    /// The text of `gateway.toml`.
    pub(super) fn gateway_settings(&self, has_tls: bool) -> String {
        let text =
            GATEWAY_SETTINGS.replace("\njoin = []", &format!("\njoin = {:?}", self.client_addrs()));
        if has_tls { text } else { text.replace("\ntls-", "\n#tls-") }
    }
}

pub(super) fn parse_host(text: &str) -> Result<String, String> {
    let address = parse_list_entry(text, warn)?;
    let host = address.strip_suffix(PEER_PORT_SUFFIX).ok_or(
        "give the host without a port, since every machine has the same ports; for several nodes \
         on one machine, use `oarlock cluster`",
    )?;
    Ok(host.trim_matches(['[', ']']).to_owned())
}

/// Whether the `oarlock.toml` in `text` has the line that [`with_no_bootstrap`] adds.
pub(super) fn has_no_bootstrap(text: &str) -> bool {
    text.lines().any(|line| line == NO_BOOTSTRAP)
}

/// Sets `no-bootstrap` in the `oarlock.toml` in `text`, and removes any other value of that setting.
///
/// The line is inserted after the file's opening comment. At the end of an edited file, it could become part of a table.
pub(super) fn with_no_bootstrap(text: &str) -> String {
    if has_no_bootstrap(text) {
        return text.to_owned();
    }

    let is_other_value = |line: &str| {
        let key = line.split_once('=').map(|(key, _)| key.trim().to_lowercase().replace('_', "-"));
        key.as_deref() == Some("no-bootstrap")
    };
    let mut lines: Vec<_> = text.lines().filter(|line| !is_other_value(line)).collect();
    let at = lines.iter().take_while(|line| line.starts_with('#')).count();
    let comment = "# Empty nodes form a new cluster only after `oarlock bootstrap`.";
    lines.splice(at..at, ["", comment, NO_BOOTSTRAP]);
    lines.join("\n") + "\n"
}

/// Updates a generated settings file, unless the operator has edited one of its settings.
///
/// `text` is the file's current content, `before` is the content that was generated for the previous list of machines,
/// and `wanted` is the content generated for the new list. Returns `text` with its settings replaced by those of
/// `wanted`, or `None` if the settings in `text` differ from those in `before`.
///
/// The comments in `text` are kept. They are ignored in the comparison, because the file may have been generated by
/// another release with different comments.
pub(super) fn update_unless_edited(text: &str, before: &str, wanted: &str) -> Option<String> {
    fn is_setting(line: &&str) -> bool {
        !line.is_empty() && !line.starts_with('#')
    }
    if !text.lines().filter(is_setting).eq(before.lines().filter(is_setting)) {
        return None;
    }

    let mut wanted = wanted.lines().filter(is_setting);
    let update = |line| if is_setting(&line) { wanted.next() } else { Some(line) };
    Some(text.lines().filter_map(update).flat_map(|line| [line, "\n"]).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_with_other_comments_is_updated_but_one_with_other_settings_is_not() {
        let before = "# Size.\nexpect = 3\n\nhost = 'a'\n";
        let wanted = "# Size.\nexpect = 4\n\nhost = 'a'\n";
        let update = |text| update_unless_edited(text, before, wanted);

        assert_eq!(update(before).as_deref(), Some(wanted));
        assert_eq!(
            update("# Nodes.\r\n# Ours.\r\nexpect = 3\r\nhost = 'a'").as_deref(),
            Some("# Nodes.\n# Ours.\nexpect = 4\nhost = 'a'\n")
        );
        assert_eq!(update("expect = 3\nhost = 'b'\n"), None);
        assert_eq!(update("expect = 3\nhost = 'a'\nzone = 'east'\n"), None);
    }
}
