//! Lets every flag of `oarlock serve` and `oarlock gateway` come from the environment or from a file.
//!
//! Each such setting is converted to a flag, and appended to the arguments before clap parses the command line. The
//! available settings are derived from clap's description of the command, so a new flag needs no code here.
//!
//! The command line takes precedence over the environment, and the environment over the file. A setting is dropped if a
//! source with higher precedence gives the same flag, or a flag that conflicts with it.

mod file;
#[cfg(test)]
mod page;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::error::Error as _;
use std::ffi::OsString;
use std::path::{Path, PathBuf};

use clap::builder::ValueParser;
use clap::error::{ContextKind, ContextValue, ErrorKind};
use clap::{Arg, ArgAction, Command};
use oarlock_cli::exit::{Failure, WRONG_USAGE};
use oarlock_cli::output::remark;
use oarlock_server::text;

const PREFIX: &str = "OARLOCK_";

/// Common `redis.conf` directives, each with advice on what to use instead.
const REDIS_SETTINGS: [(&str, &str); 8] = [
    ("aclfile", "name that file as users-file"),
    ("requirepass", "put the password into a file, and name that as password-file"),
    ("port", "give host and port as client-addr"),
    ("bind", "give host and port as client-addr"),
    ("unixsocketperm", "give the mode as unix-socket-mode"),
    ("maxmemory", "set it for the whole cluster with CONFIG SET maxmemory"),
    ("appendonly", "remove it, since every write is durable"),
    ("save", "remove it, since every write is durable; for backups, give backup-dir"),
];

// The flags that say where additional settings come from.
#[derive(clap::Args)]
#[group(skip)]
pub(crate) struct Flags {
    /// A TOML file with additional settings, such as: client-addr = "127.0.0.1:6379". Each setting
    /// can also be an environment variable, such as `OARLOCK_CLIENT_ADDR`. Flags override
    /// variables, and variables override the file.
    #[arg(long, value_name = "FILE")]
    config: Option<PathBuf>,
    /// Do not read settings from environment variables.
    #[arg(long, hide = true)]
    ignore_environment: bool,
}

/// A flag with its values, and where it was written.
struct Setting<'a> {
    flag: &'a Arg,
    values: Vec<OsString>,
    origin: String,
}

/// If `arguments` start a node or a gateway, appends the settings from the environment and from the `--config` file as
/// flags. Any other command line is returned unchanged.
pub(crate) fn complete(cli: &Command, arguments: Vec<OsString>) -> anyhow::Result<Vec<OsString>> {
    let is_named = |(name, value): (OsString, _)| Some((name.into_string().ok()?, value));
    let environment = std::env::vars_os().filter_map(is_named).collect();
    complete_from(cli, arguments, &environment).map_err(|why| Failure(WRONG_USAGE, why).into())
}

fn complete_from(
    cli: &Command,
    mut arguments: Vec<OsString>,
    environment: &BTreeMap<String, OsString>,
) -> Result<Vec<OsString>, String> {
    let name = arguments.get(1).filter(|name| *name == "serve" || *name == "gateway");
    let wants_help = arguments.iter().any(|argument| argument == "-h" || argument == "--help");
    let Some(command) = name.and_then(|name| cli.find_subcommand(name)).filter(|_| !wants_help)
    else {
        return Ok(arguments);
    };

    let flags = command.get_arguments().filter(|flag| flag.get_long().is_some());
    let mut given: Vec<&Arg> =
        flags.filter(|it| value_in(&arguments, name_of(it)).is_some()).collect();
    let mut added = Vec::new();
    if value_in(&arguments, "ignore-environment").is_none() {
        added = add(command, from_environment(command, environment)?, &mut given, &mut arguments)?;
        for setting in added.iter().filter(|it| it.flag.get_env().is_none()) {
            note_if_tools_read(cli, setting.flag);
        }
    }
    if let Some(file) = value_in(&arguments, "config").filter(|file| !file.is_empty()) {
        added.extend(add(
            command,
            from_file(command, Path::new(&file))?,
            &mut given,
            &mut arguments,
        )?);
    }
    check_needs(command, &added, &arguments[2..])?;
    Ok(arguments)
}

