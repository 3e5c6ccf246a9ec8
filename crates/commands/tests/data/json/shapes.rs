//! Documents of any size, for the test of memory and for `benches/json.rs`.

/// A long array or object.
pub(crate) struct Shape {
    pub(crate) name: &'static str,
    brackets: [&'static str; 2],
    entry: fn(usize) -> String,
    /// The path of one field in an entry.
    path: fn(usize) -> String,
}

pub(crate) const SHAPES: &[Shape] = &[
    Shape {
        name: "records",
        brackets: [r#"{"users":["#, "]}"],
        entry: |n| format!(r#"{{"id":{n},"name":"user {n}","tags":["a","b"],"score":{n}.5,"visits":3}}"#),
        path: |n| format!("$.users[{n}].visits"),
    },
    Shape {
        name: "short members",
        brackets: ["{", "}"],
        entry: |n| format!(r#""k{n}":{}"#, n % 100),
        path: |n| format!("$.k{n}"),
    },
    Shape {
        name: "long strings",
        brackets: ["{", "}"],
        entry: |n| format!(r#""k{n}":{{"text":"{}","n":1}}"#, "x".repeat(500)),
        path: |n| format!("$.k{n}.n"),
    },
    Shape {
        name: "digits",
        brackets: ["[", "]"],
        entry: |n| (n % 10).to_string(),
        path: |n| format!("$[{n}]"),
    },
    Shape {
        name: "floats",
        brackets: ["[", "]"],
        entry: |n| format!("{}.5", n % 10),
        path: |n| format!("$[{n}]"),
    },
];

impl Shape {
    /// Compact text of at least `bytes`, and a function from any number to the path of one of its fields.
    pub(crate) fn document(&self, bytes: usize) -> (String, impl Fn(usize) -> String) {
        let (mut text, mut count) = (self.brackets[0].to_owned(), 0);
        while text.len() < bytes {
            text += &(self.entry)(count);
            text.push(',');
            count += 1;
        }
        text.pop();
        (text + self.brackets[1], move |number| (self.path)(number % count))
    }
}
