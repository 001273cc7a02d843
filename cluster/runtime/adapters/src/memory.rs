//! Finds out how much memory the process may use.

use std::path::Path;

/// The lowest limit of the process's cgroups, or else the machine's memory. `read` returns the text of a file.
pub(crate) fn available(read: &dyn Fn(&Path) -> Option<String>) -> usize {
    let of_machine = read(Path::new("/proc/meminfo")).and_then(|text| {
        let kibibytes = text.lines().find_map(|line| line.strip_prefix("MemTotal:"))?.trim().strip_suffix(" kB")?;
        kibibytes.parse::<usize>().ok()?.checked_mul(1_024)
    });
    let groups = read(Path::new("/proc/self/cgroup")).unwrap_or_default();
    let of_groups = groups.lines().filter_map(|line| limit_of(line, read));
    of_groups.chain(of_machine).min().unwrap_or(UNKNOWN)
}

/// The limit for a line such as `0::/pods/a` or `4:memory:/pods/a`. The limits of a group's ancestors apply too. A container sees its
/// own group as the root, whatever the line says.
fn limit_of(line: &str, read: &dyn Fn(&Path) -> Option<String>) -> Option<usize> {
    let (controllers, group) = line.split_once(':')?.1.split_once(':')?;
    let (root, file) = match controllers {
        "" => ("/sys/fs/cgroup", "memory.max"),
        _ if controllers.split(',').any(|it| it == "memory") => ("/sys/fs/cgroup/memory", "memory.limit_in_bytes"),
        _ => return None,
    };
    let ancestors = Path::new(group.trim_start_matches('/')).ancestors();
    ancestors.filter_map(|group| read(&Path::new(root).join(group).join(file))?.trim().parse().ok()).min()
}

/// For a system that does not tell.
const UNKNOWN: usize = 1 << 30;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_lowest_limit_applies() {
        let check = |groups: &str, files: &[(&str, &str)], expected| {
            let known = [("/proc/meminfo", "MemTotal:       8 kB\nMemFree: 1 kB"), ("/proc/self/cgroup", groups)];
            let read = |path: &Path| Some(known.iter().chain(files).find(|it| Path::new(it.0) == path)?.1.to_owned());
            assert_eq!(available(&read), expected, "{groups}");
        };
        check("0::/a/b", &[("/sys/fs/cgroup/a/b/memory.max", "max\n")], 8_192);
        check("0::/a/b", &[("/sys/fs/cgroup/a/b/memory.max", "500\n"), ("/sys/fs/cgroup/a/memory.max", "400\n")], 400);
        check("0::/", &[("/sys/fs/cgroup/memory.max", "300\n")], 300);
        check("4:memory:/docker/a\n0::/", &[("/sys/fs/cgroup/memory/memory.limit_in_bytes", "200\n")], 200);
        check("4:memory:/a", &[("/sys/fs/cgroup/memory/a/memory.limit_in_bytes", "9223372036854771712\n")], 8_192);
        assert_eq!(available(&|_| None), UNKNOWN);
    }
}