/// Checks that each `added` setting, from the environment or the file, has the other flags that it requires among
/// `arguments`. clap would detect this too, but its error would name only the missing flag, and not the setting that
/// requires it.
fn check_needs(
    command: &Command,
    added: &[Setting<'_>],
    arguments: &[OsString],
) -> Result<(), String> {
    let always = missing(command, &[]);
    let mut lacking = missing(command, arguments);
    lacking.retain(|flags| !always.contains(flags));
    if lacking.is_empty() {
        return Ok(());
    }

    for setting in added {
        let needed = missing(command, &arguments_of(setting)?);
        if let Some(flags) = lacking.iter().find(|flags| needed.contains(flags)) {
            let Setting { flag, origin, .. } = setting;
            let name = name_of(flag);
            return Err(format!("{origin}: {name} needs {flags}; add that, or remove {name}"));
        }
    }
    Ok(())
}

/// The required flags that `arguments` lack. Each item is a flag's name, or several alternatives joined by `or`.
fn missing(command: &Command, arguments: &[OsString]) -> Vec<String> {
    // The values are not parsed here, since some parsers print warnings.
    let unparsed = |flag: Arg| {
        if flag.get_action().takes_values() {
            flag.value_parser(ValueParser::os_string())
        } else {
            flag
        }
    };
    let parser = command.clone().no_binary_name(true).mut_args(unparsed);
    let error = parser.try_get_matches_from(arguments).err();
    let error = error.filter(|error| error.kind() == ErrorKind::MissingRequiredArgument);
    let Some(ContextValue::Strings(usages)) =
        error.as_ref().and_then(|error| error.get(ContextKind::InvalidArg))
    else {
        return Vec::new();
    };

    let names_in = |usage: &String| {
        let names = usage.split(['<', '|', ' ']).filter_map(|word| word.strip_prefix("--"));
        names.collect::<Vec<_>>().join(" or ")
    };
    usages.iter().map(names_in).collect()
}

/// Called when the node takes `flag` from an environment variable. Prints a note if the command-line tools read the
/// same variable, because the user may have set it only for the tools.
fn note_if_tools_read(cli: &Command, flag: &Arg) {
    let variable = variable_of(flag);
    let mut tools_flags = cli.get_subcommands().flat_map(Command::get_arguments);
    if tools_flags.any(|other| other.get_env().is_some_and(|name| *name == *variable)) {
        let name = name_of(flag);
        remark(format_args!(
            "note: this node takes --{name} from {variable}, which the tools read too"
        ));
    }
}

fn variable_of(flag: &Arg) -> String {
    format!("{PREFIX}{}", name_of(flag).to_uppercase().replace('-', "_"))
}

fn name_of(flag: &Arg) -> &str {
    flag.get_long().unwrap_or_default()
}

/// The flags that may be settings.
fn settable(command: &Command) -> impl Iterator<Item = &Arg> {
    command.get_arguments().filter(|flag| flag.get_long().is_some() && !flag.is_hide_set())
}

/// What follows the flag `name` in `arguments`, or `None` if the flag is not among them.
fn value_in(arguments: &[OsString], name: &str) -> Option<OsString> {
    arguments.iter().enumerate().find_map(|(at, argument)| {
        match argument.to_string_lossy().strip_prefix("--")?.strip_prefix(name)? {
            "" => Some(arguments.get(at + 1).cloned().unwrap_or_default()),
            rest => rest.strip_prefix('=').map(OsString::from),
        }
    })
}

/// Appends `settings`, which all come from one source (the environment or the file), to `arguments`. Returns the
/// settings that were appended.
///
/// `given` holds the flags from sources with higher precedence. A setting that repeats or conflicts with one of them is
/// skipped. The appended flags are then added to `given`.
fn add<'a>(
    command: &Command,
    settings: Vec<Setting<'a>>,
    given: &mut Vec<&'a Arg>,
    arguments: &mut Vec<OsString>,
) -> Result<Vec<Setting<'a>>, String> {
    let excludes = |one: &Arg, other: &Arg| command.get_arg_conflicts_with(one).contains(&other);
    let clash =
        |one: &Arg, other: &Arg| one == other || excludes(one, other) || excludes(other, one);

    let mut added: Vec<Setting<'a>> = Vec::new();
    for setting in settings {
        let Setting { flag, origin, .. } = &setting;
        if given.iter().any(|earlier| clash(earlier, flag)) {
            continue;
        }
        if let Some(other) = added.iter().find(|other| clash(other.flag, flag)) {
            let [name, other_name] = [flag, other.flag].map(name_of);
            let at = &other.origin;
            return Err(format!(
                "{origin}: {name} cannot be combined with {other_name} ({at}); keep one"
            ));
        }
        arguments.extend(arguments_of(&setting).map_err(|why| format!("{origin}: {why}"))?);
        added.push(setting);
    }
    given.extend(added.iter().map(|setting| setting.flag));
    Ok(added)
}

