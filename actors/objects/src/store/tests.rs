use std::collections::BTreeSet;
use std::os::unix::fs::{FileExt, PermissionsExt};
use std::time::Duration;

use nbos_protocol::Code;
use proptest::prelude::*;
use tempfile::TempDir;

use super::*;
use crate::collection::{GRACE, Retention};
use crate::encoding::Encoding;

fn store() -> (TempDir, Store) {
    let dir = TempDir::new().expect("temporary directory");
    let store = Store::open(dir.path(), Instant::now()).expect("opens");
    (dir, store)
}

fn put(store: &Store, bytes: &[u8], now: Instant) -> Result<BlobId, Error> {
    let id = BlobId::of(bytes);
    if store.touch(&id, now).is_none() {
        let mut arrival = store.arrive(id, Encoding::Raw, bytes.len(), None)?;
        bytes.chunks(3000).try_for_each(|piece| arrival.add(piece))?;
        arrival.finish(now)?;
    }
    Ok(id)
}

fn files(folder: &Path) -> usize {
    fs::read_dir(folder).expect("readable").count()
}

fn file_of(store: &Store, id: &BlobId) -> PathBuf {
    let index = store.index.lock();
    store.path(id, &index.entries[id])
}

fn damage(store: &Store, id: &BlobId) {
    let file = fs::OpenOptions::new()
        .read(true)
        .write(true)
        .open(file_of(store, id))
        .expect("opens");
    let mut byte = [0];
    file.read_exact_at(&mut byte, 0).expect("has a byte");
    file.write_all_at(&[byte[0] ^ 1], 0).expect("writes");
}

fn mode(path: &Path) -> u32 {
    fs::metadata(path).expect("is there").permissions().mode() & 0o777
}

#[test]
fn only_the_account_of_the_node_can_read_chunks() {
    let dir = TempDir::new().expect("temporary directory");
    let (root, now) = (dir.path().join("objects"), Instant::now());
    let store = Store::open(&root, now).expect("opens");
    let id = put(&store, b"state", now).expect("stores");
    assert_eq!(mode(&file_of(&store, &id)), 0o600);
    store.flush_batch(0);
    assert_eq!(mode(&store.blobs.join(id.to_string())), 0o600);
    drop(store);

    // The permissions as an earlier release left them.
    let folders = [root.clone(), root.join("blobs"), root.join("fresh")];
    for folder in &folders {
        fs::set_permissions(folder, fs::Permissions::from_mode(0o755)).expect("opened to all");
    }
    let store = Store::open(&root, now).expect("opens");
    assert_eq!(folders.map(|folder| mode(&folder)), [0o700; 3]);
    assert_eq!(&store.read(&id).expect("is here")[..], b"state");
}

#[test]
fn gives_back_what_was_stored_also_after_a_restart() {
    let (dir, store) = store();
    let now = Instant::now();
    let (id, empty) = (
        put(&store, b"state", now).expect("stores"),
        put(&store, b"", now).expect("stores"),
    );
    assert_eq!(put(&store, b"state", now).expect("stores again"), id);
    let text = Bytes::from(b"words ".repeat(10_000));
    let packed = Encoded::of(text.clone());
    assert_eq!(packed.encoding, Encoding::Zstd);
    store.keep(BlobId::of(&text), &packed, None, now).expect("stores");
    store.flush(&[empty]).expect("flushes");
    let again = Store::open(dir.path(), now).expect("opens");
    for store in [&store, &again] {
        if std::ptr::eq(store, &again) {
            assert_eq!(store.read(&id).expect("reads"), "state");
            assert_eq!(store.read(&empty).expect("reads"), "");
            assert_eq!(store.read(&BlobId::of(&text)).expect("reads"), text);
        }
        assert_eq!(store.totals(), (3, 5 + packed.bytes.len() as u64));
        assert_eq!(store.len(&id), Some(5));
    }
    assert_eq!((files(&store.blobs), files(&store.fresh)), (0, 3));
}

