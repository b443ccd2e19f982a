//! Replacements for the printing macros of the standard library, which panic if a write fails.
//!
//! With these, a command completes its work after the reader of its output has gone.

use std::{
    fmt,
    io::{self, Write as _},
    sync::OnceLock,
};

static STDOUT_ERROR: OnceLock<io::Error> = OnceLock::new();

/// Writes to stdout, unless an earlier write has failed.
pub fn to_stdout(text: fmt::Arguments<'_>) {
    if STDOUT_ERROR.get().is_none()
        && let Err(error) = io::stdout().write_fmt(text).and_then(|()| io::stdout().flush())
    {
        STDOUT_ERROR.set(error).ok();
    }
}

/// Writes to stderr. Nothing could report a failure.
pub fn to_stderr(text: fmt::Arguments<'_>) {
    io::stderr().write_fmt(text).ok();
}

/// Returns why [`to_stdout`] has lost output, if it has.
pub fn stdout_error() -> Option<&'static io::Error> {
    STDOUT_ERROR.get()
}

/// Like `std::print!`, but does not panic.
#[macro_export]
macro_rules! print {
    ($($text:tt)+) => { $crate::printing::to_stdout(format_args!($($text)+)) };
}

/// Like `std::println!`, but does not panic.
#[macro_export]
macro_rules! println {
    () => { $crate::printing::to_stdout(format_args!("\n")) };
    ($($text:tt)+) => { $crate::printing::to_stdout(format_args!("{}\n", format_args!($($text)+))) };
}

/// Like `std::eprint!`, but does not panic.
#[macro_export]
macro_rules! eprint {
    ($($text:tt)+) => { $crate::printing::to_stderr(format_args!($($text)+)) };
}

/// Like `std::eprintln!`, but does not panic.
#[macro_export]
macro_rules! eprintln {
    () => { $crate::printing::to_stderr(format_args!("\n")) };
    ($($text:tt)+) => { $crate::printing::to_stderr(format_args!("{}\n", format_args!($($text)+))) };
}
