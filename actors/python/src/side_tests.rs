use super::*;

fn frame(header: &str, body: &[u8]) -> Vec<u8> {
    let mut bytes = (header.len() as u32).to_le_bytes().to_vec();
    bytes.extend((body.len() as u64).to_le_bytes());
    bytes.extend(header.as_bytes());
    bytes.extend(body);
    bytes
}

#[tokio::test]
async fn cuts_the_body_into_groups() {
    let header = r#"{"t":"delta","msg_id":"m","groups":[{"key":"var:a","names":["a"],"rank":3,"size":2},
        {"key":"@cwd","names":[],"rank":0,"size":1}],"deleted":["b"],"pinned":[],"execution_count":4,"took_us":12}"#;
    let Frame::Delta { delta, .. } = read(&mut frame(header, b"xyz").as_slice(), &Buffers::default())
        .await
        .expect("valid")
    else {
        panic!("not a delta");
    };
    let inline: Vec<&[u8]> = delta.groups.iter().map(|group| group.inline.as_ref()).collect();
    assert_eq!(inline, [b"xy".as_slice(), b"z"]);
    assert_eq!(delta.of, Captured::Cell { msg_id: "m".to_owned() });
    assert_eq!((delta.execution_count, delta.deleted.len()), (4, 1));
}

#[tokio::test]
async fn reads_chunks_and_the_buffers_that_refer_to_them() {
    let id = BlobId::of(b"raw");
    let chunk = format!(r#"{{"t":"chunk","id":"{id}","size":3}}"#);
    let Frame::Chunk { id: read_id, bytes, .. } = read(&mut frame(&chunk, b"raw").as_slice(), &Buffers::default())
        .await
        .expect("valid")
    else {
        panic!("not a chunk");
    };
    assert_eq!((read_id, bytes.as_ref()), (id, b"raw".as_slice()));
    let header = |size: u64| {
        format!(
            r#"{{"t":"delta","kind":"scrub","msg_id":null,"scrub":7,"groups":[{{"key":"k","names":["a"],"rank":3,"size":1,
            "buffers":[{{"size":{size},"chunks":["{id}"]}}]}}],"deleted":[],"pinned":[],"execution_count":4}}"#
        )
    };
    let Frame::Delta { delta, .. } = read(&mut frame(&header(3), b"x").as_slice(), &Buffers::default())
        .await
        .expect("valid")
    else {
        panic!("not a delta");
    };
    assert_eq!(delta.of, Captured::Scrub { order: Some(7) });
    assert_eq!(delta.groups[0].chunks().collect::<Vec<_>>(), [&id]);
    let short = read(
        &mut frame(&header(CHUNK_BYTES + 1), b"x").as_slice(),
        &Buffers::default(),
    )
    .await;
    assert!(matches!(short, Err(Error::Sizes)), "a chunk is missing");
}

#[tokio::test]
async fn reads_what_a_cell_can_touch_and_what_it_left_on_its_gpus() {
    let touched = r#"{"t":"touched","id":3,"names":["f"],"gpu":{"may":true,"why":"'net' leads to torch"}}"#;
    let Frame::Event(ProcessEvent::Touched { id, names, gpu }) =
        read(&mut frame(touched, b"").as_slice(), &Buffers::default())
            .await
            .expect("valid")
    else {
        panic!("not an answer");
    };
    assert_eq!((id, names), (3, vec!["f".to_owned()]));
    assert_eq!(gpu.why.as_deref().filter(|_| gpu.may), Some("'net' leads to torch"));
    let released = r#"{"t":"released","msg_id":"m","took_us":1200,"left":[{"index":1,"bytes":4096,"why":"a graph"}]}"#;
    let Frame::Event(ProcessEvent::Released(released)) =
        read(&mut frame(released, b"").as_slice(), &Buffers::default())
            .await
            .expect("valid")
    else {
        panic!("not a release");
    };
    assert_eq!((released.msg_id.as_str(), released.took_us), ("m", 1200));
    let left: Vec<_> = released
        .left
        .iter()
        .map(|left| (left.index, left.bytes, left.why.as_str()))
        .collect();
    assert_eq!(left, [(1, 4096, "a graph")]);
    let silent = read(
        &mut frame(r#"{"t":"touched","id":3,"names":[]}"#, b"").as_slice(),
        &Buffers::default(),
    )
    .await;
    assert!(
        matches!(silent, Err(Error::Header(_))),
        "an answer says whether it may use a GPU"
    );
}

#[tokio::test]
async fn refuses_what_does_not_add_up() {
    let header = r#"{"t":"delta","msg_id":"m","groups":[{"key":"k","names":[],"rank":3,"size":9}],"deleted":[],"pinned":[],"execution_count":4}"#;
    assert!(matches!(
        read(&mut frame(header, b"xyz").as_slice(), &Buffers::default()).await,
        Err(Error::Sizes)
    ));
    assert!(matches!(
        read(&mut frame("{}", b"").as_slice(), &Buffers::default()).await,
        Err(Error::Header(_))
    ));
    assert!(matches!(
        read(&mut [255_u8; 12].as_slice(), &Buffers::default()).await,
        Err(Error::TooLarge { .. })
    ));
}
