//! Formats a file as `ls -l` does, with times in UTC. Clients print this line unchanged.

use bytes::Bytes;
use knot_protocol::clock::Timestamp;
use rustix::fs::Stat;

use super::accounts::Accounts;

/// Half a year in seconds. Like `ls`, shows the year instead of the time for older files.
const RECENT: i64 = 365 * 24 * 60 * 60 / 2;

/// Returns the line for a file.
pub(super) fn line(name: &[u8], stat: &Stat, users: &Accounts, groups: &Accounts) -> Bytes {
    let owner = |accounts: &Accounts, id: u32| match accounts.name(id) {
        Some(name) => String::from_utf8_lossy(name).into_owned(),
        None => id.to_string(),
    };
    let (user, group) = (owner(users, stat.st_uid), owner(groups, stat.st_gid));
    let (mode, links, size) = (mode(stat.st_mode), stat.st_nlink, stat.st_size);
    let when = when(stat.st_mtime, Timestamp::now().0 / 1_000);
    let start = format!("{mode}  {links:3} {user:<8} {group:<8} {size:8} {when} ");
    [start.as_bytes(), name].concat().into()
}

fn mode(mode: u32) -> String {
    let kind = match mode & 0o170_000 {
        0o040_000 => 'd',
        0o120_000 => 'l',
        0o060_000 => 'b',
        0o020_000 => 'c',
        0o010_000 => 'p',
        0o140_000 => 's',
        _ => '-',
    };
    let mut text = String::from(kind);
    for (shift, special, letter) in [(6, 0o4000, 's'), (3, 0o2000, 's'), (0, 0o1000, 't')] {
        let bits = mode >> shift;
        text.push(if bits & 4 != 0 { 'r' } else { '-' });
        text.push(if bits & 2 != 0 { 'w' } else { '-' });
        text.push(match (mode & special != 0, bits & 1 != 0) {
            (true, true) => letter,
            (true, false) => letter.to_ascii_uppercase(),
            (false, true) => 'x',
            (false, false) => '-',
        });
    }
    text
}

/// Like `ls`, shows the number of seconds for a time beyond the calendar.
fn when(time: i64, now: i64) -> String {
    let is_recent = (now - RECENT + 1..=now).contains(&time);
    let format = if is_recent { "%b %e %H:%M" } else { "%b %e  %Y" };
    let known = jiff::Timestamp::from_second(time);
    known.map_or_else(|_| time.to_string(), |known| known.strftime(format).to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn modes_and_dates_are_formatted_like_ls() {
        assert_eq!(mode(0o100_644), "-rw-r--r--");
        assert_eq!(mode(0o041_777), "drwxrwxrwt");
        assert_eq!(mode(0o104_755), "-rwsr-xr-x");
        assert_eq!(mode(0o120_777), "lrwxrwxrwx");
        for (day, expected) in [
            (0, "Jan  1  1970"),
            (11_016, "Feb 29  2000"),
            (11_017, "Mar  1  2000"),
            (20_453, "Dec 31  2025"),
            (20_454, "Jan  1  2026"),
        ] {
            assert_eq!(when(day * 86_400, 1_800_000_000), expected, "{day}");
        }
        assert_eq!(when(i64::MAX, 0), i64::MAX.to_string());
        assert_eq!(when(0, 1_000), "Jan  1 00:00");
        assert_eq!(when(951_782_400, 1_800_000_000), "Feb 29  2000");
    }
}
