use std::path::PathBuf;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use proptest::prelude::*;

use super::*;
use crate::session::Cell;
use crate::synth::{Options, Profile, synth};
use crate::usage::Usage;

/// A file that is gone when the test is.
struct File(PathBuf);

impl File {
    fn new(bytes: &[u8]) -> Self {
        static NUMBER: AtomicU32 = AtomicU32::new(0);
        let number = NUMBER.fetch_add(1, Ordering::Relaxed);
        let path = std::env::temp_dir().join(format!("nbos-read-{}-{number}", std::process::id()));
        std::fs::write(&path, bytes).unwrap();
        Self(path)
    }
}

impl Drop for File {
    fn drop(&mut self) {
        let _ = std::fs::remove_file(&self.0);
    }
}

/// What comes of a file with this text; it is called T in messages.
fn trace(text: impl AsRef<[u8]>) -> Result<Vec<Session>, String> {
    let file = File::new(text.as_ref());
    read(&file.0).map_err(|error| {
        assert_eq!(error.code(), "NB0137");
        error.to_string().replace(&file.0.display().to_string(), "T")
    })
}

fn cell(gpus: u32, submit: u64, duration: u64, usage: Usage) -> Cell {
    Cell {
        gpus,
        submit: Duration::from_secs(submit),
        duration: Duration::from_secs(duration),
        usage,
    }
}

#[test]
fn a_task_list() {
    let sessions = trace("job_id,num_gpu,submit_time,duration\n0,4,2,1\n1,1,1,1\n").unwrap();
    assert_eq!(sessions.len(), 2);
    assert_eq!(sessions[0].cells, [cell(4, 120, 60, Usage::default())]);
}

