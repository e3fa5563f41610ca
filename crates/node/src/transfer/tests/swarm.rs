//! One large blob and several nodes that have it, of which some fail.

use filch_types::ask::{Ask, Since};

use super::*;

const D: NodeId = NodeId([4; 32]);

/// No provider sends all of it, and none hangs up.
#[tokio::test(flavor = "multi_thread")]
async fn several_providers_send_one_blob_at_once() {
    let (b, blobs) = (bench(), [bytes(20_000_000, 1)]);
    for (id, name, most) in [(A, "a", 300_000), (B, "b", 9_000_000), (C, "c", 15_000_000)] {
        b.set(id, Peer::Stalls(b.peer(name, &blobs), most));
    }
    b.fetcher.fetch(&want(&blobs), &[A, B, C], &|_| ()).await.unwrap();
    assert!(b.own.read(BlobId::of(&blobs[0]), u64::MAX).unwrap() == blobs[0]);
    assert_eq!(b.pipes.opened.lock().unwrap().len(), 3, "nobody is asked again");
    assert!(b.pipes.reported.lock().unwrap().contains(&A));
    // The inner nodes of all parts are there, so it can be sent on.
    let further = bench();
    further.set(A, Peer::Serves(Server::new(b.own.clone(), Arc::default(), Arc::new(|_| ()))));
    further.fetcher.fetch(&want(&blobs), &[A], &|_| ()).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_further_provider_that_lies_is_named() {
    let (b, blobs) = (bench(), [bytes(9_000_000, 1)]);
    b.set(A, Peer::Dies(b.peer("a", &blobs), 1_000_000));
    b.set(B, Peer::Lies(b.peer("b", &blobs), 100_000));
    b.fetcher.fetch(&want(&blobs), &[A, B], &|_| ()).await.unwrap_err();
    assert_eq!(*b.pipes.reported.lock().unwrap(), [B, A, B]);
    assert!(!b.own.has(BlobId::of(&blobs[0])));
}

#[tokio::test(flavor = "multi_thread")]
async fn far_providers_are_asked_when_near_ones_fail() {
    let (b, blobs) = (bench(), [bytes(9_000_000, 1), bytes(9_000_000, 2), bytes(2_000_000, 3)]);
    for (id, name, ms, has) in [(A, "a", 200, 3), (B, "b", 80, 3), (C, "c", 1, 2), (D, "d", 9, 2)] {
        b.set(id, Peer::Serves(b.peer(name, &blobs[..has])));
        b.pipes.round_trips.lock().unwrap().insert(id, Duration::from_millis(ms));
    }
    let asked = |node| b.pipes.opened.lock().unwrap().contains(&node);
    b.fetcher.fetch(&want(&blobs[..2]), &[A, B, C, D], &|_| ()).await.unwrap();
    assert_eq!([A, B, C, D].map(asked), [false, false, true, true]);
    b.fetcher.fetch(&want(&blobs), &[A, B, C, D], &|_| ()).await.unwrap();
    assert_eq!([A, B].map(asked), [false, true]);
}

/// The node that others are sent to has no room for the blob.
#[tokio::test(flavor = "multi_thread")]
async fn a_full_node_in_the_line_holds_nobody_up() {
    let (b, blobs) = (bench(), [bytes(9_000_000, 1)]);
    let (source, wanted) = (b.peer("a", &blobs), want(&blobs));
    let options = Options { quota: Some(5_000_000), ..Options::default() };
    let full = BlobStore::open(&b._dir.path().join("full"), options).unwrap();
    assert!(full.receive(wanted[0].id, wanted[0].len).unwrap_err().is_full());
    b.set(B, Peer::Serves(Server::new(full, Arc::default(), Arc::new(|_| ()))));
    // It has asked, and reads no further.
    let (mut near, far) = tokio::io::duplex(1024);
    b.set(A, Peer::Serves(source.clone()));
    tokio::spawn(async move { source.serve(B, far).await });
    let ask = Ask { blobs: vec![(wanted[0].id, 0)], direct: false, since: Since::Nothing };
    near.write_all(&ask.frame().unwrap()).await.unwrap();
    near.read_u8().await.unwrap();
    b.fetcher.fetch(&wanted, &[A], &|_| ()).await.unwrap();
    assert_eq!(*b.pipes.opened.lock().unwrap(), [A, B, A]);
}

/// Numbers that follow from a seed.
struct Dice(u64);

impl Dice {
    fn below(&mut self, end: usize) -> usize {
        self.0 =
            self.0.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        (self.0 >> 33) as usize % end
    }
}

/// Nodes fetch a file from each other and from where its owner has it. Some of them fail on the way, and the owner edits it.
#[tokio::test(flavor = "multi_thread")]
async fn nothing_wrong_arrives_and_nothing_is_lost_whatever_fails() {
    for seed in 0..20 {
        let (b, mut dice) = (bench(), Dice(seed));
        let len = 5_000_000 + dice.below(9_000_000);
        let blob = bytes(len, seed as u8);
        let path = b._dir.path().join("input");
        std::fs::write(&path, &blob).unwrap();
        let owner = store(b._dir.path(), "owner");
        let lent = owner.put_file(&path, Take::Lend).unwrap();
        assert!(owner.has_lent());
        let server = Server::new(owner.clone(), b.stats.clone(), Arc::new(|_| ()));
        let edited = dice.below(2) == 0;
        let how = match edited {
            true => Peer::Edited(server, dice.below(len), path.clone()),
            false => Peer::Serves(server),
        };
        b.set(A, how);
        let mut from = vec![A];
        for id in [B, C, D] {
            let (all, at) = (std::slice::from_ref(&blob), dice.below(len));
            let name = format!("node{}", id.0[0]);
            let peer = match dice.below(6) {
                0 => Peer::Away,
                1 => Peer::Lies(b.peer(&name, all), at),
                2 => Peer::Dies(b.peer(&name, all), at),
                3 => Peer::Serves(b.peer(&name, &[])),
                4 if len > 9_000_000 => Peer::Stalls(b.peer(&name, all), at),
                _ => Peer::Serves(b.peer(&name, all)),
            };
            b.set(id, peer);
            from.insert(dice.below(from.len() + 1), id);
        }
        let fetched = b.fetcher.fetch(&[lent], &from, &|_| ()).await;
        fetched.unwrap_or_else(|e| panic!("seed {seed}: {e}"));
        assert!(b.own.read(lent.id, lent.len).unwrap() == blob, "seed {seed}");
        // Who edits the file later changes nothing, either.
        std::fs::write(&path, b"edited later").unwrap();
        assert!(owner.read(lent.id, lent.len).unwrap() == blob, "seed {seed}");
    }
}
