//! A crash after any write of the store leaves a log that starts.

use super::*;

/// Entries between snapshots.
const SNAPSHOT_ENTRIES: u64 = 8;

/// A disk that records its contents after each write. Writes run on their own threads, as for a file.
#[derive(Default)]
struct RecordingDisk {
    disk: MemoryDisk,
    images: Mutex<Vec<Vec<Vec<u8>>>>,
}

impl RecordingDisk {
    fn record(&self) -> io::Result<()> {
        self.images.lock().expect("no test panics holding it").push(self.disk.load()?);
        Ok(())
    }
}

impl LogDisk for RecordingDisk {
    fn load(&self) -> io::Result<Vec<Vec<u8>>> {
        self.disk.load()
    }

    fn append(&self, records: &[Vec<u8>]) -> io::Result<()> {
        self.disk.append(records).and_then(|()| self.record())
    }

    fn replace(&self, records: &[Vec<u8>]) -> io::Result<()> {
        self.disk.replace(records).and_then(|()| self.record())
    }
}

async fn start_second(hub: &Arc<Hub>, disk: Arc<dyn LogDisk>) -> Result<RaftHandle, StartError> {
    let config =
        RaftConfig { snapshot_entries: SNAPSHOT_ENTRIES, ..RaftConfig::new(NodeId(2), Clock::system()) };
    RaftHandle::start(config, disk, Arc::new(Wire { hub: Arc::clone(hub), me: 2 })).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_starts_after_a_crash_at_any_write_of_snapshot_builds_and_installs() {
    let (hub, disk) = (Arc::new(Hub::default()), Arc::new(RecordingDisk::default()));
    let first = start_with(&hub, 1, &Arc::default(), SNAPSHOT_ENTRIES).await;
    first.bootstrap(5, 2, 1, member(1)).await.expect("creates a cluster");
    first.admit(member(2)).await.expect("a sole voter commits at once");
    let mut incarnations = 2..;
    for _ in 0..3 {
        let second = start_second(&hub, disk.clone()).await.expect("starts");
        // First it is away for so long that it needs a snapshot, then it builds some of its own.
        for is_there in [false, true] {
            for incarnation in incarnations.by_ref().take(5 * SNAPSHOT_ENTRIES as usize) {
                first.admit(Member { incarnation, ..member(1) }).await.expect("commits");
            }
            if !is_there {
                hub.running.lock().expect("no test panics holding it").insert(2, second.clone());
            }
            until("it has caught up", || std::future::ready(second.map().version == first.map().version))
                .await;
        }
        stop(&hub, 2).await;
    }
    let images = std::mem::take(&mut *disk.images.lock().expect("no test panics holding it"));
    assert!(images.len() > 20, "{} writes", images.len());
    let mut newest = stdx::MapVersion(0);
    for (write, image) in images.into_iter().enumerate() {
        let disk = Arc::new(MemoryDisk::new());
        disk.replace(&image).expect("memory");
        let before = last_map(&*disk).expect("readable").version;
        let started = start_second(&Arc::default(), disk.clone()).await;
        started.unwrap_or_else(|error| panic!("after write {write}: {error}")).shutdown().await;
        assert_eq!(last_map(&*disk).expect("readable").version, before, "after write {write}");
        assert!(before >= newest, "write {write} has lost entries");
        newest = before;
    }
}