#[test]
fn a_workload_of_the_dashboard() {
    let text = r#"{
        "name": "two notebooks", "timescaleAdjustmentFactor": 0.5,
        "sessions": [
            {"id": "a", "start_tick": 1, "stop_tick": 20, "trainings": [
                {"start_tick": 9, "duration_in_ticks": 3, "cpus": 1500, "memory": 200, "vram": 3, "gpus": 2,
                 "gpu_utilizations": [{"utilization": 30}, {"utilization": 41}]},
                {"start_tick": 2, "duration_in_ticks": 2, "gpu_utilizations": [{"utilization": 100}]}
            ]},
            {"id": "b", "start_tick": 4, "stop_tick": 5, "trainings": null}
        ]
    }"#;
    let sessions = trace(text).unwrap();
    let busy = Usage {
        util: Some(100),
        ..Usage::default()
    };
    let known = Usage {
        util: Some(36),
        gpu_memory: Some(1_500_000_000),
        memory: Some(200_000_000),
        cpu_milli: Some(1_500),
    };
    assert_eq!(sessions[0].cells, [cell(1, 120, 120, busy), cell(2, 540, 180, known)]);
    let lives: Vec<_> = sessions
        .iter()
        .map(|session| (session.opens.as_secs(), session.closes.as_secs(), session.gpus))
        .collect();
    assert_eq!(lives, [(60, 1_200, 2), (240, 300, 0)]);
    let quick = trace(text.replacen('{', r#"{"tick_seconds": 1,"#, 1)).unwrap();
    assert_eq!(quick[0].closes, Duration::from_secs(20));
}

#[test]
fn pods() {
    let text = "name,cpu_milli,memory_mib,num_gpu,gpu_milli,gpu_spec,qos,pod_phase,creation_time,deletion_time,scheduled_time\n\
                one,4000,1024,1,220,,BE,Running,1000,1500,1010\n\
                never,4000,1024,1,1000,,BE,Pending,900,1500,\n\
                none,500,0,0,0,A|B,LS,Failed,1100,1101,1100\n";
    let sessions = trace(text).unwrap();
    let share = Usage {
        util: Some(22),
        gpu_memory: None,
        memory: Some(1 << 30),
        cpu_milli: Some(4_000),
    };
    let none = Usage {
        util: None,
        gpu_memory: None,
        memory: Some(0),
        cpu_milli: Some(500),
    };
    let cells: Vec<_> = sessions.into_iter().flat_map(|session| session.cells).collect();
    assert_eq!(cells, [cell(1, 0, 490, share), cell(0, 100, 1, none)]);
}

#[test]
fn runtimes_are_dealt_out_to_sessions() {
    let text = (0..3_000).fold("runtime\n".to_owned(), |text, second| format!("{text}{second}.0\n"));
    let sessions = trace(&text).unwrap();
    assert_eq!(sessions, trace(&text).unwrap());
    let mut seconds: Vec<_> = sessions
        .iter()
        .flat_map(|session| &session.cells)
        .map(|cell| cell.duration.as_secs())
        .collect();
    seconds.sort_unstable();
    assert!(seconds.into_iter().eq(0..3_000));
    assert!(sessions.len() > 10 && sessions.iter().any(|session| session.gpus == 8));
    for session in sessions {
        let pairs = session.cells.windows(2);
        assert!(
            pairs
                .into_iter()
                .all(|pair| pair[0].submit + pair[0].duration <= pair[1].submit)
        );
    }
}

#[test]
fn our_own_traces_come_back_as_they_were() {
    let made = synth(Options {
        profile: Profile::Bursty,
        sessions: 40,
        days: 5,
        seed: 3,
    });
    let mut bytes = Vec::new();
    made.write(&mut bytes).unwrap();
    let sessions: Vec<Session> = made.sessions().collect();
    assert_eq!(trace(&bytes).unwrap(), sessions);
    assert!(bytes.starts_with(events::START.as_bytes()));
}

#[test]
fn what_is_wrong_is_said_with_its_line() {
    let events = |lines: &str| format!("{{\"trace\":\"nbos\"}}\n{lines}");
    let open = r#"{"t_ns":5,"session":0,"ev":"open"}"#;
    for (text, message) in [
        ("".to_owned(), "the trace T holds no task"),
        (
            "a,b\n1,2\n".to_owned(),
            "the trace T has none of the known forms; it begins with: a, b",
        ),
        (
            "\"submit_time\",\"x\"\n1,1\n".to_owned(),
            "the trace T has no column `num_gpu`; its first line must name num_gpu, submit_time and duration, and has: submit_time, x",
        ),
        (
            "num_gpu,creation_time,deletion_time,scheduled_time\n1,1,5,9\n".to_owned(),
            "T, line 2: deletion_time is before scheduled_time",
        ),
        ("runtime\n1\n-1\n".to_owned(), "T, line 3: runtime is negative: -1"),
        (
            "{\"sessions\": 4}".to_owned(),
            "T, line 1: invalid type: integer `4`, expected a sequence",
        ),
        ("{\"sessions\": []}".to_owned(), "the trace T holds no task"),
        (
            "{\"sessions\": [\n{\"start_tick\":1},\n{\"start_tick\":1,\n\"trainings\":[{}]}]}".to_owned(),
            "T, line 4: missing field `start_tick`",
        ),
        (
            "{\"sessions\": [\n{\"start_tick\":1},\n{\"start_tick\":-1}]}".to_owned(),
            "T, line 3: in the session that begins here, start_tick is negative: -1",
        ),
        (events(""), "the trace T holds no task"),
        (events("\n{\n"), "T, line 3: EOF while parsing an object"),
        (
            events(&format!("{open}\n{open}\n")),
            "T, line 3: session 0 was open before",
        ),
        (
            events(&format!("{open}\n{}", open.replace('5', "4"))),
            "T, line 3: earlier than the line before",
        ),
        (
            events(&open.replace("open", "close")),
            "T, line 2: session 0 is not open",
        ),
        (
            events(&format!(
                "{open}\n{}",
                open.replace("\"open\"", "\"submit\",\"util\":101")
            )),
            "T, line 3: util is 101, not a number from 0 to 100",
        ),
        (
            format!("runtime\n{}", "1".repeat(2 << 20)),
            "T, line 2: longer than 1 MiB",
        ),
    ] {
        let start: String = text.chars().take(200).collect();
        assert_eq!(trace(&text), Err(message.to_owned()), "{start}");
    }
    assert_eq!(
        trace(b"runtime\n\xff\n"),
        Err("T, line 2: runtime is `ÿ`, not a number of seconds".to_owned())
    );
}

const SACCT: &str = "JobID|JobName|Submit|Eligible|Start|End|AllocTRES
7|lab, \"new\"|2026-01-31T23:00:00|2026-01-31T23:00:00|2026-01-31T23:30:00|2026-02-01T00:30:00|cpu=8,gres/gpu:a100=2,gres/gpu=2,gres/gpumem=4G,node=1
7.batch|batch|2026-01-31T23:30:00|2026-01-31T23:30:00|2026-01-31T23:30:00|2026-02-01T00:30:00|cpu=8,gres/gpu=2,node=1
8_1|\"wide|2026-01-31T22:00:00|2026-01-31T23:01:00|2026-01-31T23:02:00|2026-01-31T23:02:10|gres/gpu:a100=8,gres/gpu:v100=7,node=2
8_[2-9]|waits|2026-01-31T22:00:00|Unknown|Unknown|Unknown|
9|cancelled|2026-01-31T22:00:00|Unknown|None|2026-01-31T22:10:00|
10|no gpu|2026-01-31T21:00:00|2026-01-31T21:00:00|2026-01-31T21:00:00|2026-01-31T22:00:00|cpu=1,node=1
11|runs|2026-02-01T00:00:00|2026-02-01T00:00:00|2026-02-01T00:20:00|Unknown|gres/gpu=1,node=1
";

const LEASES: &str = "user,kernel,host,gpus,devices,asked,began,ended
ada,k1,h1,2,0 1,1790000100.5,1790000103.25,1790000113.25
zoë,k2,h2,1,3,1790000001.5,1790000001.5,1790000061.5
ada,k1,h3,1,0,1790000000.5,1790000000.75,1790000005.75
";

/// GPUs, submission and duration of each session's cells, in seconds.
fn figures(text: impl AsRef<[u8]>) -> Vec<Vec<(u32, f64, f64)>> {
    let cell = |cell: &Cell| (cell.gpus, cell.submit.as_secs_f64(), cell.duration.as_secs_f64());
    trace(text)
        .unwrap()
        .iter()
        .map(|session| session.cells.iter().map(cell).collect())
        .collect()
}

#[test]
fn jobs_of_slurm_with_gpus_are_sessions() {
    let jobs = [
        [(2, 0.0, 3_600.0)],
        [(7, 60.0, 10.0)],
        [(8, 60.0, 10.0)],
        [(1, 3_600.0, 600.0)],
    ];
    assert_eq!(figures(SACCT), jobs);
    assert_eq!(figures(SACCT.repeat(2)), jobs, "two periods that overlap");
    assert_eq!(figures(SACCT.replace('\n', "|\n")), jobs, "--parsable");
    assert_eq!(figures(SACCT.replace("7.batch", "7.0")), jobs);
    let older = "JobIDRaw|Start|Elapsed|NNodes|AllocGRES\n1.0|1790000000|1-00:00:01|2|gpu:k80:4\n";
    assert_eq!(figures(older), [[(2, 0.0, 86_401.0)]; 2]);
    let autumn = "JobID,Start,End,AllocTRES\n1,25.10.2026 02:50,25.10.2026 02:10,\"cpu=1,gres/gpu=4\"\n";
    assert_eq!(figures(autumn), [[(4, 0.0, 1_200.0)]]);
}

#[test]
fn pipes_in_what_users_write_move_no_column() {
    // As `sacct --parsable` of Slurm 22.05 printed it.
    let printed = "JobID|JobName|Start|End|AllocTRES|
3|a|b, `c`|2026-12-25T18:37:17|2026-12-25T18:37:25|billing=1,cpu=1,gres/gpu:a100=4,gres/gpu=4,node=1|
3.batch|batch|2026-12-25T18:37:17|2026-12-25T18:37:25|cpu=1,gres/gpu:a100=4,gres/gpu=4,mem=0,node=1|
";
    for text in [
        printed,
        &printed.replace("|\n", "\n"),
        "JobID|Start|ElapsedRaw|JobName|Constraints|AllocTRES|\n3|1790000000|8|a|b|a100|v100|gres/gpu=4|\n",
        "JobID|Start|ElapsedRaw|AllocTRES|SubmitLine\n3|1790000000|8|gres/gpu=4|sbatch --wrap 'a || b'\n",
    ] {
        assert_eq!(figures(text), [[(4, 0.0, 8.0)]], "{text}");
    }
    let unclear = trace("JobID|JobName|Start|Comment|ElapsedRaw|AllocTRES\n3|a|b|1790000000||8|gres/gpu=4\n");
    assert!(unclear.unwrap_err().contains("line 2: 7 columns"));
}

#[test]
fn leases_of_a_kernel_are_the_cells_of_a_session() {
    assert_eq!(
        figures(LEASES),
        [vec![(1, 0.0, 5.0), (2, 100.0, 10.0)], vec![(1, 1.0, 60.0)]]
    );
}

#[test]
fn a_table_means_the_same_however_it_was_saved() {
    let expected = figures(LEASES);
    for text in [
        LEASES.replace(',', ";").replace('.', ","),
        LEASES.replace(',', "\t"),
        LEASES.replace(',', " | "),
        LEASES.to_uppercase(),
        LEASES.replace("1790000100.5", "1.7900001005E+09"),
        format!("{LEASES}Total,,,4,,,,"),
        LEASES.replace(",1,", ",1.0,"),
        LEASES.replace('\n', "\r"),
        LEASES.replace('\n', "\r\n\r\n,,,,,,,\r\n"),
        LEASES.replace("ada", "\"Lovelace, \"\"Ada\"\"\nof London\""),
        LEASES.replace("ada", "\"ada"),
        format!("\u{feff}{LEASES}"),
        format!("sep=,\nGPUs; June, 2026\n\n{LEASES}# the end"),
    ] {
        assert_eq!(figures(&text), expected, "{text}");
        for order in [u16::to_le_bytes, u16::to_be_bytes] {
            assert_eq!(
                figures(text.encode_utf16().flat_map(order).collect::<Vec<u8>>()),
                expected,
                "UTF-16: {text}"
            );
        }
    }
    assert_eq!(figures(encoding_rs::WINDOWS_1252.encode(LEASES).0), expected);
    assert_eq!(
        figures("Num GPU;Submit Time;Duration\n1;1,500;0,5\n"),
        [[(1, 90.0, 30.0)]]
    );
}

#[test]
fn what_is_ambiguous_or_missing_is_not_guessed() {
    let tasks = |rows: &str| format!("June\r\n\r\nnum_gpu;submit_time;duration\r\n\r\n{rows}");
    for (text, message) in [
        (tasks("1;1,500;2"), "T, line 5: `1,500` may be a fraction or thousands"),
        (
            tasks("1;1.500;2,5"),
            "T, line 5: `1.500` may be a fraction or thousands",
        ),
        (tasks("1;1.500;2").replace(';', "|"), "T, line 5: `1.500` may be"),
        (tasks("1.5;1;2"), "T, line 5: num_gpu is `1.5`"),
        (tasks("1;\"1\n2\n"), "T, line 5: a quote is not closed"),
        (
            LEASES.replace("1790000100.5", "1.79E+09"),
            "T, line 2: asked is `1.79E+09`",
        ),
        (
            LEASES.replace("1790000113", "1790000013"),
            "T, line 2: ended is before began",
        ),
        (
            SACCT.replace("2026-02-01T", "01/02/2026 "),
            "T, line 2: End is `01/02/2026 00:30:00`",
        ),
        ("JobID|JobName|State\n1|a|FAILED\n".to_owned(), "--format JobID,Submit,"),
    ] {
        let error = trace(&text).unwrap_err();
        assert!(error.contains(message), "{error}");
    }
}

/// Files of every form, which the following test damages.
fn samples() -> Vec<Vec<u8>> {
    let mut events = Vec::new();
    let small = Options {
        profile: Profile::AdobeCoarse,
        sessions: 3,
        days: 1,
        seed: 1,
    };
    synth(small).write(&mut events).unwrap();
    let others = [
        SACCT,
        LEASES,
        "job_id,num_gpu,submit_time,duration\n0,4,2,1\n1,1,1,1\n",
        "name,num_gpu,gpu_milli,creation_time,deletion_time,scheduled_time\na,1,500,7,9,8\nb,0,0,8,9,\n",
        "runtime\n1.0\n2.0\n70000\n",
        r#"{"sessions":[{"start_tick":1,"stop_tick":9,"trainings":[{"start_tick":2,"duration_in_ticks":2,"gpus":1,"vram":3,"gpu_utilizations":[{"utilization":10}]}]}]}"#,
    ];
    let others = others.into_iter().map(|text| text.as_bytes().to_vec());
    others.chain([events]).collect()
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(1_000))]

    #[test]
    fn damaged_files_are_read_or_refused(
        form in 0_usize..7,
        changes in prop::collection::vec((any::<prop::sample::Index>(), prop_oneof![
            prop::sample::select(b"0123456789-.,eE\"{}[]:|;=\r\n ".to_vec()),
            any::<u8>(),
        ]), 1..6),
        length in prop::option::of(any::<prop::sample::Index>()),
    ) {
        let mut bytes = samples().swap_remove(form);
        for (at, byte) in changes {
            let at = at.index(bytes.len());
            bytes[at] = byte;
        }
        if let Some(length) = length {
            bytes.truncate(length.index(bytes.len()));
        }
        if let Ok(sessions) = trace(&bytes) {
            for session in sessions {
                prop_assert!(session.opens <= session.closes);
                prop_assert!(session.cells.iter().all(|cell| cell.gpus <= session.gpus));
            }
        }
    }

    #[test]
    fn garbage_is_refused(bytes in prop::collection::vec(any::<u8>(), 0..300)) {
        prop_assert!(trace(&bytes).is_err());
    }
}
