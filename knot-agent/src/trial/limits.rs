//! Reads the limits that the kernel applies to this container, with either version of control groups.

use std::{
    fs,
    io::{self, ErrorKind},
    path::Path,
};

use knot_protocol::agent::trial::Limits;

/// Reads the limits from `proc` and `sys` below `root`.
pub(super) fn read(root: &Path) -> io::Result<Limits> {
    let (groups, mount) =
        (fs::read_to_string(root.join("proc/self/cgroup"))?, root.join("sys/fs/cgroup"));
    if fs::read_dir(&mount)?.next().is_none() {
        return Err(io::Error::other("the container does not see its control group"));
    }
    let number = |controller: &str, file: &str, word: usize| -> io::Result<Option<u64>> {
        let top = mount.join(controller);
        // An engine mounts either the whole hierarchy, or only the container's group.
        let own = path_of(&groups, controller).map(|path| top.join(path));
        match fs::read_to_string(own.filter(|own| own.is_dir()).unwrap_or(top).join(file)) {
            // `max` and `-1` mean unlimited.
            Ok(text) => Ok(text.split_whitespace().nth(word).and_then(|one| one.parse().ok())),
            // The group lacks the controller.
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
            Err(error) => Err(error),
        }
    };
    let [memory, quota, period, processes] = match mount.join("cgroup.controllers").try_exists()? {
        true => [
            number("", "memory.max", 0)?,
            number("", "cpu.max", 0)?,
            number("", "cpu.max", 1)?,
            number("", "pids.max", 0)?,
        ],
        false => [
            number("memory", "memory.limit_in_bytes", 0)?,
            number("cpu", "cpu.cfs_quota_us", 0)?,
            number("cpu", "cpu.cfs_period_us", 0)?,
            number("pids", "pids.max", 0)?,
        ],
    };
    let millicpus = quota.and_then(|quota| quota.saturating_mul(1_000).checked_div(period?));
    Ok(Limits { memory, millicpus, processes })
}

/// Returns the relative path of this process's group for a controller, whose name is empty in version 2.
fn path_of<'a>(groups: &'a str, controller: &str) -> Option<&'a str> {
    groups.lines().find_map(|line| {
        let (names, path) = line.split_once(':')?.1.split_once(':')?;
        names.split(',').any(|name| name == controller).then(|| path.trim_start_matches('/'))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn limits(groups: &str, files: &[(&str, &str)]) -> Option<[Option<u64>; 3]> {
        let root = tempfile::tempdir().unwrap();
        let (process, mount) = (root.path().join("proc/self"), root.path().join("sys/fs/cgroup"));
        fs::create_dir_all(&process).unwrap();
        fs::create_dir_all(&mount).unwrap();
        fs::write(process.join("cgroup"), groups).unwrap();
        for (path, text) in files {
            fs::create_dir_all(mount.join(path).parent().unwrap()).unwrap();
            fs::write(mount.join(path), text).unwrap();
        }
        read(root.path()).ok().map(|found| [found.memory, found.millicpus, found.processes])
    }

    #[test]
    fn limits_are_read_in_each_layout_of_control_groups() {
        let second = [
            ("cgroup.controllers", ""),
            ("memory.max", "7\n"),
            ("cpu.max", "50000 100000\n"),
            ("pids.max", "9\n"),
            ("a/b/cpu.max", "max 100000\n"),
            ("a/b/pids.max", "3\n"),
        ];
        assert_eq!(limits("0::/\n", &second), Some([Some(7), Some(500), Some(9)]));
        assert_eq!(limits("0::/a/b\n", &second), Some([None, None, Some(3)]));
        let first = [
            ("memory/memory.limit_in_bytes", "7\n"),
            ("cpu/cpu.cfs_quota_us", "-1\n"),
            ("cpu/a/cpu.cfs_quota_us", "25000\n"),
            ("cpu/a/cpu.cfs_period_us", "100000\n"),
            ("pids/pids.max", "max\n"),
        ];
        let groups = "3:pids:/a\n2:memory:/a\n1:cpuacct,cpu:/a\n0::/\n";
        assert_eq!(limits(groups, &first), Some([Some(7), Some(250), None]));
    }

    #[test]
    fn a_hidden_control_group_is_not_taken_for_an_unlimited_one() {
        assert_eq!(limits("0::/\n", &[]), None);
    }
}
