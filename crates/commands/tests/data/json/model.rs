//! Random commands against a plain tree, which shares no code with the store or the paths.
//!
//! The harness also rolls each command back, and replays the log, alone and over a later snapshot.

use super::{ask, run};
use crate::harness::Cluster;
use protocol::Value;
use stdx::Random;

#[derive(Clone, Debug)]
enum Tree {
    Null,
    Bool(bool),
    Number(i64),
    Text(String),
    /// Whether it is an object, and its entries; an array ignores the names.
    Nest(bool, Vec<(String, Tree)>),
}

#[derive(Debug)]
enum Step {
    Name(String),
    Index(i64),
    All,
    EverySecond,
    Twice,
    Descend(String),
    DescendAll,
    Above(i64),
}

fn name(random: &mut Random) -> String {
    let among = if random.chance(0.8) { 3 } else { 90 };
    format!("m{}", random.below(among))
}

impl Tree {
    fn random(levels: u32, random: &mut Random) -> Tree {
        match random.below(if levels == 0 { 5 } else { 14 }) {
            0 => Tree::Null,
            1 => Tree::Bool(random.chance(0.5)),
            2 | 3 => Tree::Number(random.below(200) as i64 - 50),
            4 => Tree::Text("é".repeat([0, 2, 30, 30, 200][random.below(5) as usize])),
            _ => {
                let (len, levels) = if random.chance(0.15) { (80, 0) } else { (random.below(5), levels - 1) };
                let entries = (0..len).map(|nth| (format!("m{nth}"), Tree::random(levels, random))).collect();
                Tree::Nest(random.chance(0.5), entries)
            }
        }
    }

    fn text(&self) -> String {
        match self {
            Tree::Null => "null".to_owned(),
            Tree::Bool(value) => value.to_string(),
            Tree::Number(value) => value.to_string(),
            Tree::Text(text) => format!("\"{text}\""),
            Tree::Nest(false, entries) => format!("[{}]", join(entries.iter().map(|(_, it)| it.text()))),
            Tree::Nest(true, entries) => {
                format!("{{{}}}", join(entries.iter().map(|(name, it)| format!("\"{name}\":{}", it.text()))))
            }
        }
    }

    fn entries(&mut self) -> &mut Vec<(String, Tree)> {
        let Tree::Nest(_, entries) = self else { panic!("{self:?} has no entries") };
        entries
    }

    fn at(&mut self, place: &[usize]) -> &mut Tree {
        place.iter().fold(self, |tree, position| &mut tree.entries()[*position].1)
    }

    fn find(&self, steps: &[Step], place: &[usize]) -> Vec<Vec<usize>> {
        let Some((step, rest)) = steps.split_first() else { return vec![place.to_vec()] };
        let Tree::Nest(is_object, entries) = self else { return Vec::new() };
        let below = |at: usize, steps| entries[at].1.find(steps, &[place, &[at]].concat());
        let is_chosen = |at: &usize| match step {
            Step::Name(name) | Step::Descend(name) => *is_object && entries[*at].0 == *name,
            Step::Index(index) => {
                !is_object
                    && *at as i64 == if *index < 0 { (index + entries.len() as i64).max(0) } else { *index }
            }
            Step::All | Step::DescendAll | Step::Twice => true,
            Step::EverySecond => !is_object && at % 2 == 1,
            Step::Above(least) => matches!(entries[*at].1, Tree::Number(number) if number > *least),
        };
        let mut found: Vec<_> = (0..entries.len()).filter(is_chosen).flat_map(|at| below(at, rest)).collect();
        match step {
            Step::Twice => found.extend(found.clone()),
            Step::Descend(_) | Step::DescendAll => {
                found.extend((0..entries.len()).flat_map(|at| below(at, steps)));
            }
            _ => {}
        }
        found
    }

    /// The distinct matches, the last first.
    fn targets(&self, steps: &[Step]) -> Vec<Vec<usize>> {
        let mut places = self.find(steps, &[]);
        places.sort_by(|left, right| right.cmp(left));
        places.dedup();
        places
    }

