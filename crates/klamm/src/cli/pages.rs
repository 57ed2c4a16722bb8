//! `klamm completion` and `klamm man`: what shells and `man` know of the command line. Both are made of its definition.

use std::{io::Write as _, path::PathBuf};

use clap::{Args, Command};
use clap_complete::Shell;
use klamm::Env;

use super::{Stop, listing::print};

/// For which shell.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  klamm completion bash > ~/.local/share/bash-completion/completions/klamm
  klamm completion zsh > \"${fpath[1]}/_klamm\"
  klamm completion fish > ~/.config/fish/completions/klamm.fish")]
pub(crate) struct CompletionArgs {
    /// The shell
    shell: Shell,
}

/// Where to write pages.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  klamm man ~/.local/share/man/man1 && man klamm-topic-create")]
pub(crate) struct ManArgs {
    /// The output directory
    folder: PathBuf,
}

/// Writes a script for a shell to standard output.
pub(super) fn complete(args: &CompletionArgs, mut command: Command) -> Result<(), Stop> {
    let mut script = Vec::new();
    clap_complete::generate(args.shell, &mut command, "klamm", &mut script);
    let mut out = std::io::stdout().lock();
    Ok(out.write_all(&script)?)
}

/// Writes a page for each command.
pub(super) async fn man(args: &ManArgs, mut command: Command) -> Result<(), Stop> {
    let disk = Env::os().disk;
    let unwritten = |error| Stop::failed(format!("can't write pages to {}: {error}", args.folder.display()));
    disk.create_folder(&args.folder).await.map_err(unwritten)?;
    command.build();
    let (mut left, mut count) = (vec![(String::new(), command)], 0);
    while let Some((prefix, command)) = left.pop() {
        let name = format!("{prefix}{}", command.get_name());
        left.extend(command.get_subcommands().map(|inner| (format!("{name}-"), inner.clone())));
        let mut page = Vec::new();
        let named = command.display_name(name.clone());
        clap_mangen::Man::new(named).render(&mut page).map_err(unwritten)?;
        disk.replace(&args.folder.join(format!("{name}.1")), &page).await.map_err(unwritten)?;
        count += 1;
    }
    print(&format!("wrote {count} pages to {}\n", args.folder.display()))
}
