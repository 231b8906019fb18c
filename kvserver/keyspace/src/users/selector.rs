//! One set of permissions. A user may run a command if a single one of its selectors allows the command and all its
//! keys and channels.

use std::sync::Arc;

use super::rule::{CommandRule, KeyAccess, Permission, Subject};
use crate::glob::Pattern;

/// The commands, keys and channels that may be used together.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Selector {
    /// Whether commands that match no rule are allowed.
    pub(super) allows_other_commands: bool,
    /// The last rule that matches a command decides.
    pub(super) commands: Vec<CommandRule>,
    pub(super) keys: Vec<(KeyAccess, Glob)>,
    pub(super) channels: Vec<Glob>,
}

/// A pattern with its text.
#[derive(Clone, Debug)]
pub(super) struct Glob {
    pub(super) text: String,
    pattern: Arc<Pattern>,
}

impl Glob {
    fn new(text: String) -> Self {
        Self { pattern: Arc::new(Pattern::new(text.as_bytes())), text }
    }

    pub(super) fn matches_all(&self) -> bool {
        self.text == "*"
    }

    /// Whether `name` matches. Adds the work to `comparisons`.
    pub(super) fn matches(&self, name: &[u8], comparisons: &mut usize) -> bool {
        let (is_match, work) =
            if self.matches_all() { (true, 1) } else { self.pattern.compare(name) };
        *comparisons += work;
        is_match
    }
}

impl PartialEq for Glob {
    fn eq(&self, other: &Self) -> bool {
        self.text == other.text
    }
}

impl Eq for Glob {}

impl Selector {
    /// Applies one rule. Errors use Redis's wording.
    pub(super) fn apply(&mut self, permission: Permission) -> Result<(), &'static str> {
        match permission {
            Permission::AllCommands(allows) => {
                self.allows_other_commands = allows;
                self.commands.clear();
            }
            Permission::Command(rule) => {
                self.commands.retain(|earlier| earlier.subject != rule.subject);
                self.commands.push(rule);
            }
            Permission::Keys(access, text) => self.add_keys(access, Glob::new(text))?,
            Permission::ResetKeys => self.keys.clear(),
            Permission::Channels(text) => self.add_channels(Glob::new(text))?,
            Permission::ResetChannels => self.channels.clear(),
        }
        Ok(())
    }

    fn add_keys(&mut self, access: KeyAccess, glob: Glob) -> Result<(), &'static str> {
        let known = self.keys.iter().position(|(_, known)| *known == glob);
        let earlier = known.map_or(access, |position| self.keys[position].0);
        let access = KeyAccess {
            reads: access.reads || earlier.reads,
            writes: access.writes || earlier.writes,
        };

        if glob.matches_all() && access == KeyAccess::ALL {
            self.keys = vec![(access, glob)];
        } else if self.has_all_keys(KeyAccess::ALL) {
            return Err(
                "Adding a pattern after the * pattern (or the 'allkeys' flag) is not valid and does \
                 not have any effect. Try 'resetkeys' to start with an empty list of patterns",
            );
        } else if let Some(position) = known {
            self.keys[position].0 = access;
        } else {
            self.keys.push((access, glob));
        }
        Ok(())
    }

    fn add_channels(&mut self, glob: Glob) -> Result<(), &'static str> {
        if glob.matches_all() {
            self.channels = vec![glob];
        } else if self.has_all_channels() {
            return Err(
                "Adding a pattern after the * pattern (or the 'allchannels' flag) is not valid and \
                 does not have any effect. Try 'resetchannels' to start with an empty list of channels",
            );
        } else if !self.channels.contains(&glob) {
            self.channels.push(glob);
        }
        Ok(())
    }

    pub(super) fn has_all_keys(&self, needed: KeyAccess) -> bool {
        self.keys.iter().any(|(access, glob)| access.includes(needed) && glob.matches_all())
    }

    pub(super) fn has_all_channels(&self) -> bool {
        self.channels.iter().any(Glob::matches_all)
    }

    /// Whether this selector allows everything.
    pub(super) fn is_unrestricted(&self) -> bool {
        self.allows_other_commands
            && self.commands.iter().all(|rule| rule.allows)
            && self.has_all_keys(KeyAccess::ALL)
            && self.has_all_channels()
    }

    /// The rules for commands, such as `-@all +get`.
    pub fn command_rules(&self) -> String {
        let sign = |allows| if allows { '+' } else { '-' };
        let rules = self.commands.iter().map(|CommandRule { allows, subject }| match subject {
            Subject::Category(category) => format!(" {}{}", sign(*allows), category.name()),
            Subject::Name(name) => format!(" {}{name}", sign(*allows)),
        });
        format!("{}@all{}", sign(self.allows_other_commands), rules.collect::<String>())
    }

    /// The rules for keys, such as `~jobs:* %R~config`.
    pub fn key_rules(&self) -> String {
        let rules = self.keys.iter().map(|(access, Glob { text, .. })| match *access {
            KeyAccess::ALL => format!("~{text}"),
            KeyAccess::READ => format!("%R~{text}"),
            _ => format!("%W~{text}"),
        });
        rules.collect::<Vec<_>>().join(" ")
    }

    /// The rules for channels, such as `&news:*`.
    pub fn channel_rules(&self) -> String {
        self.channels.iter().map(|glob| format!("&{}", glob.text)).collect::<Vec<_>>().join(" ")
    }

    /// All rules, as `ACL LIST` shows them.
    pub(super) fn rules(&self) -> String {
        let reset = if self.has_all_channels() { "" } else { "resetchannels" };
        let parts = [&self.key_rules(), reset, &self.channel_rules(), &self.command_rules()];
        parts.into_iter().filter(|part| !part.is_empty()).collect::<Vec<_>>().join(" ")
    }
}
