//! How much memory this process may use.

use std::path::Path;

/// The smaller of the cgroup limits and the machine's memory.
pub fn bytes() -> u64 {
    of_container().unwrap_or_else(of_machine)
}

/// The limit of this process's container or service, if that is below the machine's memory.
pub fn of_container() -> Option<u64> {
    let groups = std::fs::read_to_string("/proc/self/cgroup").unwrap_or_default();
    let limit = |file: &Path| std::fs::read_to_string(file).ok()?.trim().parse().ok();
    of_groups(&groups, limit).filter(|limit| *limit < of_machine())
}

/// The lowest limit of the cgroups in `groups` (the text of `/proc/self/cgroup`) and their ancestors; `limit`
/// reads a file. In a container the ancestors may be hidden, and the root may be its own group.
fn of_groups(groups: &str, limit: impl Fn(&Path) -> Option<u64>) -> Option<u64> {
    let limits = groups.lines().filter_map(|line| {
        let mut fields = line.splitn(3, ':').skip(1);
        let (root, file) = match fields.next()? {
            "" => ("/sys/fs/cgroup", "memory.max"),
            controllers if controllers.split(',').any(|it| it == "memory") => {
                ("/sys/fs/cgroup/memory", "memory.limit_in_bytes")
            }
            _ => return None,
        };
        let group = Path::new(fields.next()?.trim_start_matches('/'));
        group.ancestors().filter_map(|group| limit(&Path::new(root).join(group).join(file))).min()
    });
    limits.min()
}

/// The memory of the machine in bytes.
pub fn of_machine() -> u64 {
    crate::usage::physical_pages() * rustix::param::page_size() as u64
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_least_limit_on_the_way_up_counts() {
        let files = [
            ("/sys/fs/cgroup/system.slice/hypercache.service/memory.max", 300),
            ("/sys/fs/cgroup/system.slice/memory.max", 200),
            ("/sys/fs/cgroup/other/memory.max", 1),
            ("/sys/fs/cgroup/memory/pods/one/memory.limit_in_bytes", 150),
            ("/sys/fs/cgroup/memory/memory.limit_in_bytes", 900),
        ];
        let limit = |file: &Path| files.iter().find(|(path, _)| Path::new(path) == file).map(|file| file.1);
        assert_eq!(of_groups("0::/system.slice/hypercache.service\n", limit), Some(200));
        assert_eq!(of_groups("5:cpu,memory:/pods/one\n3:pids:/other\n0::/\n", limit), Some(150));
        assert_eq!(of_groups("4:memory:/out/of/sight\n", limit), Some(900));
        assert_eq!(of_groups("0::/\nnonsense\n", limit), None);
        assert!(bytes() > 0);
    }
}