#[test]
fn what_a_power_cut_tore_is_not_a_chunk() {
    let (dir, store) = store();
    let now = Instant::now();
    let whole = put(&store, b"whole", now).expect("stores");
    let torn = put(&store, b"state", now).expect("stores");
    fs::write(file_of(&store, &torn), b"\0\0\0\0\0").expect("tears");
    fs::write(store.fresh.join("trash-7"), b"half").expect("writes");
    fs::write(store.blobs.join("notes.txt"), b"not ours").expect("writes");
    let again = Store::open(dir.path(), now).expect("opens");
    assert_eq!(again.index.lock().entries.keys().copied().collect::<Vec<_>>(), [whole]);
    assert_eq!((files(&again.fresh), files(&again.blobs)), (1, 1));
}

#[test]
fn the_background_brings_everything_to_the_disk() {
    let (dir, store) = store();
    let store = Arc::new(store);
    let flusher = Flusher::start(Arc::clone(&store)).expect("starts");
    let ids: Vec<BlobId> = (0..40u8)
        .map(|byte| put(&store, &[byte], Instant::now()).expect("stores"))
        .collect();
    let end = Instant::now() + Duration::from_secs(20);
    let durable = |id: &BlobId| store.touch(id, Instant::now()) == Some(Level::Durable);
    while !ids.iter().all(durable) {
        assert!(Instant::now() < end, "it takes too long");
        std::thread::yield_now();
    }
    assert_eq!((files(&store.blobs), files(&store.fresh)), (40, 0));
    drop(flusher);
    let again = Store::open(dir.path(), Instant::now()).expect("opens");
    assert!(
        ids.iter()
            .all(|id| again.touch(id, Instant::now()) == Some(Level::Durable))
    );
}

#[test]
fn a_flush_waits_for_the_disk_and_says_what_is_missing() {
    let (_dir, store) = store();
    let now = Instant::now();
    let id = put(&store, b"state", now).expect("stores");
    assert_eq!(store.touch(&id, now), Some(Level::Stored));
    store.flush(&[id]).expect("flushes");
    assert_eq!(store.touch(&id, now), Some(Level::Durable));
    assert!(matches!(store.flush(&[BlobId::of(b"else")]), Err(Error::NotFound(_))));
}

#[test]
fn damaged_copy_is_refused_once_and_can_be_replaced() {
    let (_dir, store) = store();
    let id = put(&store, b"state", Instant::now()).expect("stores");
    damage(&store, &id);
    assert!(matches!(store.read(&id), Err(Error::Corrupt(it)) if it == id));
    assert!(matches!(store.read(&id), Err(Error::NotFound(_))));
    put(&store, b"state", Instant::now()).expect("stores");
    fs::remove_file(file_of(&store, &id)).expect("removes");
    assert!(matches!(store.read(&id), Err(Error::Corrupt(it)) if it == id));
    put(&store, b"state", Instant::now()).expect("stores");
    assert_eq!(store.read(&id).expect("reads"), "state");
}

#[test]
fn full_disk_keeps_nothing_and_recovers() {
    let (_dir, store) = store();
    *store.fail_next_write.lock() = Some(ErrorKind::StorageFull);
    let error = put(&store, b"state", Instant::now()).expect_err("full");
    assert_eq!(error.code(), Code::ChunkDiskFull);
    assert!(!store.contains(&BlobId::of(b"state")));
    assert_eq!((files(&store.blobs), files(&store.fresh)), (0, 0));
    let id = put(&store, b"state", Instant::now()).expect("there is room again");
    assert_eq!(store.read(&id).expect("reads"), "state");
    *store.fail_next_write.lock() = Some(ErrorKind::ReadOnlyFilesystem);
    let other = put(&store, b"other", Instant::now()).expect_err("fails");
    assert_eq!(other.code(), Code::ChunkStoreUnusable);
}

#[test]
fn the_last_room_on_the_disk_is_for_others() {
    let (_dir, mut store) = store();
    let before = put(&store, b"before", Instant::now()).expect("there is room");
    store.reserve = u64::MAX;
    let error = put(&store, b"state", Instant::now()).expect_err("no room is left for it");
    assert_eq!((error.code(), files(&store.fresh)), (Code::ChunkDiskFull, 1));
    assert_eq!(store.read(&before).expect("reads"), "before");
    put(&store, b"before", Instant::now()).expect("takes no room");
    store.reserve = RESERVE;
    put(&store, b"state", Instant::now()).expect("there is room again");
}

