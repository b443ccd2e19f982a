//! Shell completion and manual pages, generated from a command line. `knot-server` uses this too.

use std::{fs, io, path::PathBuf};

use clap::Subcommand;
use clap_complete::Shell;

/// The commands that describe a program.
#[derive(Debug, Subcommand)]
pub enum Command {
    /// Print a script with which a shell completes commands and options
    #[command(after_help = "To use it in bash or zsh, run `source <(PROGRAM completion SHELL)`.")]
    Completion {
        /// The shell
        #[arg(ignore_case = true)]
        shell: Shell,
    },
    /// Print the manual page, or write one for each command into a directory
    ManualPages {
        /// Directory for the pages, such as /usr/local/share/man/man1
        #[arg(value_name = "DIR")]
        directory: Option<PathBuf>,
    },
}

impl Command {
    /// Describes a program, and returns the text to print.
    ///
    /// # Errors
    /// The pages cannot be written.
    pub fn run(self, mut program: clap::Command) -> io::Result<String> {
        let mut text = Vec::new();
        match self {
            Self::Completion { shell } => {
                let name = program.get_name().to_owned();
                clap_complete::generate(shell, &mut program, name, &mut text);
            }
            Self::ManualPages { directory: None } => {
                clap_mangen::Man::new(program).render(&mut text)?;
            }
            Self::ManualPages { directory: Some(directory) } => fs::create_dir_all(&directory)
                .and_then(|()| clap_mangen::generate_to(program, &directory))
                .map_err(|error| {
                    io::Error::other(format!("cannot write to {}: {error}", directory.display()))
                })?,
        }
        String::from_utf8(text).map_err(io::Error::other)
    }
}
