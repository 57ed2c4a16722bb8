//! `klamm completion` and `klamm man`: generate shell completions and man pages from the clap definition of the command line.

use std::{io::Write as _, path::PathBuf};

use clap::{Args, Command};
use clap_complete::Shell;
use klamm_node::Env;

use super::{CliError, listing::print};

/// The arguments of `klamm completion`.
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

/// The arguments of `klamm man`.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  klamm man ~/.local/share/man/man1 && man klamm-topic-create")]
pub(crate) struct ManArgs {
    /// The output directory
    folder: PathBuf,
}

/// Writes a shell's completion script to standard output.
pub(super) fn print_completion_script(args: &CompletionArgs, mut command: Command) -> Result<(), CliError> {
    let mut script = Vec::new();
    clap_complete::generate(args.shell, &mut command, "klamm", &mut script);
    let mut out = std::io::stdout().lock();
    Ok(out.write_all(&script)?)
}

/// Writes a man page for each command and subcommand.
pub(super) async fn write_man_pages(args: &ManArgs, mut command: Command) -> Result<(), CliError> {
    let disk = Env::os().disk;
    let write_error =
        |error| CliError::failed(format!("can't write pages to {}: {error}", args.folder.display()));
    klamm_env::OsDisk::default().create_shared_folder(&args.folder).await.map_err(write_error)?;
    command.build();
    let (mut pending, mut count) = (vec![(String::new(), command)], 0);
    while let Some((prefix, command)) = pending.pop() {
        let name = format!("{prefix}{}", command.get_name());
        pending.extend(command.get_subcommands().map(|inner| (format!("{name}-"), inner.clone())));
        let mut page = Vec::new();
        let named = command.display_name(name.clone());
        clap_mangen::Man::new(named).render(&mut page).map_err(write_error)?;
        disk.replace(&args.folder.join(format!("{name}.1")), &page).await.map_err(write_error)?;
        count += 1;
    }
    print(&format!("wrote {count} pages to {}\n", args.folder.display()))
}
