//! A large value is sent from the store, and the buffers of large replies are used again.

mod linked;
#[path = "harness/platform.rs"]
mod platform;

use linked::Linked;
use node::{Flush, SlabId, Worker};
use protocol::encode_command;
use stdx::{Clock, Wall};

const VALUE_BYTES: usize = 100_000;

fn cluster(nodes: u8) -> (Linked, SlabId) {
    let mut linked = Linked::new(Clock::manual(Wall(1_700_000_000_000)), nodes.into(), nodes.min(2));
    let client = linked.workers[0].accept(String::new(), String::new(), 0).expect("there is room");
    (linked, client)
}

fn send(worker: &mut Worker, client: SlabId, command: &[&[u8]]) {
    encode_command(worker.input(client).expect("open"), command);
    worker.process(client);
}

fn call(linked: &mut Linked, client: SlabId, command: &[&[u8]]) -> Vec<u8> {
    linked.turn(0, |worker| send(worker, client, command));
    linked.until_quiet();
    std::mem::take(linked.workers[0].output(client).expect("open"))
}

fn bulk(value: &[u8]) -> Vec<u8> {
    [format!("${}\r\n", value.len()).as_bytes(), value, b"\r\n"].concat()
}

#[test]
fn a_reply_keeps_its_value_whatever_is_written_before_it_is_sent() {
    let value: Vec<u8> = (0..VALUE_BYTES).map(|at| (at % 251) as u8).collect();
    let writes: [(&[&[u8]], &str); 4] = [
        (&[b"SETRANGE", b"k", b"7", b"new"], ":100000\r\n"),
        (&[b"APPEND", b"k", b"new"], ":100003\r\n"),
        (&[b"SET", b"k", b"new"], "+OK\r\n"),
        (&[b"DEL", b"k"], ":1\r\n"),
    ];
    for (write, answer) in writes {
        for taken in [0, 3, VALUE_BYTES / 2, VALUE_BYTES + 12] {
            let (mut linked, client) = cluster(1);
            call(&mut linked, client, &[b"SET", b"k", &value]);
            // The parser learns the shape of the request.
            call(&mut linked, client, &[b"GET", b"k"]);
            linked.turn(0, |worker| {
                send(worker, client, &[b"GET", b"k"]);
                send(worker, client, write);
            });
            let (worker, mut received) = (&mut linked.workers[0], Vec::new());
            let sent = worker.send_shared(Flush::Connection(client), |pieces| {
                assert_eq!(pieces[1].len(), VALUE_BYTES, "it was not copied");
                received.extend_from_slice(&pieces.concat()[..taken]);
                taken
            });
            assert_eq!(sent, Some(taken), "{answer}");
            received.append(worker.output(client).expect("open"));
            assert!(received == [&bulk(&value), answer.as_bytes()].concat(), "{answer} after {taken}");
        }
    }
}

#[test]
fn a_driver_that_only_takes_the_output_gets_whole_values_from_every_node() {
    let (mut linked, client) = cluster(3);
    for number in 0..12 {
        let (key, value) = ([b'a' + number], vec![number; VALUE_BYTES]);
        assert_eq!(call(&mut linked, client, &[b"SET", &key, &value]), b"+OK\r\n");
        for _ in 0..2 {
            assert!(call(&mut linked, client, &[b"GET", &key]) == bulk(&value), "{number}");
        }
    }
}

#[test]
fn the_next_large_reply_gets_the_buffer_of_the_last() {
    let (mut linked, client) = cluster(1);
    call(&mut linked, client, &[b"HSET", b"k", b"large", &[0; VALUE_BYTES], b"small", b"1"]);
    let mut capacity_for = |field: &[u8]| {
        linked.turn(0, |worker| send(worker, client, &[b"HGET", b"k", field]));
        let worker = &mut linked.workers[0];
        let output = worker.output(client).expect("open");
        let (len, capacity) = (output.len(), output.capacity());
        output.clear();
        worker.count_io(client, 0, len as u64);
        worker.trim(client);
        assert!(worker.output(client).expect("open").capacity() < VALUE_BYTES, "an idle client keeps none");
        capacity
    };
    capacity_for(b"large");
    assert!(capacity_for(b"small") > VALUE_BYTES);
    assert!(capacity_for(b"small") < VALUE_BYTES, "its replies are small now");
}

/// Runs the input, which arrives in two parts, and sends the output.
fn serve(linked: &mut Linked, client: SlabId, command: &[&[u8]], first_bytes: usize) {
    let mut request = Vec::new();
    encode_command(&mut request, command);
    for part in <[&[u8]; 2]>::from(request.split_at(first_bytes)) {
        linked.turn(0, |worker| {
            worker.input(client).expect("open").extend_from_slice(part);
            worker.process(client);
        });
    }
    let worker = &mut linked.workers[0];
    let output = worker.output(client).expect("open");
    let len = output.len();
    output.clear();
    worker.count_io(client, 0, len as u64);
    worker.trim(client);
}

#[test]
fn a_client_leaves_one_spare_buffer_however_often_its_own_grow() {
    const LARGER: &[u8] = &[0; 4 * VALUE_BYTES];
    let (mut linked, client) = cluster(1);
    for _ in 0..5 {
        serve(&mut linked, client, &[b"HSET", b"k", b"large", LARGER], 100);
        // Too little is missing to ask for a spare buffer.
        serve(&mut linked, client, &[b"HSET", b"k", b"large", LARGER], LARGER.len());
        serve(&mut linked, client, &[b"HGET", b"k", b"large"], 0);
        serve(&mut linked, client, &[b"PING"], 0);
    }
    // Each of these keeps the buffer that it gets, since its request never ends.
    let gets_a_spare = |_: &u8| {
        let other = linked.workers[0].accept(String::new(), String::new(), 0).expect("there is room");
        linked.turn(0, |worker| {
            worker.input(other).expect("open").extend_from_slice(b"*2\r\n$4\r\nECHO\r\n$100000\r\n");
            worker.process(other);
        });
        linked.workers[0].input(other).expect("open").capacity() > LARGER.len()
    };
    assert_eq!((0..20).filter(gets_a_spare).count(), 1);
}

#[test]
fn each_part_of_a_backup_gets_the_buffer_of_the_last() {
    const MARKED_BYTES: usize = 30 * VALUE_BYTES;
    let (mut linked, client) = cluster(1);
    for key in 0..20 {
        call(&mut linked, client, &[b"SET", &[key], &[0; VALUE_BYTES]]);
    }
    call(&mut linked, client, &[b"REPLCONF", b"capa", b"eof", b"rdb-only", b"1"]);
    linked.turn(0, |worker| send(worker, client, &[b"SYNC"]));
    let mut capacity_of_next_part = || {
        linked.until_quiet();
        let mut capacity = 0;
        linked.turn(0, |worker| {
            let output = worker.output(client).expect("open");
            let len = output.len();
            assert!(len > VALUE_BYTES, "{len}");
            capacity = output.capacity();
            output.clear();
            output.reserve(MARKED_BYTES);
            worker.count_io(client, 0, len as u64);
            worker.trim(client);
        });
        capacity
    };
    assert!(capacity_of_next_part() < MARKED_BYTES);
    assert!(capacity_of_next_part() >= MARKED_BYTES);
}