#[test]
fn wrong_or_unfinished_bytes_never_become_a_chunk() {
    let (_dir, store) = store();
    let id = BlobId::of(b"state");
    let mut arrival = store.arrive(id, Encoding::Raw, 0, None).expect("begins");
    arrival.add(b"stale").expect("writes");
    assert_eq!(
        arrival.finish(Instant::now()).expect_err("is not it").code(),
        Code::ChunkDamaged
    );
    let mut arrival = store.arrive(id, Encoding::Raw, 0, None).expect("begins");
    arrival.add(b"sta").expect("writes");
    drop(arrival);
    assert!(!store.contains(&id));
    assert_eq!((files(&store.blobs), files(&store.fresh)), (0, 0));
}

#[test]
fn two_arrivals_of_one_chunk_leave_one_file() {
    let (_dir, store) = store();
    let id = BlobId::of(b"state");
    let [mut first, mut second] = [(); 2].map(|()| store.arrive(id, Encoding::Raw, 0, None).expect("begins"));
    first.add(b"state").expect("writes");
    second.add(b"state").expect("writes");
    first.finish(Instant::now()).expect("is it");
    second.finish(Instant::now()).expect("is it too");
    assert_eq!((files(&store.fresh), store.totals()), (1, (1, 5)));
}

#[test]
fn retain_spares_what_is_kept_young_or_touched() {
    let (_dir, store) = store();
    let start = Instant::now();
    let [kept, touched, again, old] =
        [b"kept", b"used", b"same", b"old!"].map(|bytes| put(&store, bytes, start).expect("stores"));
    store.flush(&[old]).expect("flushes");
    let later = start + GRACE;
    let young = put(&store, b"young", later).expect("stores");
    store.touch(&touched, later);
    put(&store, b"same", later).expect("stores");
    assert_eq!(
        store
            .retain(&retention(&BTreeSet::from([kept]), later))
            .expect("retains"),
        1
    );
    assert!(!store.contains(&old) && matches!(store.read(&old), Err(Error::NotFound(_))));
    for id in [kept, touched, again, young] {
        store.read(&id).expect("is still there");
    }
    assert_eq!((files(&store.fresh), store.totals()), (4, (4, 17)));
}

#[test]
fn stores_reads_flushes_and_deletions_at_once_lose_nothing_that_was_acknowledged() {
    let (_dir, store) = store();
    let store = Arc::new(store);
    let _flusher = Flusher::start(Arc::clone(&store)).expect("starts");
    let chunks: Vec<Vec<u8>> = (0..8u8).map(|seed| vec![seed; 5000]).collect();
    std::thread::scope(|scope| {
        for _ in 0..3 {
            scope.spawn(|| {
                for bytes in chunks.iter().cycle().take(100) {
                    // The sweep below deletes only chunks that are older than the grace period.
                    let id = put(&store, bytes, Instant::now() + GRACE).expect("stores");
                    assert_eq!(store.read(&id).expect("was acknowledged"), &bytes[..]);
                }
            });
        }
        scope.spawn(|| {
            for _ in 0..200 {
                store
                    .retain(&retention(&BTreeSet::new(), Instant::now()))
                    .expect("retains");
            }
        });
    });
    assert_eq!(store.totals().0, 8);
}

/// One step of a random run with a few chunks.
#[derive(Debug, Clone)]
enum Op {
    Put(u8),
    Flush(u8),
    Background,
    Damage(u8),
    Retain(BTreeSet<u8>),
    Wait(u64),
    Reopen,
    Full(u8),
}

fn op() -> impl Strategy<Value = Op> {
    let chunk = 0..4u8;
    prop_oneof![
        4 => chunk.clone().prop_map(Op::Put),
        1 => chunk.clone().prop_map(Op::Flush),
        1 => Just(Op::Background),
        1 => chunk.clone().prop_map(Op::Damage),
        2 => prop::collection::btree_set(chunk.clone(), 0..4).prop_map(Op::Retain),
        2 => (0..100u64).prop_map(Op::Wait),
        1 => Just(Op::Reopen),
        1 => chunk.prop_map(Op::Full),
    ]
}

