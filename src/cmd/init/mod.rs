//! `oarlock init`: writes the files that give a cluster authentication and encryption from its first start.
//!
//! The first run generates the keys and passwords, and later runs never change them. Every run signs a new node
//! certificate, so the same command also renews the certificate and adds machines. With `--from`, the first run copies
//! the keys and passwords of another site instead of generating them.

mod certificates;
mod directory;
mod first_site;
mod machines;

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use anyhow::ensure;
use oarlock_cli::exit::{Failure, WRONG_USAGE};
use oarlock_cli::output::{remark, say};
use oarlock_sync::display::Utc;
use rcgen::KeyPair;
use sha2::{Digest as _, Sha256};

use self::certificates::{Authority, names_in};
use self::directory::{
    APP_PASSWORD, AUTHORITY_CERTIFICATE, AUTHORITY_KEY, Directory, ENVIRONMENT, GATEWAY_SETTINGS,
    MEMBERS, NODE_CERTIFICATE, NODE_KEY, SETTINGS,
};
use self::first_site::FirstSite;
use self::machines::{
    Machines, has_no_bootstrap, parse_host, update_unless_edited, with_no_bootstrap,
};
use super::shared::shell::quoted;

/// Each user with its ACL command rules. `app` is denied `@dangerous`, except for commands that client libraries call.
const USERS: [(&str, &str); 2] = [
    ("admin", "+@all"),
    (
        "app",
        "+@all -@dangerous +info +role +sentinel +keys +sort +sort_ro +client|list +config|get \
         -sentinel|failover -function|flush -function|restore -script|flush",
    ),
];

/// Generate the settings, secret, users and certificates of a cluster.
///
/// Run it on one machine, and install the files in DIR/node on every node's machine. The files in
/// DIR/gateway are for the machines that run your applications. Run it again with the same
/// directory to change the machines or renew the certificate: keys and passwords are kept.
#[derive(clap::Args)]
pub(crate) struct Args {
    /// A new or empty directory, or one that this command has written.
    dir: PathBuf,
    /// The addresses or host names of all machines. Default: those of the previous run.
    #[arg(long, value_name = "HOST,…", value_delimiter = ',', value_parser = parse_host)]
    members: Vec<String>,
    /// An additional name for the certificate, such as that of a load balancer, or *.nodes.example.
    /// The certificate keeps its existing names.
    #[arg(long, value_name = "NAME", value_delimiter = ',', value_parser = parse_tls_name)]
    tls_name: Vec<String>,
    /// Let clients connect without TLS. Their passwords and data are then sent unencrypted.
    #[arg(long, conflicts_with = "tls_name")]
    no_tls: bool,
    /// Make the nodes wait for `oarlock bootstrap` before they form a new cluster. Machines that
    /// have all lost their disks then never form an empty one. Later runs keep this setting.
    #[arg(long)]
    no_bootstrap: bool,
    /// Set up a second site, for a standby. It gets the keys, passwords and settings in the first
    /// site's directory FIRST, but only the machines in --members.
    #[arg(long, value_name = "FIRST", requires = "members", conflicts_with = "no_tls")]
    from: Option<PathBuf>,
}

