//! `oarlock completions` and `oarlock man`, which are made from clap's description of the program.

use std::fs;
use std::path::PathBuf;

use anyhow::Context as _;
use clap::Command;
use clap_complete::Shell;
use clap_mangen::Man;
use oarlock_cli::output;

/// Print a shell completion script for the commands and flags of this program.
#[derive(clap::Args)]
pub(crate) struct CompletionsArgs {
    /// The shell. In bash, try: source <(oarlock completions bash)
    shell: Shell,
}

/// Print the manual page, or write the pages of all commands.
#[derive(clap::Args)]
pub(crate) struct ManArgs {
    /// Print the page of this command, such as `serve` or `member add`.
    #[arg(conflicts_with = "dir")]
    command: Vec<String>,
    /// Write the pages of all commands into this directory, such as /usr/local/share/man/man1.
    #[arg(long)]
    dir: Option<PathBuf>,
}

pub(crate) fn completions(mut cli: Command, args: &CompletionsArgs) -> anyhow::Result<()> {
    let name = cli.get_name().to_owned();
    let mut script = Vec::new();
    clap_complete::generate(args.shell, &mut cli, name, &mut script);
    Ok(output::write(&script)?)
}

pub(crate) fn man(cli: Command, args: &ManArgs) -> anyhow::Result<()> {
    let mut cli = cli.disable_help_subcommand(true);
    if let Some(dir) = &args.dir {
        let written = fs::create_dir_all(dir).and_then(|()| clap_mangen::generate_to(cli, dir));
        return written.with_context(|| format!("cannot write the pages into {}", dir.display()));
    }

    cli.build();
    let mut command = &cli;
    for name in &args.command {
        let unknown = || format!("there is no command {name}; `oarlock --help` lists all");
        command = command.find_subcommand(name).with_context(unknown)?;
    }
    let mut page = Vec::new();
    Man::new(command.clone()).render(&mut page)?;
    Ok(output::write(&page)?)
}
