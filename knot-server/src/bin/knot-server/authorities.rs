//! Lets every TLS library read the file that `SSL_CERT_FILE` names, however an editor has saved it.
//!
//! Each of them reads the file by itself, and silently skips what is not plain PEM in UTF-8.

use std::{
    convert::Infallible,
    env,
    fs::File,
    io::{self, Write as _},
    os::{fd::AsRawFd as _, unix::process::CommandExt as _},
    process::Command,
};

use rustix::fs::{MemfdFlags, memfd_create};

/// Starts this program again with a clean copy of the file, if the libraries would miss certificates.
pub(crate) fn restart_if_overlooked() -> io::Result<()> {
    knot_input::pem::overlooked_authorities().map(|pem| restart_with(&pem)).transpose().map(drop)
}

fn restart_with(pem: &str) -> io::Result<Infallible> {
    let mut copy = File::from(memfd_create("authorities", MemfdFlags::empty())?);
    copy.write_all(pem.as_bytes())?;
    let mut arguments = env::args_os();
    let mut command = Command::new(env::current_exe()?);
    command.arg0(arguments.next().unwrap_or_default()).args(arguments);
    Err(command.env("SSL_CERT_FILE", format!("/proc/self/fd/{}", copy.as_raw_fd())).exec())
}
