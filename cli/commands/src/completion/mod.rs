//! `tidelog completion` and `tidelog man`: shell completion and man pages, generated from the
//! command definitions.
//!
//! The scripts call a hidden command ([`Complete`]) on every completion, so they need no
//! regeneration after an upgrade and can complete names from the cluster.

mod candidates;

use crate::output;
use anyhow::{Context, Result, bail};
use candidates::{Expected, Line};
use clap::{Args, Command};
use clap_complete::Shell;
use std::io::Write;
use std::path::{Path, PathBuf};

#[derive(Debug, Args)]
#[command(
    after_help = "Examples:\n  tidelog completion bash > /etc/bash_completion.d/tidelog\n  \
                  tidelog completion zsh > ~/.zfunc/_tidelog\n  \
                  tidelog completion fish > ~/.config/fish/completions/tidelog.fish\n  \
                  tidelog completion elvish >> ~/.config/elvish/rc.elv\n  \
                  tidelog completion powershell >> $PROFILE"
)]
pub struct Completion {
    /// Shell to generate the script for
    shell: Shell,
}

/// If the hidden command fails, the scripts complete file names.
const BASH: &str = r#"_tidelog() {
    local words
    COMPREPLY=()
    if words=$("${1/#\~/$HOME}" complete-words bash -- "${COMP_LINE:0:COMP_POINT}" 2>/dev/null); then
        [[ -z $words ]] || IFS=$'\n' read -r -d '' -a COMPREPLY <<<"$words"
    else
        compopt -o default
    fi
}
complete -F _tidelog tidelog
"#;

const ZSH: &str = r#"#compdef tidelog
_tidelog() {
    local line="${(j: :)words[1,CURRENT-1]} $PREFIX" found
    if found=$("${words[1]}" complete-words zsh -- "$line" 2>/dev/null); then
        local -a described=("${(@f)found}")
        [[ -z $found ]] || _describe tidelog described
    else
        _files
    fi
}
if [ "$funcstack[1]" = "_tidelog" ]; then
    _tidelog "$@"
else
    compdef _tidelog tidelog
fi
"#;

const FISH: &str = r#"function __tidelog_complete
    set -l line (commandline -cp | string collect)
    if set -l words (tidelog complete-words fish -- "$line" 2>/dev/null)
        printf '%s\n' $words
    else
        __fish_complete_path (commandline -ct)
    end
end
complete -c tidelog -f -a '(__tidelog_complete)'
"#;

const ELVISH: &str = r#"use re
use str
set edit:completion:arg-completer[tidelog] = {|@words|
    var escaped = [(each {|word| re:replace '([\s''"\\])' '\$1' $word } $words)]
    try {
        var found = [(e:tidelog complete-words elvish -- (str:join ' ' $escaped) 2>/dev/null)]
        each {|line|
            var text help = (str:split &max=2 "\t" $line)
            edit:complex-candidate $text &display=$text'  '$help
        } $found
    } catch {
        edit:complete-filename $@words
    }
}
"#;

/// Old PowerShell versions drop double quotes from arguments. Without candidates, PowerShell
/// completes file names.
const POWERSHELL: &str = r#"Register-ArgumentCompleter -Native -CommandName tidelog -ScriptBlock {
    param($wordToComplete, $commandAst, $cursorPosition)
    $length = $cursorPosition - $commandAst.Extent.StartOffset
    $line = $commandAst.Extent.Text.PadRight($length).Substring(0, $length).Replace('"', "'")
    tidelog complete-words powershell -- $line 2>$null | ForEach-Object {
        $text, $help = $_ -split "`t", 2
        if (-not $help) { $help = $text }
        [System.Management.Automation.CompletionResult]::new($text, $text, 'ParameterValue', $help)
    }
}
"#;

impl Completion {
    pub fn run(self) -> Result<()> {
        let script = match self.shell {
            Shell::Bash => BASH,
            Shell::Zsh => ZSH,
            Shell::Fish => FISH,
            Shell::Elvish => ELVISH,
            Shell::PowerShell => POWERSHELL,
            other => bail!("completion is not supported for {other}"),
        };
        match std::io::stdout().write_all(script.as_bytes()) {
            // The reader closed the pipe.
            Err(e) if e.kind() == std::io::ErrorKind::BrokenPipe => Ok(()),
            other => Ok(other?),
        }
    }
}

/// Prints the completion candidates for a command line, one per line.
#[derive(Debug, Args)]
#[command(after_help = "Example:\n  tidelog complete-words bash -- 'tidelog topic desc'")]
pub struct Complete {
    /// Shell that requests the completion
    shell: Shell,
    /// The command line up to the cursor
    line: String,
}

impl Complete {
    /// # Errors
    /// Fails if a file name is expected, so that the shell completes it.
    pub fn run(self, mut command: Command) -> Result<()> {
        command.build();
        let line = Line::read(&command, &self.line);
        let words = match line.expected {
            Expected::Candidates(words) => words,
            Expected::File => bail!("a file name is expected here"),
            Expected::Names {
                names,
                head,
                prefix: begun,
            } => {
                let mut listed = Vec::new();
                // An unreachable cluster yields no candidates rather than an error.
                let _unreachable = output::run(async {
                    listed = names.list(&line.target).await?;
                    Ok(())
                });
                // Internal names are offered only after a leading underscore.
                listed.retain(|name| begun.starts_with('_') || !name.starts_with('_'));
                listed.retain(|name| !name.contains(char::is_control));
                candidates::matching(
                    &head,
                    &begun,
                    listed.into_iter().map(|n| (n, String::new())),
                )
            }
        };
        let mut out = Vec::new();
        for word in words {
            writeln!(
                out,
                "{}",
                candidates::show(&word, self.shell, &line.current)
            )?;
        }
        Ok(std::io::stdout().write_all(&out)?)
    }
}

#[derive(Debug, Args)]
#[command(after_help = "Example:\n  tidelog man /usr/local/share/man/man1")]
pub struct Man {
    /// Directory to write to; created if missing
    #[arg(value_name = "DIR")]
    folder: PathBuf,
}

impl Man {
    pub fn run(self, mut command: Command) -> Result<()> {
        let dir = &self.folder;
        std::fs::create_dir_all(dir).with_context(|| format!("create {}", dir.display()))?;
        command.build();
        write_pages(&command, "tidelog", dir)
    }
}

/// Writes one page for the command and one for each subcommand.
fn write_pages(command: &Command, name: &str, dir: &Path) -> Result<()> {
    let page = dir.join(format!("{name}.1"));
    let mut text = Vec::new();
    let title = clap_mangen::Man::new(command.clone()).title(name.to_uppercase());
    title.render(&mut text)?;
    std::fs::write(&page, text).with_context(|| format!("write {}", page.display()))?;
    let subcommands = command.get_subcommands();
    let subcommands = subcommands.filter(|c| c.get_name() != "help" && !c.is_hide_set());
    for subcommand in subcommands {
        write_pages(
            subcommand,
            &format!("{name}-{}", subcommand.get_name()),
            dir,
        )?;
    }
    Ok(())
}