fn content(chunk: u8) -> Vec<u8> {
    vec![chunk; 100 * usize::from(chunk) + 1]
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(48))]

    /// A reader never gets wrong bytes. An acknowledged chunk is there if it is kept or young, and not damaged.
    #[test]
    fn random_runs_keep_their_word(ops in prop::collection::vec(op(), 1..40)) {
        let dir = TempDir::new().expect("temporary directory");
        let mut now = Instant::now();
        let mut store = Store::open(dir.path(), now).expect("opens");
        // For each chunk, when it was last acknowledged. A chunk that may be gone is absent.
        let mut promised: BTreeMap<u8, Instant> = BTreeMap::new();
        for op in ops {
            match op {
                Op::Put(chunk) => {
                    put(&store, &content(chunk), now).expect("stores");
                    promised.insert(chunk, now);
                }
                Op::Flush(chunk) => {
                    let flushed = store.flush(&[BlobId::of(&content(chunk))]);
                    prop_assert_eq!(flushed.is_ok(), store.contains(&BlobId::of(&content(chunk))));
                }
                Op::Background => {
                    if !store.index.lock().unflushed.is_empty() {
                        store.flush_batch(0);
                    }
                }
                Op::Damage(chunk) => {
                    let id = BlobId::of(&content(chunk));
                    if store.contains(&id) {
                        damage(&store, &id);
                        prop_assert!(store.read(&id).is_err());
                        promised.remove(&chunk);
                    }
                }
                Op::Retain(keep) => {
                    let ids = keep.iter().map(|&chunk| BlobId::of(&content(chunk))).collect();
                    store.retain(&retention(&ids, now)).expect("retains");
                    promised.retain(|chunk, at| keep.contains(chunk) || now < *at + GRACE);
                }
                Op::Wait(seconds) => now += Duration::from_secs(seconds),
                Op::Reopen => store = Store::open(dir.path(), now).expect("opens"),
                Op::Full(chunk) => {
                    let known = store.contains(&BlobId::of(&content(chunk)));
                    *store.fail_next_write.lock() = Some(ErrorKind::StorageFull);
                    prop_assert_eq!(put(&store, &content(chunk), now).is_ok(), known);
                    *store.fail_next_write.lock() = None;
                    if known {
                        promised.insert(chunk, now);
                    }
                }
            }
            for chunk in 0..4 {
                match store.read(&BlobId::of(&content(chunk))) {
                    Ok(bytes) => prop_assert_eq!(&bytes[..], &content(chunk)[..]),
                    Err(error) => prop_assert!(!promised.contains_key(&chunk), "{}", error),
                }
            }
            let index = store.index.lock();
            prop_assert_eq!(index.bytes, index.entries.values().map(|entry| entry.len).sum::<u64>());
        }
    }
}

fn retention(keep: &BTreeSet<BlobId>, now: Instant) -> Retention {
    Retention {
        live: keep.clone(),
        held: BTreeSet::new(),
        at: now,
        asked: None,
        unheard: None,
    }
}

#[test]
fn a_new_chunk_overwrites_the_file_of_a_dropped_one_and_unused_files_go() {
    use std::os::unix::fs::MetadataExt;
    let ((dir, store), start) = (store(), Instant::now());
    let inode = |id: &BlobId| store.open_file(id).expect("opens").0.metadata().expect("has one").ino();
    let old = [400_000, 900_000].map(|len| put(&store, &vec![1; len], start).expect("stores"));
    store.flush_batch(0);
    let (inodes, later) = (old.map(|id| inode(&id)), start + GRACE);
    assert_eq!(store.retain(&retention(&BTreeSet::new(), later)).expect("retains"), 2);
    assert_eq!(
        (files(&store.blobs), files(&store.fresh), store.totals()),
        (0, 2, (0, 0))
    );
    let new = put(&store, &vec![2; 300_000], later).expect("stores");
    assert_eq!((inode(&new), files(&store.fresh)), (inodes[0], 2));
    store.drop_spares(later + room::SPARE_FOR);
    assert_eq!(files(&store.fresh), 1);
    let again = Store::open(dir.path(), later).expect("opens");
    assert_eq!(again.read(&new).expect("is whole, and no longer"), vec![2; 300_000]);
}

