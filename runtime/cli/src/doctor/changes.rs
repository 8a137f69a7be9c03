//! The ways in which this host's kernels find what a cell has changed. These checks need no GPU, and none of them fails the doctor.

use std::process::Stdio;
use std::time::Duration;

use super::report::{Report, Verdict};
use super::sessions::answer;
use crate::python::PythonEnv;

/// Prints for each check why the fast way is missing, or an empty text.
const PROBE: &str = "import json, sys; sys.path.insert(0, sys.argv[1])
from nbos_kernel.internal.wire import native, pages
print(json.dumps([native.WHY_MISSING, pages.why_untracked()]))";

/// Each check's name, its fast way and its slow way.
const WAYS: [[&str; 3]; 2] = [
    [
        "scanner",
        "native code finds changed objects",
        "objects are pickled to find their changes",
    ],
    [
        "written pages",
        "Linux says which parts of an array a cell has written",
        "arrays are hashed to find their changes",
    ],
];

pub(crate) async fn check_changes(report: &mut Report, python: Option<&PythonEnv>, within: Duration) {
    let reasons = probe(python, within).await;
    for (number, [name, fast, slow]) in WAYS.into_iter().enumerate() {
        let verdict = match reasons.as_ref().map(|reasons| reasons[number].as_str()) {
            None => Verdict::Skipped("the kernels' Python could not be asked".to_owned()),
            Some("") => Verdict::Passed(fast.to_owned()),
            Some(why) => Verdict::Slow(format!("{slow}: {why}")),
        };
        report.add(name, verdict);
    }
}

async fn probe(python: Option<&PythonEnv>, within: Duration) -> Option<[String; 2]> {
    let PythonEnv { interpreter, shim_path } = python?;
    let mut command = tokio::process::Command::new(interpreter);
    command.args(["-c", PROBE]).arg(shim_path);
    command.stdin(Stdio::null()).kill_on_drop(true);
    let ran = tokio::time::timeout(within, command.output()).await.ok()?.ok()?;
    answer(&String::from_utf8_lossy(&ran.stdout)).ok()
}