    fn merge(&mut self, patch: &Tree) {
        let Tree::Nest(true, changes) = patch else { return self.clone_from(patch) };
        if !matches!(self, Tree::Nest(true, _)) {
            *self = Tree::Nest(true, Vec::new());
        }
        let members = self.entries();
        for (name, change) in changes {
            if members.iter().all(|(own, _)| own != name) {
                members.push((name.clone(), Tree::Null));
            }
            members.retain(|(own, _)| own != name || !matches!(change, Tree::Null));
            members.iter_mut().filter(|(own, _)| own == name).for_each(|(_, value)| value.merge(change));
        }
    }

    /// JSON.SET or JSON.MERGE: whether it did anything; `None` for an error.
    fn put(&mut self, steps: &[Step], value: &Tree, change: fn(&mut Tree, &Tree)) -> Option<bool> {
        let targets = self.targets(steps);
        if !targets.is_empty() {
            targets.iter().for_each(|place| change(self.at(place), value));
            return Some(true);
        }
        let [parent @ .., Step::Name(name)] = steps else { return None };
        parent.iter().all(|step| matches!(step, Step::Name(_) | Step::Index(_))).then_some(())?;
        let Some(Tree::Nest(true, members)) = self.targets(parent).first().map(|place| self.at(place)) else {
            return Some(false);
        };
        members.push((name.clone(), value.clone()));
        Some(true)
    }

    /// One of the commands that answer for each match.
    fn change(&mut self, command: &str, index: usize, value: &Tree) -> String {
        match (command, self) {
            ("NUMINCRBY", Tree::Number(number)) => {
                *number += index as i64;
                number.to_string()
            }
            ("TOGGLE", Tree::Bool(value)) => {
                *value = !*value;
                u8::from(*value).to_string()
            }
            ("STRAPPEND", Tree::Text(text)) => {
                text.push('+');
                text.len().to_string()
            }
            ("ARRAPPEND" | "ARRINSERT", Tree::Nest(false, all)) => {
                all.insert(
                    if command == "ARRINSERT" { 0 } else { all.len() },
                    (String::new(), value.clone()),
                );
                all.len().to_string()
            }
            ("ARRPOP", Tree::Nest(false, all)) if !all.is_empty() => {
                all.remove(index.min(all.len() - 1)).1.text()
            }
            ("ARRTRIM", Tree::Nest(false, all)) => {
                *all = all.iter().take(61).skip(index).cloned().collect();
                all.len().to_string()
            }
            ("ARRLEN", Tree::Nest(false, all)) | ("OBJLEN", Tree::Nest(true, all)) => all.len().to_string(),
            ("GET", tree) => tree.text(),
            _ => "null".to_owned(),
        }
    }

    /// JSON.DEL or JSON.CLEAR: the count of outermost values.
    fn remove(&mut self, steps: &[Step], clears: bool) -> usize {
        let mut done: Vec<Vec<usize>> = Vec::new();
        for place in self.targets(steps) {
            match self.at(&place) {
                _ if !clears => {
                    drop(self.at(&place[..place.len() - 1]).entries().remove(place[place.len() - 1]));
                }
                Tree::Number(number) if *number != 0 => *number = 0,
                Tree::Nest(_, entries) if !entries.is_empty() => entries.clear(),
                _ => continue,
            }
            done.retain(|inner| !inner.starts_with(&place));
            done.push(place);
        }
        done.len()
    }
}

fn join(texts: impl Iterator<Item = String>) -> String {
    texts.collect::<Vec<_>>().join(",")
}

fn random_path(random: &mut Random) -> (Vec<Step>, String) {
    let steps = (0..=random.below(3)).map(|_| {
        let (name, index) = (name(random), random.below(6) as i64 - 2);
        match random.below(14) {
            0 | 1 => (Step::Index(index), format!("[{index}]")),
            2 | 3 => (Step::All, ".*".to_owned()),
            4 => (Step::EverySecond, "[1::2]".to_owned()),
            5 => (Step::Twice, "[*,*]".to_owned()),
            6 => (Step::Descend(name.clone()), format!("..{name}")),
            7 => (Step::DescendAll, "..*".to_owned()),
            8 => (Step::Above(index), format!("[?(@ > {index})]")),
            9 => (Step::Name(name.clone()), format!("['{name}']")),
            _ => (Step::Name(name.clone()), format!(".{name}")),
        }
    });
    let (steps, text): (Vec<Step>, String) = steps.unzip();
    (steps, format!("${text}"))
}

