//! Raising the feature level while nodes of an older release join.

use super::*;
use crate::{FeatureLevel, Refusal};

const NEXT: FeatureLevel = FeatureLevel::TRANSACTIONS;

/// The only member of a cluster at the base level.
async fn base_leader(hub: &Arc<Hub>, disk: &Arc<MemoryDisk>) -> RaftHandle {
    let handle = start(hub, 1, disk).await;
    handle.raft().initialize(BTreeMap::from([(1, RaftNode::from(&member(1)))])).await.expect("an empty log");
    let leader = leader_of(&[handle]).await;
    let create = MapCommand::Bootstrap {
        cluster_id: 77,
        partitions: 8,
        replication_factor: 2,
        level: FeatureLevel::BASE,
    };
    leader.propose(create).await.expect("it leads");
    leader.admit(member(1)).await.expect("it leads");
    leader
}

fn log_has(disk: &MemoryDisk, text: &str) -> bool {
    disk.load().expect("memory").iter().any(|record| String::from_utf8_lossy(record).contains(text))
}

#[tokio::test]
async fn no_raise_is_written_once_an_older_node_has_joined() {
    let (hub, disk) = (Arc::default(), Arc::default());
    let leader = base_leader(&hub, &disk).await;
    let asked = leader.map().incarnations();
    leader.require_feature_level(NEXT).await.expect("written");
    let admitted = leader.admit_supporting(member(2), FeatureLevel::BASE).await.expect("it leads");
    assert_eq!(admitted.expect("the level has not risen").refused, None);
    let raised = leader.raise_feature_level(NEXT, asked).await.expect("it leads");
    assert_eq!(raised.refused, Some(Refusal::StaleMap));
    assert!(!log_has(&disk, "RaiseFeatureLevel"));
}

#[tokio::test]
async fn no_older_node_is_admitted_once_a_raise_has_begun() {
    let (hub, disk) = (Arc::default(), Arc::default());
    let leader = base_leader(&hub, &disk).await;
    leader.require_feature_level(NEXT).await.expect("written");
    assert!(log_has(&disk, "RequiresFeatureLevel"));
    let (raised, admitted) = tokio::join!(
        leader.raise_feature_level(NEXT, leader.map().incarnations()),
        leader.admit_supporting(member(2), FeatureLevel::BASE),
    );
    assert_eq!((raised.expect("it leads").refused, admitted), (None, Ok(None)));
    assert_eq!((leader.map().feature_level(), leader.map().members.len()), (NEXT, 1));
    assert!(leader.admit_supporting(member(2), NEXT).await.expect("it leads").is_some());
}

#[tokio::test]
async fn a_sole_voter_that_restarts_writes_nothing_that_older_members_cannot_read() {
    let (hub, disk) = (Arc::default(), Arc::default());
    base_leader(&hub, &disk).await;
    stop(&hub, 1).await;
    // Without the committed index the map is empty after the restart.
    let mut records = disk.load().expect("memory");
    records.retain(|record| !record.starts_with(br#"{"Committed""#));
    disk.replace(&records).expect("memory");
    let again = start(&hub, 1, &disk).await;
    assert!(matches!(again.bootstrap(78, 8, 2, member(1)).await, Err(StartError::AlreadyMember)));
    assert!(!log_has(&disk, "Level"));
}
