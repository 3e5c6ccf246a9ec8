//! JSON beyond the golden scripts: a plain model, paths, limits, payloads and memory.

mod limits;
mod model;
mod paths;
mod payloads;
mod shapes;

use crate::harness::{Cluster, render};
use protocol::Value;

fn run(cluster: &mut Cluster, words: &[&str]) -> (Value, Vec<String>) {
    cluster.run(&words.iter().map(|word| word.as_bytes().to_vec()).collect::<Vec<_>>())
}

/// The reply, with a bulk string as it is.
fn ask(cluster: &mut Cluster, words: &[&str]) -> String {
    match run(cluster, words).0 {
        Value::Bulk(text) => String::from_utf8(text).expect("UTF-8"),
        other => render(&other),
    }
}

#[test]
fn a_document_takes_at_most_one_and_a_half_times_its_text_and_a_change_logs_only_itself() {
    for shape in shapes::SHAPES {
        for bytes in [100, 1_000, 3_300, 4_500, 6_000, 10_000, 100_000] {
            let (cluster, (text, path)) = (&mut Cluster::new(1), shape.document(bytes));
            assert_eq!(ask(cluster, &["JSON.SET", "k", "$", &text]), "OK");
            assert_eq!(ask(cluster, &["JSON.GET", "k"]), text);
            let memory = run(cluster, &["MEMORY", "USAGE", "k"]).0.as_integer().expect("a number") as usize;
            assert!(memory * 2 <= text.len() * 3, "{}: {memory} bytes for {}", shape.name, text.len());
            let (_, effects) = run(cluster, &["JSON.SET", "k", &path(0), "7"]);
            assert!(matches!(&effects[..], [only] if only.len() < 60), "{effects:?}");
        }
    }
}