pub(crate) fn run(args: &Args) -> anyhow::Result<()> {
    let given = Machines::new(args.members.clone()).map_err(|why| Failure(WRONG_USAGE, why))?;
    let names_nothing = args.members.is_empty() && args.tls_name.is_empty();
    if names_nothing && !args.dir.join(AUTHORITY_CERTIFICATE).exists() {
        let why = "list the machines of the new cluster: --members 10.0.0.1,10.0.0.2,10.0.0.3";
        return Err(Failure(WRONG_USAGE, why.to_owned()).into());
    }

    let first_site = args.from.as_deref().map(|path| FirstSite::read(path, &given)).transpose()?;
    let dir = Directory::open(&args.dir)?;
    let is_new = dir.is_empty()?;
    match &first_site {
        Some(first_site) if is_new => first_site.copy_to(&dir, &given)?,
        Some(first_site) => first_site.check_is_copied_to(&dir)?,
        None if is_new => write_keys(&dir)?,
        None => {}
    }
    for name in [AUTHORITY_KEY, AUTHORITY_CERTIFICATE, NODE_KEY] {
        ensure!(
            dir.has(name),
            "{} is not empty, and lacks {name}. If it belongs to a cluster, restore that file; \
             for a new cluster, use a new directory",
            args.dir.display()
        );
    }

    let earlier = Machines::listed_in(&dir)?;
    let machines = if args.members.is_empty() { &earlier } else { &given };
    let mut settings = Settings::choose(&dir, &earlier, machines, args.no_tls)?;
    if args.no_bootstrap {
        warn_if_no_bootstrap_is_not_in_effect(&dir, machines, &settings, is_new);
        settings.text = with_no_bootstrap(&settings.text);
    }

    write_certificate(&dir, machines.hosts().iter().chain(&args.tls_name))?;
    if machines.hosts().is_empty() {
        let folder = args.dir.join("node");
        return Ok(say(format_args!("The files for the nodes are in {}.", folder.display()))?);
    }

    warn_of(&earlier, machines);
    dir.write(SETTINGS, &settings.text)?;
    if machines.hosts() != earlier.hosts() {
        dir.write(MEMBERS, &machines.members_file())?;
    }
    write_gateway_files(&dir, &earlier, machines, settings.has_tls)?;
    dir.write(ENVIRONMENT, &environment(&dir, machines, settings.has_tls))?;
    if first_site.is_some() {
        return Ok(say(next_steps_at_second_site(&args.dir))?);
    }
    Ok(say(next_steps(&args.dir, machines, &settings, is_new))?)
}

fn write_keys(dir: &Directory) -> anyhow::Result<()> {
    dir.write(".gitignore", "*\n")?;
    let mut users = Vec::new();
    for (name, commands) in USERS {
        let password = random_hex()?;
        dir.write(&format!("{name}.password"), &format!("{password}\n"))?;
        let hash = hex::encode(Sha256::digest(&password));
        users.push(format!("user {name} on #{hash} ~* &* {commands}\n"));
    }
    dir.write("node/users.acl", &users.concat())?;
    dir.write("node/secret", &(random_hex()? + "\n"))?;
    dir.write(NODE_KEY, &KeyPair::generate()?.serialize_pem())?;

    let key = KeyPair::generate()?;
    let certificate = Authority::new_certificate(&key)?;
    dir.write(AUTHORITY_CERTIFICATE, &certificate)?;
    dir.write("node/ca.crt", &certificate)?;
    // Write the CA's key last. If this run is interrupted earlier, the next run finds the key missing and refuses the
    // incomplete directory.
    dir.write(AUTHORITY_KEY, &key.serialize_pem())
}

/// Writes the gateway's files. A gateway gets the application's password, but not the credentials of a node or an
/// administrator.
fn write_gateway_files(
    dir: &Directory,
    earlier: &Machines,
    machines: &Machines,
    has_tls: bool,
) -> anyhow::Result<()> {
    let text_of = |name| dir.read(name, |text| Ok(text.to_owned()));
    for name in [APP_PASSWORD, AUTHORITY_CERTIFICATE].into_iter().filter(|name| dir.has(name)) {
        dir.write(&format!("gateway/{name}"), &text_of(name)?)?;
    }

    let wanted = machines.gateway_settings(has_tls);
    if !dir.has(GATEWAY_SETTINGS) {
        return dir.write(GATEWAY_SETTINGS, &wanted);
    }

    let before = earlier.gateway_settings(has_tls);
    if let Some(text) = update_unless_edited(&text_of(GATEWAY_SETTINGS)?, &before, &wanted) {
        return dir.write(GATEWAY_SETTINGS, &text);
    }
    if machines.hosts() != earlier.hosts() {
        let path = dir.path_of(GATEWAY_SETTINGS);
        let addrs = machines.client_addrs();
        remark(format_args!(
            "warning: {} was edited by hand, so it was not overwritten; set this in it: join = {addrs:?}",
            path.display()
        ));
    }
    Ok(())
}

