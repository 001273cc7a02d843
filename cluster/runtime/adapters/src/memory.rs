//! Finds out how much memory the process may use.

use std::path::Path;

/// The machine's memory. systemd's `ProcSubset=pid` hides `/proc/meminfo`, but not the system call.
#[cfg(target_os = "linux")]
pub(crate) fn of_machine() -> usize {
    let info = rustix::system::sysinfo();
    usize::try_from(u128::from(info.totalram) * u128::from(info.mem_unit)).unwrap_or(usize::MAX)
}

/// An assumption, for a system without `sysinfo`.
#[cfg(not(target_os = "linux"))]
pub(crate) fn of_machine() -> usize {
    1 << 30
}

/// The lowest limit of the process's cgroups, or else the machine's memory. `read` returns the text of a file.
pub(crate) fn available(of_machine: usize, read: &dyn Fn(&Path) -> Option<String>) -> usize {
    let groups = read(Path::new("/proc/self/cgroup")).unwrap_or_default();
    let of_groups = groups.lines().filter_map(|line| limit_of(line, read));
    of_groups.fold(of_machine, usize::min)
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_lowest_limit_applies() {
        let check = |groups: &str, files: &[(&str, &str)], expected| {
            let known = [("/proc/self/cgroup", groups)];
            let read = |path: &Path| Some(known.iter().chain(files).find(|it| Path::new(it.0) == path)?.1.to_owned());
            assert_eq!(available(8_192, &read), expected, "{groups}");
        };
        check("0::/a/b", &[("/sys/fs/cgroup/a/b/memory.max", "max\n")], 8_192);
        check("0::/a/b", &[("/sys/fs/cgroup/a/b/memory.max", "500\n"), ("/sys/fs/cgroup/a/memory.max", "400\n")], 400);
        check("0::/", &[("/sys/fs/cgroup/memory.max", "300\n")], 300);
        check("4:memory:/docker/a\n0::/", &[("/sys/fs/cgroup/memory/memory.limit_in_bytes", "200\n")], 200);
        check("4:memory:/a", &[("/sys/fs/cgroup/memory/a/memory.limit_in_bytes", "9223372036854771712\n")], 8_192);
        assert_eq!(available(8_192, &|_| None), 8_192);
    }
}
