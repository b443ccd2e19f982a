//! Measures a directory of the engine for a server, which may run on another machine.

use std::{
    ffi::OsString,
    io::{self, Write as _},
    path::PathBuf,
    process::ExitCode,
};

pub use knot_protocol::agent::DISK_USAGE as ARGUMENT;

use crate::disk::DiskScan;

/// Prints the numbers that [`ARGUMENT`] describes.
pub fn run(mut arguments: impl Iterator<Item = OsString>) -> ExitCode {
    match print(arguments.next().unwrap_or_default().into()) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            writeln!(io::stderr(), "measuring a directory failed: {error}").ok();
            ExitCode::FAILURE
        }
    }
}

fn print(directory: PathBuf) -> io::Result<()> {
    let disk = rustix::fs::statvfs(&directory)?;
    let [used, free] = [disk.f_blocks.saturating_sub(disk.f_bfree), disk.f_bavail]
        .map(|blocks| blocks.saturating_mul(disk.f_frsize));
    let files = DiskScan { directories: vec![directory], ..DiskScan::default() }.run(None).bytes;
    writeln!(io::stdout(), "[{files}, {used}, {free}, {}, {}]", disk.f_files, disk.f_favail)
}