fn random_hex() -> anyhow::Result<String> {
    let mut bytes = [0; 32];
    getrandom::fill(&mut bytes)?;
    Ok(hex::encode(bytes))
}

fn write_certificate<'a>(
    dir: &Directory,
    hosts: impl Iterator<Item = &'a String>,
) -> anyhow::Result<()> {
    let key_in = |name| dir.read(name, |text| Ok(KeyPair::from_pem(text)?));
    let key = key_in(AUTHORITY_KEY)?;
    let authority = dir.read(AUTHORITY_CERTIFICATE, |text| Authority::new(text, key))?;

    let mut names = BTreeSet::from(["localhost", "127.0.0.1"].map(str::to_owned));
    names.extend(hosts.map(|host| host.trim_end_matches('.').to_owned()));
    if dir.has(NODE_CERTIFICATE) {
        names.extend(dir.read(NODE_CERTIFICATE, names_in)?);
    }

    let (certificate, end) = authority.sign(&key_in(NODE_KEY)?, &names)?;
    dir.write(NODE_CERTIFICATE, &certificate)?;
    let names = Vec::from_iter(names).join(", ");
    let end = Utc(end);
    Ok(say(format_args!("The certificate names {names}, and ends at {end}."))?)
}

/// The content of `oarlock.toml`.
struct Settings {
    text: String,
    has_tls: bool,
}

impl Settings {
    /// Generates the settings for `machines`.
    ///
    /// If the directory has a settings file from a previous run, which was for the `earlier` machines, that file is
    /// updated. If the operator has edited its settings, it is kept unchanged instead, and a warning names each line to
    /// update by hand.
    fn choose(
        dir: &Directory,
        earlier: &Machines,
        machines: &Machines,
        no_tls: bool,
    ) -> anyhow::Result<Self> {
        if !dir.has(SETTINGS) {
            return Ok(Self { text: machines.settings(!no_tls), has_tls: !no_tls });
        }

        let path = dir.path_of(SETTINGS);
        let text = dir.read(SETTINGS, |text| Ok(text.to_owned()))?;
        let has_tls =
            text.lines().any(|line| line.trim_start_matches([' ', '[']).starts_with("tls"));
        ensure!(
            !(has_tls && no_tls),
            "this cluster uses TLS; to turn it off, remove tls-cert and tls-key from {}",
            path.display()
        );

        let [before, wanted] = [earlier, machines].map(|machines| {
            let generated = machines.settings(has_tls);
            if has_no_bootstrap(&text) { with_no_bootstrap(&generated) } else { generated }
        });
        if let Some(text) = update_unless_edited(&text, &before, &wanted) {
            return Ok(Self { text, has_tls });
        }
        for (_, line) in before.lines().zip(wanted.lines()).filter(|(old, new)| old != new) {
            let path = path.display();
            remark(format_args!(
                "warning: {path} was edited by hand, so it was not overwritten; set this in it: \
                 {line}"
            ));
        }
        Ok(Self { text, has_tls })
    }
}

/// Warns if the steps that this run prints would not give the nodes the setting of `--no-bootstrap`. `settings` is the
/// file's content before the setting is added.
fn warn_if_no_bootstrap_is_not_in_effect(
    dir: &Directory,
    machines: &Machines,
    settings: &Settings,
    is_new: bool,
) {
    if machines.hosts().is_empty() {
        remark(
            "warning: without --members, no settings file is written; give --no-bootstrap to `oarlock serve` instead",
        );
    } else if !is_new && !has_no_bootstrap(&settings.text) {
        remark(format_args!(
            "warning: --no-bootstrap protects a machine only once you install {} in /etc/oarlock there; the node \
             reads it at its next start",
            dir.path_of(SETTINGS).display()
        ));
    }
}

fn warn_of(earlier: &Machines, machines: &Machines) {
    if machines.hosts().len() < 3 {
        remark("warning: a cluster needs three machines to stay available while one is down");
    }
    for host in earlier.hosts().iter().filter(|host| !machines.hosts().contains(host)) {
        remark(format_args!(
            "warning: {host} is no longer listed, so the cluster removes it once it stops; to keep \
             it, run this again with all machines"
        ));
    }
}