fn plain(reply: &Value) -> String {
    match reply {
        Value::Bulk(text) | Value::Simple(text) => String::from_utf8_lossy(text).into_owned(),
        Value::Integer(number) => number.to_string(),
        Value::Array(all) => format!("[{}]", join(all.iter().map(plain))),
        Value::Null => "null".to_owned(),
        _ => "error".to_owned(),
    }
}

/// Changes the model by a random command; returns that command and its reply.
fn step(model: &mut Tree, random: &mut Random) -> (Vec<String>, String) {
    let names = "SET SET MSET MSET MERGE MERGE DEL CLEAR GET NUMINCRBY TOGGLE STRAPPEND ARRAPPEND ARRINSERT \
        ARRPOP ARRTRIM ARRLEN OBJLEN";
    let names: Vec<&str> = names.split(' ').collect();
    let (command, (steps, path)) = (names[random.below(names.len() as u64) as usize], random_path(random));
    let levels = if model.targets(&steps).len() > 12 { 0 } else { 2 };
    let (index, value) = (random.below(4) as usize, Tree::random(levels, random));
    let mut words = vec![format!("JSON.{command}"), "k".to_owned(), path];
    words.extend(match command {
        "SET" | "MSET" | "MERGE" | "ARRAPPEND" => vec![value.text()],
        "ARRINSERT" => vec!["0".to_owned(), value.text()],
        "NUMINCRBY" | "ARRPOP" => vec![index.to_string()],
        "ARRTRIM" => vec![index.to_string(), "60".to_owned()],
        "STRAPPEND" => vec!["\"+\"".to_owned()],
        _ => Vec::new(),
    });
    let done =
        |outcome: Option<bool>| outcome.map_or("error", |it| if it { "OK" } else { "null" }).to_owned();
    let reply = match command {
        "SET" => done(model.put(&steps, &value, Tree::clone_from)),
        "MERGE" => done(model.put(&steps, &value, Tree::merge)),
        "MSET" => {
            let (mut draft, (second, path), other) =
                (model.clone(), random_path(random), Tree::random(0, random));
            words.extend(["k".to_owned(), path, other.text()]);
            let first = draft.put(&steps, &value, Tree::clone_from);
            done(
                first
                    .and(draft.put(&second, &other, Tree::clone_from))
                    .map(|_| true)
                    .inspect(|_| *model = draft),
            )
        }
        "DEL" | "CLEAR" => model.remove(&steps, command == "CLEAR").to_string(),
        _ => {
            let found = model.find(&steps, &[]);
            let replies =
                join(found.iter().map(|place| model.at(place).clone().change(command, index, &value)));
            for place in model.targets(&steps) {
                model.at(&place).change(command, index, &value);
            }
            format!("[{replies}]")
        }
    };
    (words, reply)
}

#[test]
fn commands_do_what_a_plain_tree_does() {
    for seed in 0..std::env::var("JSON_SEEDS").map_or(30, |seeds| seeds.parse().expect("a number")) {
        let (random, cluster) = (&mut Random::seeded(seed), &mut Cluster::new(1));
        for _ in 0..6 {
            let entries = (0..4).map(|nth| (format!("m{nth}"), Tree::random(3, random))).collect();
            let mut model = Tree::Nest(random.chance(0.8), entries);
            assert_eq!(ask(cluster, &["JSON.SET", "k", "$", &model.text()]), "OK");
            for _ in 0..20 {
                let (words, expected) = step(&mut model, random);
                let words: Vec<&str> = words.iter().map(String::as_str).collect();
                assert_eq!(plain(&run(cluster, &words).0), expected, "seed {seed}: {words:?}");
                assert_eq!(ask(cluster, &["JSON.GET", "k"]), model.text(), "seed {seed}: {words:?}");
            }
            assert!(cluster.digest() == cluster.overlapped_digest(random), "seed {seed}: over a snapshot");
        }
        assert!(cluster.digest() == cluster.replayed_digest(), "seed {seed}: replayed");
    }
}