#[test]
fn a_writer_far_ahead_of_a_sweep_waits_for_its_files_but_not_for_ever() {
    let ((_dir, store), start) = (store(), Instant::now());
    let (later, lead) = (start + GRACE, usize::try_from(room::LEAST_LEAD).expect("fits"));
    let begin = |len| store.arrive(BlobId::of(b"new"), Encoding::Raw, len, None);
    put(&store, &vec![1; 400_000], start).expect("stores");
    store.flush_batch(0);
    store.want_sweep(later);
    drop(begin(lead - 1).expect("is within the lead"));
    std::thread::scope(|scope| {
        let writer = scope.spawn(|| begin(400_000).expect("begins"));
        while !store.swept.notify_one() {
            assert!(!writer.is_finished(), "the writer has not waited");
            std::thread::yield_now();
        }
        let mut sweep = retention(&BTreeSet::new(), later);
        sweep.asked = Some(later);
        store.retain(&sweep).expect("retains");
        let _arrival = writer.join().expect("ends");
        assert_eq!((files(&store.blobs), files(&store.fresh)), (0, 1));
    });
    store.want_sweep(start);
    begin(lead).expect("begins without the sweep");
}

#[test]
fn the_copy_of_a_second_user_replaces_the_first_without_a_moment_of_danger() {
    let ((_dir, store), now) = (store(), Instant::now());
    let (id, encoded) = (BlobId::of(b"weights"), Encoded::of(b"weights".as_slice().into()));
    let [ada, bob, eve] = ["ada", "bob", "eve"].map(|name| Some(User::named(name)));
    let folders = || (files(&store.blobs), files(&store.fresh));
    store.keep(id, &encoded, ada, now).expect("stores");
    store.flush_batch(0);
    assert_eq!(store.touch_for(&id, bob, now), None);
    store.keep(id, &encoded, bob, now).expect("stores");
    assert_eq!(
        (store.touch_for(&id, bob, now), folders()),
        (Some(Level::Stored), (1, 1))
    );
    store.flush_batch(0);
    assert_eq!(
        (store.touch_for(&id, ada, now), folders()),
        (Some(Level::Durable), (1, 0))
    );
    store.keep(id, &encoded, eve, now).expect("stores");
    store
        .retain(&retention(&BTreeSet::new(), now + GRACE))
        .expect("retains");
    assert_eq!((folders(), store.index.lock().users.len()), ((0, 0), 0));
}

#[test]
fn chunks_come_back_whole_on_either_way_also_in_the_files_of_longer_ones() {
    let lengths = [4 << 20, (1 << 20) + 1, (1 << 20) - 1, 1 << 20, 300_000, 3 << 20];
    let (dir, store) = store();
    let (mut now, mut last) = (Instant::now(), None);
    for (round, len) in lengths.into_iter().chain(lengths).enumerate() {
        let way = [Way::Direct, Way::Direct, Way::Cached, Way::Direct][round % 4];
        prefer(&store, way);
        let content: Vec<u8> = (0..len).map(|at| (at % 251 + round) as u8).collect();
        let id = put(&store, &content, now).expect("stores");
        assert_eq!(store.read(&id).expect("reads"), content);
        assert_eq!(fs::read(file_of(&store, &id)).expect("is there"), content);
        now += 2 * GRACE;
        store.retain(&retention(&BTreeSet::from([id]), now)).expect("collects");
        last = Some((id, content));
    }
    drop(store);
    let (id, content) = last.expect("a chunk");
    let store = Store::open(dir.path(), now).expect("opens");
    assert_eq!(store.read(&id).expect("reads"), content);
}

#[test]
fn damage_to_a_direct_file_is_found() {
    let (_dir, store) = store();
    let cut = |len| move |path: &Path| File::options().write(true).open(path)?.set_len(len);
    for harm in [cut(4096), cut((1 << 20) + 1), cut(2 << 20)] {
        prefer(&store, Way::Direct);
        let id = put(&store, &vec![7; 1 << 20], Instant::now()).expect("stores");
        harm(&file_of(&store, &id)).expect("is harmed");
        assert!(matches!(store.read(&id), Err(Error::Corrupt(_))));
    }
    prefer(&store, Way::Direct);
    let id = put(&store, &vec![7; 1 << 20], Instant::now()).expect("stores");
    damage(&store, &id);
    assert!(matches!(store.read(&id), Err(Error::Corrupt(_))));
}

fn prefer(store: &Store, wanted: Way) {
    let mut ways = Ways::default();
    for way in [Way::Cached, Way::Direct] {
        ways.note(way, 1, Duration::from_secs(if way == wanted { 1 } else { 100 }));
    }
    *store.ways.lock() = ways;
}
