//! A notebook's variables as a plain dictionary, and what the words of a cell's code do to it.

use std::collections::BTreeMap;
use std::ops::Range;

pub(super) type Values = BTreeMap<String, String>;

/// Every cell appends its name to this variable.
pub(super) const LIST: &str = "list";
/// This variable holds an object that cannot leave its process, and a value that can.
pub(super) const PIN: &str = "pin";
/// The values of these variables are in chunks. The first is replaced, the second grows.
pub(super) const BIG: &str = "big";
pub(super) const TABLE: &str = "table";
/// Each iteration of a training changes both. The first is in chunks.
pub(super) const WEIGHTS: &str = "weights";
pub(super) const MOMENTS: &str = "moments";
pub(super) const ITERATIONS: usize = 4;

/// Words in a cell's code. Those that [`run`] does not know concern passes, pinned objects, GPUs and save points.
pub(super) const WORDS: [&str; 15] = [
    "miss",
    "make-big",
    "use-big",
    "grow",
    "count",
    "copy",
    "delete",
    "drop-table",
    "pin",
    "touch",
    "leave",
    "gives-back",
    "gpu-free",
    "steps",
    "steps-unasked",
];

pub(super) fn run(code: &str, cell: &str, values: &mut Values) {
    let append =
        |values: &mut Values, name: &str| values.entry(name.to_owned()).or_default().push_str(&format!("{cell},"));
    append(values, LIST);
    for word in code.split(' ') {
        match word {
            "make-big" => drop(values.insert(BIG.to_owned(), cell.to_owned())),
            "pin" => drop(values.insert(PIN.to_owned(), cell.to_owned())),
            "grow" => append(values, TABLE),
            "count" => append(values, "small"),
            "copy" => {
                let read = ["small", BIG, TABLE].map(|name| values.get(name).map_or("none", String::as_str));
                values.insert("copy".to_owned(), read.join(";"));
            }
            "delete" => drop(values.remove("small")),
            "drop-table" => drop(values.remove(TABLE)),
            _ => {}
        }
    }
}

pub(super) fn trains(code: &str) -> bool {
    code.contains("steps")
}

/// The iteration at which a training begins: the code that goes on from a save point ends with it.
pub(super) fn first_iteration(code: &str) -> usize {
    code.rsplit_once("from=")
        .map_or(0, |(_, first)| first.parse().expect("a number"))
}

pub(super) fn train(cell: &str, iterations: Range<usize>, values: &mut Values) {
    for (iteration, name) in iterations.flat_map(|iteration| [(iteration, WEIGHTS), (iteration, MOMENTS)]) {
        values
            .entry(name.to_owned())
            .or_default()
            .push_str(&format!("{name} {cell}.{iteration},"));
    }
}

pub(super) fn reads_large(code: &str) -> bool {
    ["use-big", "grow", "copy", "steps"]
        .iter()
        .any(|word| code.contains(word))
}
