//! Isolation: clients of different nodes use the same keys at the same time, and nothing fails.

use super::{Count, NODES, Scene, beside, number, read_pair, transfer};
use harness::Result;
use harness::multi_key::{execute, send, show};
use harness::resp_client::RespClient;

/// One client adds members to a set that another keeps overwriting with a superset of itself.
pub(super) fn store_beside_add(scene: &mut Scene<'_>) -> Result<Count> {
    let (members, mut lost) = (scene.rounds(5_000, 500), 0);
    for node in 0..NODES {
        let (total, extra) = (scene.tags.key(0), scene.tags.key(1));
        let (mut adder, mut storer) = (scene.connect(node + 1)?, scene.connect(node)?);
        execute(&mut adder, &[format!("SADD {extra} extra")])?;
        let store = || execute(&mut storer, &[format!("SUNIONSTORE {total} {total} {extra}")]).map(drop);
        beside(vec![store], || {
            (0..members)
                .try_for_each(|member| execute(&mut adder, &[format!("SADD {total} {member}")]).map(drop))
        })?;
        execute(&mut adder, &[format!("SREM {total} extra")])?;
        lost += number(&execute(&mut adder, &[format!("SCARD {total}")])?)?.abs_diff(members as i64);
    }
    Ok(Count { wrong: lost, detail: format!("of {}", members * NODES) })
}

/// Two clients rename one key: one must succeed, and only its name may exist.
pub(super) fn two_renames(scene: &mut Scene<'_>) -> Result<Count> {
    let (mut clients, rounds, mut wrong) = (scene.connect_all()?, scene.rounds(3_000, 300), 0);
    for round in 0..rounds {
        let [batch, mine, yours] = [0, 1, 2].map(|primary| scene.tags.key(primary));
        execute(&mut clients[0], &[format!("SET {batch} work")])?;
        let replies =
            race(&mut clients, round, [format!("RENAME {batch} {mine}"), format!("RENAME {batch} {yours}")])?;
        let keys = show(&execute(&mut clients[0], &[format!("MGET {batch} {mine} {yours}")])?);
        let has_one_winner = matches!(
            (replies[0].as_str(), replies[1].as_str(), keys.as_str()),
            ("OK", "ERR no such key", "[nil work nil]") | ("ERR no such key", "OK", "[nil nil work]")
        );
        wrong += u64::from(!has_one_winner);
    }
    Ok(Count { wrong, detail: format!("of {rounds}") })
}

/// Two clients set the same two keys: both keys must end with the value of one client.
pub(super) fn two_msets(scene: &mut Scene<'_>) -> Result<Count> {
    let (mut clients, rounds, mut wrong) = (scene.connect_all()?, scene.rounds(3_000, 300), 0);
    for round in 0..rounds {
        let keys = [0, 1].map(|primary| scene.tags.key(primary));
        let [a, b] = &keys;
        let replies = race(&mut clients, round, [1, 2].map(|value| format!("MSET {a} {value} {b} {value}")))?;
        let values = read_pair(&mut clients[0], &keys)?;
        wrong += u64::from(replies != ["OK", "OK"] || !matches!(values, [1, 1] | [2, 2]));
    }
    Ok(Count { wrong, detail: format!("of {rounds}") })
}

/// One client moves units between two counters: their sum must be 0 in every read.
pub(super) fn read_beside_transfer(scene: &mut Scene<'_>) -> Result<Count> {
    let (reads, mut wrong, mut transfers) = (scene.rounds(10_000, 500), 0, 0);
    for node in 0..NODES {
        let keys = [0, 1].map(|primary| scene.tags.key(primary));
        let (mut writer, mut reader) = (scene.connect(node)?, scene.connect(node + 1)?);
        let commands = transfer(&keys, false);
        execute(&mut writer, &commands)?;
        beside(vec![|| execute(&mut writer, &commands).map(drop)], || {
            for _ in 0..reads {
                let [a, b] = read_pair(&mut reader, &keys)?;
                wrong += u64::from(a + b != 0);
            }
            Ok(())
        })?;
        transfers += read_pair(&mut reader, &keys)?[1];
    }
    Ok(Count { wrong, detail: format!("of {}, beside {transfers} transfers", reads * NODES) })
}

/// Sends two commands through two nodes before reading either reply. The pair of nodes changes each round.
fn race(clients: &mut [RespClient], round: usize, commands: [String; 2]) -> Result<[String; 2]> {
    let (first, second) = (round % NODES, (round + 1) % NODES);
    send(&mut clients[first], &commands[..1])?;
    send(&mut clients[second], &commands[1..])?;
    Ok([show(&clients[first].receive()?), show(&clients[second].receive()?)])
}