/// Checks the values of `setting`, and writes them as arguments.
fn arguments_of(Setting { flag, values, .. }: &Setting<'_>) -> Result<Vec<OsString>, String> {
    let name = name_of(flag);
    if values.len() != 1 && !matches!(flag.get_action(), ArgAction::Append) {
        return Err(format!("{name} takes one value, not a list"));
    }

    if !flag.get_action().takes_values() {
        return match values[0].to_string_lossy().trim().to_lowercase().as_str() {
            "true" | "yes" | "on" | "1" => Ok(vec![format!("--{name}").into()]),
            "false" | "no" | "off" | "0" => Ok(Vec::new()),
            other => Err(format!("{name} is true or false, not {other:?}")),
        };
    }

    let alone =
        Arg::new("value").long(name.to_owned()).value_parser(flag.get_value_parser().clone());
    let alone =
        alone.value_delimiter(flag.get_value_delimiter()).ignore_case(flag.is_ignore_case_set());
    let parser = Command::new("serve").no_binary_name(true).arg(alone);
    let argument_of = |value: &OsString| {
        let mut argument = OsString::from(format!("--{name}="));
        argument.push(value);
        let Err(error) = parser.clone().try_get_matches_from([&argument]) else {
            return Ok(argument);
        };
        let choices = flag.get_possible_values();
        let choices: Vec<_> = choices.iter().map(clap::builder::PossibleValue::get_name).collect();
        let why = match error.source() {
            Some(why) => why.to_string(),
            None if choices.is_empty() => "see `oarlock serve --help`".to_owned(),
            None => format!("choose one of {}", choices.join(", ")),
        };
        Err(format!("{name} cannot be \"{}\": {why}", value.display()))
    };
    values.iter().map(argument_of).collect()
}

/// Collects the settings from the environment. An empty variable counts as unset.
///
/// The command-line tools, the tests and Kubernetes also set variables that start with `OARLOCK_`. An unknown name
/// therefore causes a warning only if it looks like a misspelt flag.
fn from_environment<'a>(
    command: &'a Command,
    environment: &BTreeMap<String, OsString>,
) -> Result<Vec<Setting<'a>>, String> {
    /// An unknown name counts as a misspelt flag if it has at most one typo per this many letters. One typo is always
    /// tolerated, and never more than two.
    const LETTERS_PER_SLIP: usize = 5;

    let mut settings = Vec::new();
    for (variable, value) in environment.iter().filter(|(_, value)| !value.is_empty()) {
        let Some(name) = variable.strip_prefix(PREFIX) else { continue };
        let name = name.to_lowercase().replace('_', "-");
        // If this one were ignored, a node with an unmounted disk could bootstrap an empty cluster.
        if name == "founded" {
            return Err(format!("{variable} is not a setting; rename it to {PREFIX}NO_BOOTSTRAP"));
        }
        let Some((distance, flag)) = nearest(command, &name) else { continue };

        if distance == 0 {
            settings.push(Setting { flag, values: split(flag, value), origin: variable.clone() });
        } else if distance <= (name.len() / LETTERS_PER_SLIP).clamp(1, 2) {
            let meant = variable_of(flag);
            remark(format_args!(
                "warning: {variable} is not a setting, and is ignored; did you mean {meant}?"
            ));
        }
    }
    Ok(settings)
}

/// Splits the `value` of an environment variable into values for `flag`. If the flag may be repeated, commas or spaces
/// separate the values. Otherwise there is a single value.
fn split(flag: &Arg, value: &OsString) -> Vec<OsString> {
    match value.to_str() {
        Some(text) if matches!(flag.get_action(), ArgAction::Append) => {
            let words = text.split(|c: char| c == ',' || c.is_whitespace());
            words.filter(|word| !word.is_empty()).map(OsString::from).collect()
        }
        Some(text) => vec![text.trim().into()],
        None => vec![value.clone()],
    }
}

fn from_file<'a>(command: &'a Command, path: &Path) -> Result<Vec<Setting<'a>>, String> {
    let text = text::read(path).map_err(|error| error.to_string())?;
    let at = |line: usize| format!("{}:{line}", path.display());
    let entries = file::parse(&text).map_err(|(line, why)| format!("{}: {why}", at(line)))?;

    let setting_of = |file::Entry { line, name, values }| {
        let origin = at(line);
        if let Some((_, fix)) = REDIS_SETTINGS.iter().find(|(known, _)| *known == name) {
            return Err(format!("{origin}: {name} is a Redis setting; {fix}"));
        }
        match nearest(command, &name) {
            _ if name == "config" => {
                Err(format!("{origin}: a config file cannot include another one; remove this line"))
            }
            Some((0, flag)) => {
                Ok(Setting { flag, values: values.iter().map(OsString::from).collect(), origin })
            }
            other => Err(format!(
                "{origin}: there is no setting {name}; the nearest is {}, and `oarlock {} --help` \
                 lists all",
                other.map_or("none", |(_, flag)| name_of(flag)),
                command.get_name()
            )),
        }
    };
    entries.into_iter().map(setting_of).collect()
}

/// The flag whose name is nearest to `name`, and its distance.
fn nearest<'a>(command: &'a Command, name: &str) -> Option<(usize, &'a Arg)> {
    let measured = settable(command).map(|flag| (strsim::levenshtein(name, name_of(flag)), flag));
    // Prefer a flag whose name is one of the words, as `dir` is in `data-dir`, even if its edit distance is large.
    let contains = |flag: &Arg| name.split('-').any(|word| word == name_of(flag));
    measured.min_by_key(|&(distance, flag)| (distance > 2 && !contains(flag), distance))
}