/// Generates `admin.env`, a shell script that sets the environment variables with which the command-line tools connect
/// as the `admin` user.
fn environment(dir: &Directory, machines: &Machines, has_tls: bool) -> String {
    let addrs = machines.client_addrs().join(",");
    let password = quoted(dir.path_of("admin.password"));
    let tls = if has_tls {
        format!("export OARLOCK_TLS_CA={}", quoted(dir.path_of(AUTHORITY_CERTIFICATE)))
    } else {
        "unset OARLOCK_TLS_CA".to_owned()
    };
    format!(
        "# After a move of this directory, `oarlock init DIR` writes the new paths.\n\
         export OARLOCK_ADDR='{addrs}'\nexport OARLOCK_USER=admin\n\
         export OARLOCK_PASSWORD_FILE={password}\nunset OARLOCK_PASSWORD\n{tls}\n"
    )
}

fn next_steps(dir: &Path, machines: &Machines, settings: &Settings, is_new: bool) -> String {
    let [folder, gateway, environment, password, authority] =
        ["node", "gateway", ENVIRONMENT, APP_PASSWORD, AUTHORITY_CERTIFICATE]
            .map(|it| quoted(dir.join(it)));
    let install = "sudo install -g oarlock -m 640";
    let start = format!("  {install} node/* /etc/oarlock/\n  sudo systemctl enable --now oarlock");
    // Unlike `health`, `verify` also tries the password.
    let check =
        format!("Then, on this machine:\n\n  . {environment}\n  oarlock health\n  oarlock verify");
    if !is_new {
        return format!(
            "Keys and passwords are as they were. Copy the folder {folder} to each machine.\n\
             A node that runs needs no restart, and only this:\n\n  \
             {install} node/members node/node.crt /etc/oarlock/\n\nOn a new machine:\n\n{start}\n\n{check}"
        );
    }

    let addr = &machines.client_addrs()[0];
    let bootstrap = if has_no_bootstrap(&settings.text) {
        "\n\nThen type this on each machine, but never on one that you replace or add later:\n\n  \
         sudo -u oarlock oarlock bootstrap --dir /var/lib/oarlock/node"
    } else {
        ""
    };
    let (scheme, trust) = if settings.has_tls {
        ("rediss", format!(", and trust {authority}"))
    } else {
        ("redis", String::new())
    };
    format!(
        "These are the files of a new cluster, so run this on no other machine. A cluster that exists \
         keeps its users.\nCopy the folder {folder} to each machine, and type there:\n\n{start}{bootstrap}\n\n{check}\n\n\
         Copy the folder {gateway} to each machine of your applications, and type there:\n\n  \
         sudo install -D -g oarlock-gateway -m 640 -t /etc/oarlock-gateway gateway/*\n  \
         sudo systemctl enable --now oarlock-gateway.socket oarlock-gateway\n\n\
         Applications then connect to redis://127.0.0.1:6379, and notice no failure of a node.\n\
         Without a gateway they connect to {scheme}://app:PASSWORD@{addr}, with the password in {password}{trust}.\n\
         Keep {} safe. It has the only copy of the passwords, and the key that renews the certificate.",
        quoted(dir)
    )
}

fn next_steps_at_second_site(dir: &Path) -> String {
    let [folder, gateway, environment] =
        ["node", "gateway", ENVIRONMENT].map(|it| quoted(dir.join(it)));
    format!(
        "These are the files of a second site, with the keys and passwords of the first.\n\
         Copy the folder {folder} to each machine of the second site, and type there:\n\n  \
         sudo install -g oarlock -m 640 node/* /etc/oarlock/\n\n\
         Do not start these nodes before the standby has been promoted. After the promotion, use \
         {gateway} for the gateways, and {environment} for the tools."
    )
}

fn parse_tls_name(text: &str) -> Result<String, String> {
    match text.trim().strip_prefix("*.") {
        Some(domain) => Ok(format!("*.{}", parse_host(domain)?)),
        None => parse_host(text),
    }
}
